package trilith

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"trilith.dev/client/internal/wire"
)

const (
	// The limits of one request of a batch. The size is well below the limit of the nodes, so that
	// one request does not delay the others on its connection for long.
	maxBatchOperations = 1000
	maxBatchBytes      = 4 << 20
	// The approximate size of an operation without its key and value.
	operationOverhead = 64
	// The limit that is reported if a value was left out only because the other values of its request
	// filled the response.
	valuesRead = "values read by a batch or transaction"
)

// Operation is one operation of a batch or transaction: see [Get], [Put], [Delete] and [Exists].
type Operation struct {
	key     string
	isWrite bool
	size    int
	wire    *wire.Operation
	// Why the operation is invalid.
	err error
}

// Result is the result of one operation of a batch or transaction.
type Result struct {
	// Why the operation failed. Nil: it did not.
	Err error
	// The item of a [Get]. Nil: the key does not exist.
	Item *Item
	// Whether a [Put] or [Delete] was applied, or whether the key of an [Exists] exists.
	OK bool
	// The version, as in [PutResult] and [DeleteResult].
	Version uint64
}

// Get reads a key.
func Get(key string) Operation {
	request := getRequest("", key, nil)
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

func newOperation(key string, isWrite bool, bytes int, operation *wire.Operation) Operation {
	return Operation{key: key, isWrite: isWrite, size: len(key) + bytes + operationOverhead, wire: operation}
}

// Batch runs many independent operations in few requests. There may be any number of them. The
// deadline applies to each request of up to 1,000 operations if the context has none.
//
// There is a result for each operation. The error is that of the first operation that failed.
func (t *Table) Batch(ctx context.Context, operations ...Operation) ([]Result, error) {
	if err := checkOperations(operations); err != nil {
		return slices.Repeat([]Result{{Err: err}}, len(operations)), err
	}
	results := make([]Result, 0, len(operations))
	for len(operations) > 0 {
		count, size := 0, 0
		for count < min(len(operations), maxBatchOperations) {
			size += operations[count].size
			if count > 0 && size > maxBatchBytes {
				break
			}
			count++
		}
		results = append(results, t.batchPart(ctx, operations[:count])...)
		operations = operations[count:]
	}
	for _, result := range results {
		if result.Err != nil {
			return results, result.Err
		}
	}
	return results, nil
}

// BatchAtomic runs all operations or none. All keys must be in one slot, unless the table allows
// any keys: see [Slot]. If a condition does not hold, nothing is written, and applied is false.
func (t *Table) BatchAtomic(
	ctx context.Context, operations ...Operation,
) (applied bool, results []Result, err error) {
	request := &wire.BatchRequest{Table: t.name, Operations: toWire(operations), Atomic: true}
	response := &wire.BatchResponse{}
	if _, err := t.runOperations(ctx, operations, "KV/Batch", request, &request.Retry, response); err != nil {
		return false, nil, err
	}
	return response.GetApplied(), resultsOf(response.GetResults()), nil
}

// batchPart runs as many independent operations as fit into one request. Those that were certainly
// not applied, because of an election or too much load, are repeated until the deadline.
func (t *Table) batchPart(ctx context.Context, operations []Operation) []Result {
	if _, hasDeadline := ctx.Deadline(); !hasDeadline {
		limited, cancel := context.WithTimeout(ctx, t.core.options.deadline)
		defer cancel()
		ctx = limited
	}
	results, err := t.batchRequest(ctx, operations)
	for failed := 1; err == nil; failed++ {
		places := repeatable(operations, results)
		if len(places) == 0 {
			break
		}
		select {
		case <-time.After(backoff(failed, rand.Float64())):
		case <-ctx.Done():
			return results
		}
		repeated := make([]Operation, len(places))
		for index, place := range places {
			repeated[index] = operations[place]
		}
		var later []Result
		later, err = t.batchRequest(ctx, repeated)
		for index, place := range places {
			results[place] = later[index]
		}
	}
	return results
}

// repeatable returns the places of operations that were certainly not applied, unless a later
// operation on the same key has a result: operations on a key keep their order.
func repeatable(operations []Operation, results []Result) []int {
	var places []int
	hasResult := map[string]bool{}
	for place, operation := range slices.Backward(operations) {
		if errors.Is(results[place].Err, ErrUnavailable) && !hasResult[operation.key] {
			places = append(places, place)
		} else {
			hasResult[operation.key] = true
		}
	}
	slices.Reverse(places)
	return places
}

// batchRequest runs one request of independent operations. With an error, all results have it.
func (t *Table) batchRequest(ctx context.Context, operations []Operation) ([]Result, error) {
	request := &wire.BatchRequest{Table: t.name, Operations: toWire(operations)}
	response := &wire.BatchResponse{}
	history, err := t.runOperations(ctx, operations, "KV/Batch", request, &request.Retry, response)
	if err == nil && len(response.GetResults()) != len(operations) {
		err = &Error{Kind: ErrInternal, Message: "the results do not match the operations"}
	}
	if err != nil {
		return slices.Repeat([]Result{{Err: err}}, len(operations)), err
	}
	lastWrites := map[string]int{}
	for index, operation := range operations {
		if operation.isWrite {
			lastWrites[operation.key] = index
		}
	}
	results := resultsOf(response.GetResults())
	for index, operation := range operations {
		failure := response.GetResults()[index].GetFailure()
		lastWrite, isWritten := lastWrites[operation.key]
		switch {
		case failure != nil && operation.isWrite:
			// An earlier attempt may have applied it.
			results[index].Err = withHistory(history, failure)
		case failure.GetDetail().GetOverLimit().GetWhat() == valuesRead && !isWritten:
			results[index].Item, results[index].Err = t.Get(ctx, operation.key)
		case !operation.isWrite && history.ambiguous > 0 && lastWrite > index:
			message := "the key could only be read after a later write of the batch may have been applied"
			results[index] = Result{Err: &Error{Kind: ErrUnavailable, Message: message}}
		}
	}
	return results, nil
}

// runOperations runs a request with several operations. It sets the request's retry if one of them is
// a write.
func (t *Table) runOperations(
	ctx context.Context, operations []Operation, method string, request proto.Message, retry **wire.Retry,
	response proto.Message,
) (attemptHistory, error) {
	if err := checkOperations(operations); err != nil {
		return attemptHistory{}, err
	}
	call := call{core: t.core, table: t.name}
	if len(operations) > 0 {
		call.key, call.hasKey = operations[0].key, true
	}
	if slices.ContainsFunc(operations, func(operation Operation) bool { return operation.isWrite }) {
		*retry = &wire.Retry{}
		call.number(*retry)
		defer t.core.sequences.end((*retry).Sequence)
	}
	err := call.run(ctx, method, request, response)
	return call.history, err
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

// withHistory returns the error of a write in a batch, after earlier attempts at the whole batch.
func withHistory(history attemptHistory, failure *wire.Failure) error {
	last := attemptFailure{origin: rejected, Failure: failure}
	history.record(last)
	return finalError(true, history, last)
}

func toWire(operations []Operation) []*wire.Operation {
	converted := make([]*wire.Operation, len(operations))
	for index, operation := range operations {
		converted[index] = operation.wire
	}
	return converted
}

func resultsOf(results []*wire.Result) []Result {
	converted := make([]Result, len(results))
	for index, result := range results {
		converted[index] = resultOf(result)
	}
	return converted
}

func resultOf(result *wire.Result) Result {
	switch result := result.GetResult().(type) {
	case *wire.Result_Get:
		return Result{Item: itemOf(result.Get.GetItem())}
	case *wire.Result_Put:
		return Result{OK: result.Put.GetApplied(), Version: result.Put.GetVersion()}
	case *wire.Result_Delete:
		return Result{OK: result.Delete.GetDeleted(), Version: result.Delete.GetVersion()}
	case *wire.Result_Exists:
		return Result{OK: result.Exists.GetExists()}
	case *wire.Result_Failure:
		return Result{Err: errorOf(result.Failure)}
	default:
		return Result{Err: &Error{Kind: ErrInternal, Message: "the result does not match the operation"}}
	}
}
