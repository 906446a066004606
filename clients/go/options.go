package trilith

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"
)

// How often the file of a secret is read again.
const secretFileInterval = 10 * time.Second

// Option is an option of [Connect].
type Option func(*options) error

type options struct {
	deadline       time.Duration
	attemptTimeout time.Duration
	connectTimeout time.Duration
	useMap         bool
	user           *user
	ca             string
	certificate    string
	key            string
}

// Deadline sets the deadline of calls whose context has none. The default is 10 seconds.
func Deadline(deadline time.Duration) Option {
	return func(o *options) error { o.deadline = deadline; return nil }
}

// AttemptTimeout sets how long a node may take to respond before another one is tried. The default
// is 3 seconds.
func AttemptTimeout(timeout time.Duration) Option {
	return func(o *options) error { o.attemptTimeout = timeout; return nil }
}

// ConnectTimeout sets how long a connection may take to open. The default is 1 second.
func ConnectTimeout(timeout time.Duration) Option {
	return func(o *options) error { o.connectTimeout = timeout; return nil }
}

// UseMap sets whether calls go directly to the leader of their key. Disable it where the nodes' own
// addresses cannot be reached, as through a load balancer or a forwarded port. Then the given
// endpoints forward all calls.
func UseMap(use bool) Option {
	return func(o *options) error { o.useMap = use; return nil }
}

// User sets the name and the secret of the user. A secret is sent to other machines only over TLS,
// so it needs [CA], unless all endpoints are on this machine.
func User(name, secret string) Option {
	return func(o *options) error {
		o.user = &user{name: name, header: authorization(name, secret)}
		return nil
	}
}

// UserFile is [User] with a file that contains the secret. The client uses a changed secret within
// seconds.
func UserFile(name, file string) Option {
	return func(o *options) error {
		secret, err := os.ReadFile(file)
		if err != nil {
			return err
		}
		header := authorization(name, strings.TrimRight(string(secret), "\r\n\t "))
		o.user = &user{name: name, file: file, header: header, readAt: time.Now()}
		return nil
	}
}

// UserFolder connects as the user whose KVUser Secret is mounted to this folder. It must have the
// files username and password. Without a ca.crt the cluster has no certificates and is open. Then the
// client is anonymous.
func UserFolder(folder string) Option {
	return func(o *options) error {
		name, err := os.ReadFile(filepath.Join(folder, "username"))
		if err != nil {
			return err
		}
		if _, err := os.ReadFile(filepath.Join(folder, "password")); err != nil {
			return err
		}
		ca := filepath.Join(folder, "ca.crt")
		if _, err := os.Stat(ca); errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		o.ca = ca
		return UserFile(strings.TrimSpace(string(name)), filepath.Join(folder, "password"))(o)
	}
}

// CA encrypts all connections, and verifies the nodes by the certificate authorities in this PEM
// file. It is read again for new connections.
func CA(file string) Option {
	return func(o *options) error { o.ca = file; return nil }
}

// Certificate authenticates the client with a certificate instead of a secret. Both files are in the
// PEM format. It needs [CA].
func Certificate(certificate, key string) Option {
	return func(o *options) error { o.certificate, o.key = certificate, key; return nil }
}

func newOptions(given []Option) (*options, error) {
	o := &options{
		deadline:       10 * time.Second,
		attemptTimeout: 3 * time.Second,
		connectTimeout: time.Second,
		useMap:         true,
	}
	for _, option := range given {
		if err := option(o); err != nil {
			return nil, err
		}
	}
	if folder := os.Getenv("TRILITH_USER_FOLDER"); folder != "" && o.user == nil && o.certificate == "" {
		ca := o.ca
		if err := UserFolder(folder)(o); err != nil {
			return nil, err
		}
		o.ca = cmp.Or(ca, o.ca)
	}
	if o.ca == "" && o.certificate != "" {
		return nil, errors.New("a client certificate needs the certificate authorities of the nodes: use CA")
	}
	if o.isLocalOnly() {
		o.useMap = false
	}
	_, err := o.tls()
	return o, err
}

// isLocalOnly reports whether other machines must not be called, because they would get the secret
// without TLS.
func (o *options) isLocalOnly() bool { return o.user != nil && o.ca == "" }

// tls reads the certificates. Without [CA] it returns nil.
func (o *options) tls() (*tls.Config, error) {
	if o.ca == "" {
		return nil, nil
	}
	authorities, err := os.ReadFile(o.ca)
	if err != nil {
		return nil, err
	}
	config := &tls.Config{RootCAs: x509.NewCertPool(), MinVersion: tls.VersionTLS12}
	if !config.RootCAs.AppendCertsFromPEM(authorities) {
		return nil, fmt.Errorf("%s has no certificate", o.ca)
	}
	if o.certificate != "" {
		own, err := tls.LoadX509KeyPair(o.certificate, o.key)
		if err != nil {
			return nil, err
		}
		config.Certificates = []tls.Certificate{own}
	}
	return config, nil
}

// user authenticates each call.
type user struct {
	name string
	// Where the secret is. Empty: it does not change.
	file string

	mutex  sync.Mutex
	header string
	readAt time.Time
}

// GetRequestMetadata implements credentials.PerRPCCredentials.
func (u *user) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	u.mutex.Lock()
	defer u.mutex.Unlock()
	if u.file != "" && time.Since(u.readAt) >= secretFileInterval {
		u.readAt = time.Now()
		// If the file cannot be read, the previous secret stays valid for some time.
		if secret, err := os.ReadFile(u.file); err == nil {
			u.header = authorization(u.name, strings.TrimRight(string(secret), "\r\n\t "))
		}
	}
	return map[string]string{"authorization": u.header}, nil
}

// RequireTransportSecurity implements credentials.PerRPCCredentials. Without TLS the client only
// calls nodes on this machine.
func (u *user) RequireTransportSecurity() bool { return false }

func authorization(name, secret string) string {
	return "Basic " + base64.StdEncoding.EncodeToString([]byte(name+":"+secret))
}
