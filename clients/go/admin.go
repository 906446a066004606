package trilith

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"trilith.dev/client/internal/wire"
)

// TableOptions are the options of a new table. Zero values are the defaults.
type TableOptions struct {
	// The number of partitions at first. The default is one.
	Partitions uint32
	// The time to live of items that are written without one. By default they do not expire.
	DefaultTTL time.Duration
	// All values must be JSON.
	JSONOnly bool
	// An existing table is no error. Its options are not changed.
	IfAbsent bool
}

// Index is the definition of a secondary index.
type Index struct {
	Name string
	// The JSON path of the indexed values, such as "$.address.city".
	Path string
	Type IndexType
	// Keys with the same {tag} must have different values.
	Unique bool
}

// IndexType is the type of the indexed values. Values of other types are not in the index.
type IndexType int32

// The types of indexes.
const (
	IndexString IndexType = iota
	IndexNumber
	IndexBool
	// Strings in the format of RFC 3339.
	IndexTimestamp
)

// CreateTable creates a table, and returns it when it is ready. If it exists, the error is
// [ErrAlreadyExists], unless the options have IfAbsent.
func (c *Client) CreateTable(ctx context.Context, name string, options TableOptions) (*Table, error) {
	settings := &wire.TableOptions{}
	if options.DefaultTTL != 0 {
		if err := TTL(options.DefaultTTL).check(); err != nil {
			return nil, invalidOption(err)
		}
		settings.DefaultTtlMs = new(milliseconds(options.DefaultTTL))
	}
	if options.JSONOnly {
		settings.Values = &wire.ValueSettings{Constraint: wire.ValueSettings_CONSTRAINT_JSON_ONLY}
	}
	request := &wire.CreateTableRequest{Name: name, Partitions: options.Partitions, Options: settings, Wait: true}
	err := c.core.admin(ctx, notIdempotent, "CreateTable", request, &wire.CreateTableResponse{})
	if err != nil && !(options.IfAbsent && errors.Is(err, ErrAlreadyExists)) {
		return nil, err
	}
	c.core.maps.expire()
	return c.Table(name), nil
}

// ListTables returns the names of all tables, sorted.
func (c *Client) ListTables(ctx context.Context) ([]string, error) {
	response := &wire.ListTablesResponse{}
	if err := c.core.admin(ctx, readOnly, "ListTables", &wire.ListTablesRequest{}, response); err != nil {
		return nil, err
	}
	names := make([]string, len(response.GetTables()))
	for index, table := range response.GetTables() {
		names[index] = table.GetName()
	}
	slices.Sort(names)
	return names, nil
}

// DeleteTable deletes a table with all its items.
func (c *Client) DeleteTable(ctx context.Context, name string) error {
	request := &wire.DropTableRequest{Name: name}
	return c.core.admin(ctx, notIdempotent, "DropTable", request, &wire.DropTableResponse{})
}

// CreateIndex creates an index. Until the existing items are indexed, queries fail with
// [ErrFailedPrecondition].
func (t *Table) CreateIndex(ctx context.Context, index Index) error {
	if index.Type < IndexString || index.Type > IndexTimestamp {
		return invalidOption(errors.New("the type of the index is unknown"))
	}
	settings := &wire.IndexSettings{
		Name: index.Name, Path: index.Path, Type: wire.IndexType(index.Type), Unique: index.Unique,
	}
	return t.alter(ctx, idempotent, &wire.AlterTableRequest{AddIndexes: []*wire.IndexSettings{settings}})
}

// DeleteIndex deletes an index.
func (t *Table) DeleteIndex(ctx context.Context, name string) error {
	// A repeated call could delete a new index with the same name.
	return t.alter(ctx, notIdempotent, &wire.AlterTableRequest{DropIndexes: []string{name}})
}

func (t *Table) alter(ctx context.Context, effect effect, request *wire.AlterTableRequest) error {
	request.Name = cmp.Or(t.name, defaultTableName)
	return t.core.admin(ctx, effect, "AlterTable", request, &wire.AlterTableResponse{})
}

func (c *core) admin(ctx context.Context, effect effect, method string, request, response proto.Message) error {
	call := call{core: c, effect: effect}
	return call.run(ctx, "Admin/"+method, request, response)
}
