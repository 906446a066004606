// Package trilith is a client of Trilith, a replicated key-value store.
//
//	db, err := trilith.Connect("127.0.0.1:7400")
//	if err != nil {
//		return err
//	}
//	defer db.Close()
//	_, err = db.Put(ctx, "greeting", []byte("hello"), trilith.TTL(time.Minute))
//	item, err := db.Get(ctx, "greeting") // nil if there is no such key
//
// All calls end with their context, or after ten seconds if it has no deadline. Failed calls are
// retried where that is safe, and a write is never applied twice. If it is unknown whether a write was
// applied, the error is [ErrOutcomeUnknown]. Results such as "no such key" or "the condition did not
// hold" are values, not errors.
//
// Keys are strings of any bytes.
package trilith

import (
	"cmp"
	"errors"
	"os"
	"strings"
)

const defaultEndpoint = "127.0.0.1:7400"

var (
	errClosed           = errors.New("the client is closed")
	errSecretInEndpoint = errors.New("an endpoint must be HOST:PORT, without a user, a password or options")
)

// Client is a client of one cluster. It has the calls of a [Table] for the table "default". One
// client for each process is enough: it can be used by many goroutines.
type Client struct {
	*defaultTable
}

type defaultTable = Table

// core is the state that all tables of a client share.
type core struct {
	options     *options
	endpoints   []string
	connections *connections
	sequences   *sequences
	maps        mapCache
}

// Connect creates a client of the cluster with these endpoints: one or more HOST:PORT, separated by
// commas. The client learns the other nodes from them. The connections open with the first call, so
// the cluster may still be starting.
//
// The default endpoints are those in TRILITH_ENDPOINT, or 127.0.0.1:7400. Without a user or a
// certificate, TRILITH_USER_FOLDER is the [UserFolder], if it is set.
func Connect(endpoints string, given ...Option) (*Client, error) {
	endpoints = cmp.Or(endpoints, os.Getenv("TRILITH_ENDPOINT"), defaultEndpoint)
	if strings.ContainsAny(endpoints, "@?") {
		return nil, invalidOption(errSecretInEndpoint)
	}
	options, err := newOptions(given)
	if err != nil {
		return nil, invalidOption(err)
	}
	shared := &core{
		options:     options,
		endpoints:   strings.Split(endpoints, ","),
		connections: newConnections(options),
		sequences:   newSequences(),
		maps:        mapCache{current: &partitionMap{}},
	}
	for _, endpoint := range shared.endpoints {
		if err := options.checkAddress(endpoint); err != nil {
			return nil, invalidOption(err)
		}
	}
	return &Client{&Table{core: shared}}, nil
}

// Table returns the calls for another table.
func (c *Client) Table(name string) *Table { return &Table{core: c.core, name: name} }

// Close closes all connections. Running calls fail. Locks are lost, and their keys stay until they
// expire.
func (c *Client) Close() { c.core.connections.close() }

func invalidOption(err error) error {
	return &Error{Kind: ErrInvalidArgument, Message: err.Error(), cause: err}
}
