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
	// The limit on the reads of a batch or transaction: the highest that nodes allow.
	maxReadBytes = 16 << 20
)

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
// any keys: see [Slot]. If an operation fails or its condition does not hold, nothing is applied,
// and the [Error] names the operation.
func (t *Table) BatchAtomic(ctx context.Context, operations ...Operation) ([]Result, error) {
	if slices.ContainsFunc(operations, func(operation Operation) bool { return operation.wire.GetTxn() != nil }) {
		return nil, invalidOption(errors.New("an atomic batch cannot have an add with a TTL: use Txn"))
	}
	request := &wire.BatchRequest{Table: t.name, Operations: toWire(operations), Atomic: true, MaxReadBytes: maxReadBytes}
	response := &wire.BatchResponse{}
	if _, err := t.runOperations(ctx, operations, "KV/Batch", request, &request.Sequence, response); err != nil {
		return nil, err
	}
	return resultsOf(operations, response.GetResults()), nil
}

// DeletePrefix deletes all keys with a prefix, and returns their number. It is not atomic, and the
// first error ends it. Then the number is that of the keys that were certainly deleted.
func (t *Table) DeletePrefix(ctx context.Context, prefix string) (deleted uint64, err error) {
	if prefix == "" {
		return 0, invalidOption(errors.New("the prefix must not be empty"))
	}
	pages := t.scan([]ScanOption{Prefix(prefix), KeysOnly})
	defer pages.close()
	for {
		page, err := pages.next(ctx)
		if page == nil {
			return deleted, err
		}
		deletes := make([]Operation, len(page.GetItems()))
		for index, item := range page.GetItems() {
			deletes[index] = Delete(string(item.GetKey()))
		}
		results, err := t.Batch(ctx, deletes...)
		for _, result := range results {
			if result.OK {
				deleted++
			}
		}
		if err != nil || len(page.GetCursor()) == 0 {
			return deleted, err
		}
	}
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
	request := &wire.BatchRequest{Table: t.name, Operations: toWire(operations), MaxReadBytes: maxReadBytes}
	response := &wire.BatchResponse{}
	history, err := t.runOperations(ctx, operations, "KV/Batch", request, &request.Sequence, response)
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
	results := resultsOf(operations, response.GetResults())
	for index, operation := range operations {
		failure := response.GetResults()[index].GetFailure()
		lastWrite, isWritten := lastWrites[operation.key]
		didNotFit := failure.GetDetail().GetOverLimit().GetWhat() == wire.Limit_LIMIT_READ_BYTES
		switch {
		case failure != nil && results[index].Err != nil && operation.isWrite:
			// An earlier attempt may have applied it.
			results[index].Err = withHistory(history, failure)
		case didNotFit && !isWritten && operation.wire.GetGet() != nil:
			results[index].Item, results[index].Err = t.get(ctx, proto.CloneOf(operation.wire.GetGet()))
		case !operation.isWrite && history.ambiguous > 0 && lastWrite > index:
			message := "the key could only be read after a later write of the batch may have been applied"
			results[index] = Result{Err: &Error{Kind: ErrUnavailable, Message: message}}
		}
	}
	return results, nil
}

// runOperations runs a request with several operations. It sets the request's sequence if one of them
// is a write.
func (t *Table) runOperations(
	ctx context.Context, operations []Operation, method string, request proto.Message, sequence **wire.Sequence,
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
		*sequence = &wire.Sequence{}
		call.number(*sequence, storedResponses(request))
		defer t.core.sequences.end(call.ticket)
	}
	err := call.run(ctx, method, request, response)
	return call.history, err
}

// storedResponses returns the number of responses that nodes store for a write.
func storedResponses(request proto.Message) int {
	if batch, isBatch := request.(*wire.BatchRequest); isBatch && !batch.GetAtomic() {
		return len(batch.GetOperations())
	}
	return 1
}

// withHistory returns the error of a write in a batch, after earlier attempts at the whole batch.
func withHistory(history attemptHistory, failure *wire.Failure) error {
	last := attemptFailure{origin: rejected, Failure: failure}
	history.record(last)
	return finalError(sequenced, history, last)
}
