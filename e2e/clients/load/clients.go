package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	trilith "trilith.dev/client"
	"trilith.dev/client/internal/wire"
)

// A put writes a key. The number of the call selects the node.
type put func(ctx context.Context, call int, key string, value []byte) error

// A nodePut writes a key at one node.
type nodePut func(ctx context.Context, key string, value []byte) error

var errPoolTimeout = errors.New("no connection became free in time")

// connect creates a client. Only the library knows anything about Trilith.
func connect(kind string, addresses []string, table string) (put, error) {
	if kind == "library" {
		return connectLibrary(addresses, table)
	}
	connectNode, isKnown := map[string]func(address, table string) (nodePut, error){
		"grpc":  connectGRPC,
		"redis": connectRedis,
		"rest":  connectREST,
	}[kind]
	if !isKnown {
		return nil, fmt.Errorf("there is no client %q", kind)
	}
	var nodes []nodePut
	for _, address := range addresses {
		node, err := connectNode(address, table)
		if err != nil {
			return nil, err
		}
		nodes = append(nodes, node)
	}
	return func(ctx context.Context, call int, key string, value []byte) error {
		return nodes[call%len(nodes)](ctx, key, value)
	}, nil
}

func connectLibrary(addresses []string, name string) (put, error) {
	client, err := trilith.Connect(strings.Join(addresses, ","))
	if err != nil {
		return nil, err
	}
	table := client.Table(name)
	return func(ctx context.Context, _ int, key string, value []byte) error {
		_, err := table.Put(ctx, key, value)
		return err
	}, nil
}

// connectGRPC makes the call of a generated stub, with the default options.
func connectGRPC(address, table string) (nodePut, error) {
	connection, err := grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials()))
	return func(ctx context.Context, key string, value []byte) error {
		request := &wire.PutRequest{Table: table, Key: []byte(key), Value: value}
		return connection.Invoke(ctx, "/trilith.v1.KV/Put", request, &wire.PutResponse{}, grpc.StaticMethod())
	}, err
}

func connectRedis(address, table string) (nodePut, error) {
	database, err := strconv.Atoi(table)
	client := redis.NewClient(&redis.Options{
		Addr:                  address,
		DB:                    database,
		PoolSize:              *poolSize,
		PoolTimeout:           *poolTimeout,
		ContextTimeoutEnabled: true,
		// A retry after the timeout of the pool would wait for a connection again.
		MaxRetries: -1,
	})
	return func(ctx context.Context, key string, value []byte) error {
		return client.Set(ctx, key, value, 0).Err()
	}, err
}

func connectREST(address, table string) (nodePut, error) {
	client := &http.Client{Transport: &http.Transport{MaxConnsPerHost: *poolSize, MaxIdleConnsPerHost: *poolSize}}
	// The transport has no timeout for the wait for a connection.
	pool := make(chan struct{}, *poolSize)
	return func(ctx context.Context, key string, value []byte) error {
		if *poolTimeout > 0 {
			select {
			case pool <- struct{}{}:
				defer func() { <-pool }()
			case <-time.After(*poolTimeout):
				return errPoolTimeout
			}
		}
		url := "http://" + address + "/api/v1/tables/" + table + "/kv/" + key
		body := strings.NewReader(`{"value":"` + string(value) + `"}`)
		request, err := http.NewRequestWithContext(ctx, http.MethodPut, url, body)
		if err != nil {
			return err
		}
		response, err := client.Do(request)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		text, err := io.ReadAll(response.Body)
		if err == nil && response.StatusCode >= http.StatusMultipleChoices {
			return fmt.Errorf("%s: %s", response.Status, text)
		}
		return err
	}, nil
}
