package trilith

import (
	"context"
	"encoding/json"
	"slices"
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
	// The number of elements of a collection, or the length of a value that was left out.
	Size uint64
}

// JSON decodes the value into a target, as json.Unmarshal does.
func (i *Item) JSON(target any) error { return json.Unmarshal(i.Value, target) }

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
	// The condition held.
	Applied bool
	Number  int64
	Version uint64
}

// Get reads a key. It returns nil if the key does not exist. The read is linearizable: it sees every
// write that was acknowledged before.
func (t *Table) Get(ctx context.Context, key string, options ...GetOption) (*Item, error) {
	request, err := getRequest(key, options)
	if err != nil {
		return nil, err
	}
	return t.get(ctx, request)
}

func (t *Table) get(ctx context.Context, request *wire.GetRequest) (*Item, error) {
	response := &wire.GetResponse{}
	request.Table = t.name
	if err := t.unary(ctx, string(request.Key), "KV/Get", request, nil, response); err != nil {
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
	request.Sequence = &wire.Sequence{}
	if err := t.unary(ctx, key, "KV/Put", request, request.Sequence, response); err != nil {
		result := resultOfError(err)
		return PutResult{Version: result.Version}, result.Err
	}
	return PutResult{Applied: true, Version: response.GetVersion()}, nil
}

// PutJSON writes a value as JSON, as json.Marshal encodes it. [Item.JSON] decodes it.
func (t *Table) PutJSON(ctx context.Context, key string, value any, options ...PutOption) (PutResult, error) {
	encoded, err := encodeJSON(value)
	if err != nil {
		return PutResult{}, err
	}
	return t.Put(ctx, key, encoded, append(slices.Clip(options), JSON)...)
}

// Delete deletes a key.
func (t *Table) Delete(ctx context.Context, key string, conditions ...Condition) (DeleteResult, error) {
	request, err := deleteRequest(t.name, key, conditions)
	if err != nil {
		return DeleteResult{}, err
	}
	response := &wire.DeleteResponse{}
	request.Sequence = &wire.Sequence{}
	if err := t.unary(ctx, key, "KV/Delete", request, request.Sequence, response); err != nil {
		result := resultOfError(err)
		return DeleteResult{Version: result.Version}, result.Err
	}
	return DeleteResult{Deleted: response.GetDeleted()}, nil
}

// Exists checks whether a key exists.
func (t *Table) Exists(ctx context.Context, key string) (bool, error) {
	request, response := &wire.ExistsRequest{Table: t.name, Key: []byte(key)}, &wire.ExistsResponse{}
	err := t.unary(ctx, key, "KV/Exists", request, nil, response)
	return response.GetExists(), err
}

// Add adds to an integer and returns the new one. A missing key counts as 0. A [TTL] applies only if
// this creates the key, and cannot be combined with a [Condition].
func (t *Table) Add(ctx context.Context, key string, by int64, options ...AddOption) (AddResult, error) {
	result := t.modify(ctx, Add(key, by, options...))
	return AddResult{result.OK, result.Number, result.Version}, result.Err
}

// Patch changes parts of a JSON value: see [MergePatch] and [JSONPatch].
func (t *Table) Patch(
	ctx context.Context, key string, patch PatchDocument, conditions ...Condition,
) (PutResult, error) {
	result := t.modify(ctx, Patch(key, patch, conditions...))
	return PutResult{result.OK, result.Version}, result.Err
}

// modify runs an [Add] or a [Patch] as a call of its own.
func (t *Table) modify(ctx context.Context, operation Operation) Result {
	result, err := &wire.Result{}, operation.err
	if request := operation.wire.GetModify(); request != nil {
		response := &wire.ModifyResponse{}
		request.Table, request.Sequence = t.name, &wire.Sequence{}
		result.Result = &wire.Result_Modify{Modify: response}
		err = t.unary(ctx, operation.key, "KV/Modify", request, request.Sequence, response)
	} else if request := operation.wire.GetTxn(); request != nil {
		response := &wire.TxnResponse{}
		request.Table, request.Sequence = t.name, &wire.Sequence{}
		result.Result = &wire.Result_Txn{Txn: response}
		err = t.unary(ctx, operation.key, "KV/Txn", request, request.Sequence, response)
	}
	if err != nil {
		return resultOfError(err)
	}
	return operation.resultOf(result)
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
		Size:    item.GetSize(),
	}
	if item.TtlMs != nil {
		converted.TTL = max(time.Duration(item.GetTtlMs())*time.Millisecond, time.Millisecond)
	}
	return converted
}
