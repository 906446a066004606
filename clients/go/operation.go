package trilith

import (
	"bytes"
	"encoding/json"
	"errors"
	"slices"
	"strconv"

	"trilith.dev/client/internal/wire"
)

// The approximate size of an operation without its key and value.
const operationOverhead = 64

// Operation is one operation of a batch or transaction: see [Get], [Put], [PutJSON], [Delete],
// [Exists], [Add] and [Patch].
type Operation struct {
	key     string
	isWrite bool
	size    int
	wire    *wire.Operation
	// The amount of an [Add] with a TTL, which is its result if it creates the key.
	by int64
	// Why the operation is invalid.
	err error
}

// Result is the result of one operation of a batch or transaction.
type Result struct {
	// Why the operation failed. Nil: it did not.
	Err error
	// The item of a [Get]. Nil: the key does not exist.
	Item *Item
	// Whether a write was applied, or whether the key of an [Exists] exists.
	OK bool
	// The version, as in [PutResult] and [DeleteResult].
	Version uint64
	// The new number of an [Add].
	Number int64
}

// Get reads a key.
func Get(key string, options ...GetOption) Operation {
	request, err := getRequest(key, options)
	if err != nil {
		return Operation{err: err}
	}
	return newOperation(key, false, 0, &wire.Operation{Operation: &wire.Operation_Get{Get: request}})
}

// Put writes a key.
func Put(key string, value []byte, options ...PutOption) Operation {
	request, err := putRequest("", key, value, options)
	if err != nil {
		return Operation{err: err}
	}
	return newOperation(key, true, len(value), &wire.Operation{Operation: &wire.Operation_Put{Put: request}})
}

// PutJSON writes a value as JSON.
func PutJSON(key string, value any, options ...PutOption) Operation {
	encoded, err := encodeJSON(value)
	if err != nil {
		return Operation{err: err}
	}
	return Put(key, encoded, append(slices.Clip(options), JSON)...)
}

// Delete deletes a key.
func Delete(key string, conditions ...Condition) Operation {
	request, err := deleteRequest("", key, conditions)
	if err != nil {
		return Operation{err: err}
	}
	return newOperation(key, true, 0, &wire.Operation{Operation: &wire.Operation_Delete{Delete: request}})
}

// Exists checks whether a key exists.
func Exists(key string) Operation {
	request := &wire.ExistsRequest{Key: []byte(key)}
	return newOperation(key, false, 0, &wire.Operation{Operation: &wire.Operation_Exists{Exists: request}})
}

// Add adds to an integer: see [Table.Add]. With a [TTL] it cannot be in an atomic batch.
func Add(key string, by int64, options ...AddOption) Operation {
	// The options are those of the put that creates the key.
	create := &wire.PutRequest{Key: []byte(key), Value: strconv.AppendInt(nil, by, 10)}
	for _, option := range options {
		if err := option.put(create); err != nil {
			return Operation{err: invalidOption(err)}
		}
	}
	add := &wire.ModifyRequest{Key: create.Key, Condition: create.Condition}
	add.Change = &wire.ModifyRequest_Add{Add: by}
	operation := newOperation(key, true, 0, &wire.Operation{Operation: &wire.Operation_Modify{Modify: add}})
	if create.TtlMs == 0 {
		return operation
	}
	if create.Condition != nil {
		return Operation{err: invalidOption(errors.New("an add cannot have both a TTL and a condition"))}
	}
	txn := &wire.TxnRequest{
		Compares:  []*wire.Compare{KeyAbsent(key).wire},
		Then:      []*wire.Operation{{Operation: &wire.Operation_Put{Put: create}}},
		Otherwise: []*wire.Operation{operation.wire},
	}
	operation.wire = &wire.Operation{Operation: &wire.Operation_Txn{Txn: txn}}
	// The key appears three times.
	operation.size, operation.by = 3*operation.size, by
	return operation
}

// Patch changes parts of a JSON value: see [MergePatch] and [JSONPatch].
func Patch(key string, patch PatchDocument, conditions ...Condition) Operation {
	condition, err := conditionOf(conditions)
	if err != nil {
		return Operation{err: err}
	}
	request := &wire.ModifyRequest{Key: []byte(key), Condition: condition}
	patch.change(request)
	size := len(request.GetMergePatch()) + len(request.GetJsonPatch())
	return newOperation(key, true, size, &wire.Operation{Operation: &wire.Operation_Modify{Modify: request}})
}

func encodeJSON(value any) ([]byte, error) {
	var encoded bytes.Buffer
	encoder := json.NewEncoder(&encoded)
	encoder.SetEscapeHTML(false)
	if err := encoder.Encode(value); err != nil {
		return nil, invalidOption(err)
	}
	return bytes.TrimSuffix(encoded.Bytes(), []byte("\n")), nil
}

func newOperation(key string, isWrite bool, size int, operation *wire.Operation) Operation {
	return Operation{key: key, isWrite: isWrite, size: len(key) + size + operationOverhead, wire: operation}
}

// checkOperations returns the error of the first invalid operation.
func checkOperations(operations []Operation) error {
	for _, operation := range operations {
		if operation.err != nil {
			return operation.err
		}
	}
	return nil
}

func toWire(operations []Operation) []*wire.Operation {
	converted := make([]*wire.Operation, len(operations))
	for index, operation := range operations {
		converted[index] = operation.wire
	}
	return converted
}

func resultsOf(operations []Operation, results []*wire.Result) []Result {
	converted := make([]Result, min(len(operations), len(results)))
	for index := range converted {
		converted[index] = operations[index].resultOf(results[index])
	}
	return converted
}

func (o Operation) resultOf(result *wire.Result) Result {
	switch result := result.GetResult().(type) {
	case *wire.Result_Get:
		return Result{Item: itemOf(result.Get.GetItem())}
	case *wire.Result_Put:
		return Result{OK: true, Version: result.Put.GetVersion()}
	case *wire.Result_Delete:
		return Result{OK: result.Delete.GetDeleted()}
	case *wire.Result_Exists:
		return Result{OK: result.Exists.GetExists()}
	case *wire.Result_Modify:
		return Result{OK: true, Version: result.Modify.GetVersion(), Number: result.Modify.GetNumber()}
	case *wire.Result_Txn:
		// An add with a TTL.
		if results := result.Txn.GetResults(); len(results) == 1 {
			added := o.resultOf(results[0])
			if result.Txn.GetSucceeded() {
				added.Number = o.by
			}
			return added
		}
	case *wire.Result_Failure:
		return resultOfError(errorOf(result.Failure))
	}
	return Result{Err: &Error{Kind: ErrInternal, Message: "the result does not match the operation"}}
}

// resultOfError converts the error of an independent operation. A condition that does not hold is an
// error for nodes, but a result for the caller.
func resultOfError(err error) Result {
	if failed, isOfNode := errors.AsType[*Error](err); isOfNode && failed.Kind == ErrConditionNotMet {
		return Result{Version: failed.currentVersion}
	}
	return Result{Err: err}
}
