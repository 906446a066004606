package main

import (
	"cmp"
	"context"
	_ "embed"
	"encoding/base64"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"time"

	pb "example.com/app/api/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	_ "google.golang.org/grpc/health" // The service config asks for health checks.
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/resolver/dns"
)

//go:embed retry-all.json
var serviceConfig string

// [connect]
func connect() (pb.KVClient, error) {
	dns.SetMinResolutionInterval(time.Second)
	target := cmp.Or(os.Getenv("TRILITH_ENDPOINT"), "localhost:7400")
	options := []grpc.DialOption{
		grpc.WithDefaultServiceConfig(serviceConfig),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 5 * time.Second}),
		grpc.WithTransportCredentials(insecure.NewCredentials()),
	}
	if folder := os.Getenv("TRILITH_USER_FOLDER"); folder != "" {
		tls, err := credentials.NewClientTLSFromFile(filepath.Join(folder, "ca.crt"), "")
		read := func(key string) string {
			text, readErr := os.ReadFile(filepath.Join(folder, key))
			err = errors.Join(err, readErr)
			return strings.TrimSpace(string(text))
		}
		user := login(read("username") + ":" + read("password"))
		if target = read("grpc-target"); err != nil {
			return nil, err
		}
		options = append(options, grpc.WithTransportCredentials(tls), grpc.WithPerRPCCredentials(user))
	}
	connection, err := grpc.NewClient(target, options...)
	return pb.NewKVClient(connection), err
}

type login string

func (login) RequireTransportSecurity() bool { return true }

func (l login) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	return map[string]string{"authorization": "Basic " + base64.StdEncoding.EncodeToString([]byte(l))}, nil
}
