package trilith

import (
	"context"

	"trilith.dev/client/internal/wire"
)

// Txn is a transaction: it compares keys, then runs one of two lists of operations, atomically. All
// keys must be in one slot, unless the table allows any keys: see [Slot].
//
// If an operation fails or its own condition does not hold, nothing is applied, and the [Error] names
// the operation.
type Txn struct {
	If []Compare
	// Run if all compares hold.
	Then []Operation
	// Run otherwise.
	Else []Operation
}

// TxnResult is the result of a transaction.
type TxnResult struct {
	// All compares held, so Then was run.
	Succeeded bool
	// The results of the list that was run.
	Results []Result
}

// Compare is a condition on a key.
type Compare struct {
	key  string
	wire *wire.Compare
}

// KeyAbsent holds if the key does not exist.
func KeyAbsent(key string) Compare {
	return Compare{key, &wire.Compare{Key: []byte(key), That: &wire.Compare_Exists{Exists: false}}}
}

// KeyExists holds if the key exists.
func KeyExists(key string) Compare {
	return Compare{key, &wire.Compare{Key: []byte(key), That: &wire.Compare_Exists{Exists: true}}}
}

// VersionIs holds if the key has this version.
func VersionIs(key string, version uint64) Compare {
	that := &wire.Compare_VersionEquals{VersionEquals: version}
	return Compare{key, &wire.Compare{Key: []byte(key), That: that}}
}

// VersionBelow holds if the version of the key is lower than this one. An absent key has the version 0.
func VersionBelow(key string, version uint64) Compare {
	that := &wire.Compare_VersionBelow{VersionBelow: version}
	return Compare{key, &wire.Compare{Key: []byte(key), That: that}}
}

// Matches holds if the value is JSON that matches a filter, such as "$ >= 10" or "$.balance >= 10". A
// missing key matches no filter.
func Matches(key, filter string) Compare {
	return Compare{key, &wire.Compare{Key: []byte(key), That: &wire.Compare_Matches{Matches: filter}}}
}

// ValueIs holds if the key has this value.
func ValueIs(key string, value []byte) Compare {
	return Compare{key, &wire.Compare{Key: []byte(key), That: &wire.Compare_ValueEquals{ValueEquals: value}}}
}

// Txn runs a transaction.
func (t *Table) Txn(ctx context.Context, txn Txn) (TxnResult, error) {
	request := &wire.TxnRequest{
		Table: t.name, Then: toWire(txn.Then), Otherwise: toWire(txn.Else), MaxReadBytes: maxReadBytes,
	}
	var operations []Operation
	for _, compare := range txn.If {
		request.Compares = append(request.Compares, compare.wire)
		operations = append(operations, Operation{key: compare.key})
	}
	operations = append(append(operations, txn.Then...), txn.Else...)
	response := &wire.TxnResponse{}
	if _, err := t.runOperations(ctx, operations, "KV/Txn", request, &request.Sequence, response); err != nil {
		return TxnResult{}, err
	}
	run := txn.Then
	if !response.GetSucceeded() {
		run = txn.Else
	}
	return TxnResult{response.GetSucceeded(), resultsOf(run, response.GetResults())}, nil
}
