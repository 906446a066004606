package trilith

import (
	"context"
	"fmt"
	"net"
	"strconv"
	"sync"
	"time"

	"google.golang.org/grpc"
	grpcbackoff "google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
)

const (
	// The maximum size of a message in both directions: a batch of 16 MiB and its overhead.
	maxMessageBytes = 20 << 20
	// How long a node is avoided after it did not respond: at first, and at most. The time doubles
	// with each failure until the node responds.
	minSuspicion = time.Second
	maxSuspicion = 16 * time.Second
)

// connections has a connection to each node that was called, and remembers which nodes did not
// respond.
type connections struct {
	options *options
	// Ends when the client is closed.
	lifetime context.Context
	end      context.CancelFunc

	mutex  sync.Mutex
	closed bool
	nodes  map[string]*node
	open   map[*connection]struct{}
	// The connections that are being closed. This can take seconds if a machine has disappeared, so
	// calls do not wait for it.
	closing sync.WaitGroup
}

type node struct {
	// Nil before the first call, and after a call without a response.
	connection *connection
	// How long the node is avoided, and until when. 0: it responds.
	suspicion time.Duration
	until     time.Time
	// When the first attempt since the last response ended without one.
	silentSince time.Time
	throttle    throttle
}

type connection struct {
	*grpc.ClientConn
	address string
	// The calls that use it. They are finished before a retired connection is closed.
	users   int
	retired bool
}

func newConnections(o *options) *connections {
	lifetime, end := context.WithCancel(context.Background())
	return &connections{
		options:  o,
		lifetime: lifetime,
		end:      end,
		nodes:    map[string]*node{},
		open:     map[*connection]struct{}{},
	}
}

// checkAddress reports why a node cannot be called at an address.
func (o *options) checkAddress(address string) error {
	host, port, err := net.SplitHostPort(address)
	if err == nil {
		_, err = strconv.ParseUint(port, 10, 16)
	}
	if err != nil {
		return fmt.Errorf("invalid endpoint %q: use HOST:PORT", address)
	}
	if o.isLocalOnly() && host != "localhost" && !net.ParseIP(host).IsLoopback() {
		return fmt.Errorf("invalid endpoint %q: a secret is sent to other machines only over TLS", address)
	}
	return nil
}

// use returns the connection to a node, which opens with its first call. Call release after the use.
func (c *connections) use(address string) (*connection, error) {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	if c.closed {
		return nil, errClosed
	}
	known := c.node(address)
	if known.connection == nil {
		client, err := c.options.connect(address)
		if err != nil {
			return nil, err
		}
		known.connection = &connection{ClientConn: client, address: address}
		c.open[known.connection] = struct{}{}
	}
	known.connection.users++
	return known.connection, nil
}

func (c *connections) throttle(address string) *throttle {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	return &c.node(address).throttle
}

// node returns the state of a node. The caller has locked the mutex.
func (c *connections) node(address string) *node {
	if c.nodes[address] == nil {
		c.nodes[address] = &node{}
	}
	return c.nodes[address]
}

func (c *connections) release(used *connection) {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	used.users--
	c.closeUnused(used)
}

// suspect avoids a node for a while, because it did not respond to an attempt. The next call opens a
// new connection: the old one may lead to a machine that has disappeared.
//
// If the caller has cut the attempt off, the node is avoided only if it has not responded to any call
// for the timeout of an attempt.
func (c *connections) suspect(failed *connection, isCutOff bool) {
	if failed == nil {
		return
	}
	c.mutex.Lock()
	defer c.mutex.Unlock()
	now, known := time.Now(), c.nodes[failed.address]
	if known.silentSince.IsZero() {
		known.silentSince = now
	}
	if isCutOff && now.Sub(known.silentSince) < c.options.attemptTimeout {
		return
	}
	// Calls that were in flight at the same time and failed together count as one failure.
	if now.After(known.until) {
		known.suspicion = min(max(2*known.suspicion, minSuspicion), maxSuspicion)
	}
	known.until = now.Add(known.suspicion)
	if known.connection == failed {
		known.connection, failed.retired = nil, true
		c.closeUnused(failed)
	}
}

// trust ends the avoidance of a node, because it has responded.
func (c *connections) trust(address string) {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	if known := c.nodes[address]; known != nil {
		known.suspicion, known.until, known.silentSince = 0, time.Time{}, time.Time{}
	}
}

func (c *connections) isSuspect(address string) bool {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	known := c.nodes[address]
	return known != nil && time.Now().Before(known.until)
}

// closeUnused closes a retired connection after its last call. The caller has locked the mutex.
func (c *connections) closeUnused(old *connection) {
	if old.retired && old.users == 0 && !c.closed {
		delete(c.open, old)
		c.closing.Go(func() { _ = old.Close() })
	}
}

// close closes all connections, and returns when none of their goroutines is left.
func (c *connections) close() {
	c.mutex.Lock()
	if !c.closed {
		c.closed = true
		c.end()
		for old := range c.open {
			c.closing.Go(func() { _ = old.Close() })
		}
	}
	c.mutex.Unlock()
	c.closing.Wait()
}

func (o *options) connect(address string) (*grpc.ClientConn, error) {
	encryption := insecure.NewCredentials()
	config, err := o.tls()
	if err != nil {
		return nil, err
	}
	if config != nil {
		encryption = credentials.NewTLS(config)
	}
	wait := grpcbackoff.Config{BaseDelay: o.connectTimeout, Multiplier: 1, MaxDelay: o.connectTimeout}
	dial := []grpc.DialOption{
		grpc.WithTransportCredentials(encryption),
		grpc.WithStatsHandler(progressRecorder{}),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: wait, MinConnectTimeout: o.connectTimeout}),
		grpc.WithDefaultCallOptions(
			grpc.MaxCallRecvMsgSize(maxMessageBytes), grpc.MaxCallSendMsgSize(maxMessageBytes)),
		// Only this client retries, because it numbers the writes.
		grpc.WithDisableRetry(),
		grpc.WithDisableServiceConfig(),
		// http_proxy is for other networks than that of the cluster.
		grpc.WithNoProxy(),
	}
	if o.user != nil {
		dial = append(dial, grpc.WithPerRPCCredentials(o.user))
	}
	return grpc.NewClient("passthrough:///"+address, dial...)
}
