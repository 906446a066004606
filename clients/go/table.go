package trilith

import (
	"context"
	"time"

	"trilith.dev/client/internal/wire"
)

// Table has the calls for one table.
type Table struct {
	core *core
	name string
}

// Item is a key with its value.
type Item struct {
	Key   string
	Value []byte
	// The version increases with each change of the key, and is never reused.
	Version uint64
	Content Content
	// The remaining time to live. 0: the item does not expire.
	TTL time.Duration
}

// PutResult is the result of a write.
type PutResult struct {
	// The condition held, and the value was written.
	Applied bool
	// The new version, or the current one if nothing was written. 0: the key does not exist.
	Version uint64
}

// DeleteResult is the result of a delete.
type DeleteResult struct {
	// The key existed, the condition held, and the key was deleted.
	Deleted bool
	// The current version if the condition did not hold. 0: the key does not exist.
	Version uint64
}

// AddResult is the result of an addition.
type AddResult struct {
	Number  int64
	Version uint64
}

// Get reads a key. It returns nil if the key does not exist. The read is linearizable: it sees every
// write that was acknowledged before.
func (t *Table) Get(ctx context.Context, key string, options ...GetOption) (*Item, error) {
	request, response := getRequest(t.name, key, options), &wire.GetResponse{}
	if err := t.unary(ctx, key, "KV/Get", request, nil, response); err != nil {
		return nil, err
	}
	return itemOf(response.GetItem()), nil
}

// Put writes a key.
func (t *Table) Put(ctx context.Context, key string, value []byte, options ...PutOption) (PutResult, error) {
	request, err := putRequest(t.name, key, value, options)
	if err != nil {
		return PutResult{}, err
	}
	response := &wire.PutResponse{}
	request.Retry = &wire.Retry{}
	err = t.unary(ctx, key, "KV/Put", request, request.Retry, response)
	return PutResult{response.GetApplied(), response.GetVersion()}, err
}

// Delete deletes a key.
func (t *Table) Delete(ctx context.Context, key string, conditions ...Condition) (DeleteResult, error) {
	request, err := deleteRequest(t.name, key, conditions)
	if err != nil {
		return DeleteResult{}, err
	}
	response := &wire.DeleteResponse{}
	request.Retry = &wire.Retry{}
	err = t.unary(ctx, key, "KV/Delete", request, request.Retry, response)
	return DeleteResult{response.GetDeleted(), response.GetVersion()}, err
}

// Exists checks whether a key exists.
func (t *Table) Exists(ctx context.Context, key string) (bool, error) {
	request, response := &wire.ExistsRequest{Table: t.name, Key: []byte(key)}, &wire.ExistsResponse{}
	err := t.unary(ctx, key, "KV/Exists", request, nil, response)
	return response.GetExists(), err
}

// Add adds to an integer and returns the new one. A missing key counts as 0.
func (t *Table) Add(ctx context.Context, key string, by int64) (AddResult, error) {
	response, err := t.modify(ctx, key, &wire.ModifyRequest{Change: &wire.ModifyRequest_Add{Add: by}})
	return AddResult{response.GetNumber(), response.GetVersion()}, err
}

// Patch changes parts of a JSON value: see [MergePatch] and [JSONPatch].
func (t *Table) Patch(
	ctx context.Context, key string, patch Patch, conditions ...Condition,
) (PutResult, error) {
	condition, err := conditionOf(conditions)
	if err != nil {
		return PutResult{}, err
	}
	request := &wire.ModifyRequest{Condition: condition}
	patch.change(request)
	response, err := t.modify(ctx, key, request)
	return PutResult{response.GetApplied(), response.GetVersion()}, err
}

func (t *Table) modify(
	ctx context.Context, key string, request *wire.ModifyRequest,
) (*wire.ModifyResponse, error) {
	response := &wire.ModifyResponse{}
	request.Table, request.Key, request.Retry = t.name, []byte(key), &wire.Retry{}
	err := t.unary(ctx, key, "KV/Modify", request, request.Retry, response)
	return response, err
}

func itemOf(item *wire.Item) *Item {
	if item == nil {
		return nil
	}
	converted := &Item{
		Key:     string(item.GetKey()),
		Value:   item.GetValue(),
		Version: item.GetVersion(),
		Content: Content(item.GetContent()),
	}
	if item.TtlMs != nil {
		converted.TTL = max(time.Duration(item.GetTtlMs())*time.Millisecond, time.Millisecond)
	}
	return converted
}
