package main

import (
	"bytes"
	"context"
	"encoding/hex"
	"encoding/json"
	"strconv"
	"time"
	"unicode/utf8"

	trilith "trilith.dev/client"
	"trilith.dev/client/internal/conformance"
)

var indexTypes = map[string]trilith.IndexType{
	"number": trilith.IndexNumber, "bool": trilith.IndexBool, "timestamp": trilith.IndexTimestamp,
}

// request has the fields of all operations.
type request struct {
	operation
	ID            json.RawMessage
	Table         string
	CancelAfterMs *int64 `json:"cancel_after_ms"`
	DeadlineMs    *int64 `json:"deadline_ms"`

	Operations []operation
	Atomic     bool
	Then, Else []operation

	Arguments []json.RawMessage

	Start, End, Prefix text
	Limit              *uint64
	Reverse            bool
	KeysOnly           bool `json:"keys_only"`
	Filter             string
	SnapshotMs         *int64 `json:"snapshot_ms"`
	Cursor             text
	Page               bool

	Index            string
	Equals, From, To *string
	In               []string
	Missing          bool

	WithItems          bool `json:"with_items"`
	Events             int
	Token              text
	Before             bool
	RestartIfCompacted bool `json:"restart_if_compacted"`

	Handle string
	WaitMs *int64 `json:"wait_ms"`

	Partitions   uint32
	DefaultTTLMs *int64 `json:"default_ttl_ms"`
	JSONOnly     bool   `json:"json_only"`
	IfAbsent     bool   `json:"if_absent"`
	Path, Type   string
	Unique       bool

	Effect     string
	Earlier    []failure
	Failure    failure
	AtDeadline bool `json:"at_deadline"`
	Status     failure
}

// operation is an operation on a key, alone or in a batch or transaction.
type operation struct {
	Op        string
	Key       text
	Value     text
	TTLMs     *int64 `json:"ttl_ms"`
	Content   string
	Stale     bool
	Paths     []string
	TouchMs   *int64 `json:"touch_ms"`
	By        int64
	Merge     string
	JSONPatch string `json:"json_patch"`
	// The value of a put, or whether a get decodes its value.
	JSON json.RawMessage
	// A condition, or the list of compares of a transaction.
	If json.RawMessage
}

func (o *operation) conditions() []trilith.Condition {
	if o.If == nil {
		return nil
	}
	condition := parse[struct {
		Absent, Exists bool
		Version        uint64
	}](o.If)
	switch {
	case condition.Absent:
		return []trilith.Condition{trilith.IfAbsent()}
	case condition.Exists:
		return []trilith.Condition{trilith.IfExists()}
	default:
		return []trilith.Condition{trilith.IfVersion(condition.Version)}
	}
}

func (o *operation) jsonValue() any {
	decoder := json.NewDecoder(bytes.NewReader(o.JSON))
	decoder.UseNumber()
	var value any
	if err := decoder.Decode(&value); err != nil {
		panic(err)
	}
	return value
}

func (o *operation) addOptions() []trilith.AddOption {
	var options []trilith.AddOption
	for _, condition := range o.conditions() {
		options = append(options, condition)
	}
	return with(options, o.TTLMs != nil, trilith.TTL(duration(o.TTLMs)))
}

func (o *operation) putOptions() []trilith.PutOption {
	var options []trilith.PutOption
	for _, option := range o.addOptions() {
		options = append(options, option)
	}
	switch o.Content {
	case "json":
		options = append(options, trilith.JSON)
	case "text":
		options = append(options, trilith.Text)
	}
	return options
}

func (o *operation) getOptions() []trilith.GetOption {
	options := []trilith.GetOption{trilith.Paths(o.Paths)}
	options = with(options, o.TouchMs != nil, trilith.Touch(duration(o.TouchMs)))
	return with(options, o.Stale, trilith.Stale)
}

func operationsOf(operations []operation) []trilith.Operation {
	converted := make([]trilith.Operation, len(operations))
	for index, o := range operations {
		switch key := string(o.Key); o.Op {
		case "get":
			converted[index] = trilith.Get(key, o.getOptions()...)
		case "put":
			if o.JSON != nil {
				converted[index] = trilith.PutJSON(key, o.jsonValue(), o.putOptions()...)
			} else {
				converted[index] = trilith.Put(key, o.Value, o.putOptions()...)
			}
		case "add":
			converted[index] = trilith.Add(key, o.By, o.addOptions()...)
		case "patch":
			converted[index] = trilith.Patch(key, o.patch(), o.conditions()...)
		case "delete":
			converted[index] = trilith.Delete(key, o.conditions()...)
		case "exists":
			converted[index] = trilith.Exists(key)
		default:
			panic("not possible in a batch: " + o.Op)
		}
	}
	return converted
}

func (r *request) batch(ctx context.Context, table *trilith.Table) (any, error) {
	operations := operationsOf(r.Operations)
	var results []trilith.Result
	if r.Atomic {
		var err error
		if results, err = table.BatchAtomic(ctx, operations...); err != nil {
			return nil, err
		}
	} else {
		// The results have the errors.
		results, _ = table.Batch(ctx, operations...)
	}
	return object{"results": resultsOf(r.Operations, results)}, nil
}

func (r *request) txn() trilith.Txn {
	txn := trilith.Txn{Then: operationsOf(r.Then), Else: operationsOf(r.Else)}
	for _, compare := range parse[[]map[string]json.RawMessage](r.If) {
		if handle := compare["guard"]; handle != nil {
			txn.If = append(txn.If, lockOf(parse[string](handle)).Guard())
			continue
		}
		key := string(parse[text](compare["key"]))
		switch {
		case compare["absent"] != nil:
			txn.If = append(txn.If, trilith.KeyAbsent(key))
		case compare["exists"] != nil:
			txn.If = append(txn.If, trilith.KeyExists(key))
		case compare["version"] != nil:
			txn.If = append(txn.If, trilith.VersionIs(key, parse[uint64](compare["version"])))
		case compare["version_below"] != nil:
			txn.If = append(txn.If, trilith.VersionBelow(key, parse[uint64](compare["version_below"])))
		case compare["matches"] != nil:
			txn.If = append(txn.If, trilith.Matches(key, parse[string](compare["matches"])))
		default:
			txn.If = append(txn.If, trilith.ValueIs(key, parse[text](compare["value"])))
		}
	}
	return txn
}

func (r *request) command(ctx context.Context, table *trilith.Table) (any, error) {
	var arguments []any
	for _, encoded := range r.Arguments[1:] {
		if integer, err := strconv.ParseInt(string(encoded), 10, 64); err == nil {
			arguments = append(arguments, integer)
		} else if number, err := strconv.ParseFloat(string(encoded), 64); err == nil {
			arguments = append(arguments, number)
		} else {
			arguments = append(arguments, []byte(parse[text](encoded)))
		}
	}
	reply, err := table.Command(ctx, parse[string](r.Arguments[0]), arguments...)
	return replyOf(reply), err
}

func (o *operation) patch() trilith.PatchDocument {
	if o.JSONPatch != "" {
		return trilith.JSONPatch(o.JSONPatch)
	}
	return trilith.MergePatch(o.Merge)
}

// lock runs the calls that acquire a lock.
func (r *request) lock(ctx context.Context, table *trilith.Table) (any, error) {
	key, wait := string(r.Key), duration(r.WaitMs)
	options := with([]trilith.LockOption{}, r.TTLMs != nil, trilith.TTL(duration(r.TTLMs)))
	var lock *trilith.Lock
	var err error
	switch {
	case r.Op == "campaign" && r.WaitMs == nil:
		lock, err = table.Election(key).Campaign(ctx, r.Value, options...)
	case r.Op == "campaign":
		lock, err = table.Election(key).TryCampaign(ctx, r.Value, wait, options...)
	case r.WaitMs == nil:
		lock, err = table.Lock(ctx, key, with(options, r.Value != nil, trilith.Value(r.Value))...)
	default:
		lock, err = table.TryLock(ctx, key, wait, with(options, r.Value != nil, trilith.Value(r.Value))...)
	}
	if lock == nil {
		return nil, err
	}
	if r.Op == "lock_scope" {
		return lock.Token(), lock.Close()
	}
	locks.Store(r.Handle, lock)
	return lock.Token(), nil
}

func lockOf(handle string) *trilith.Lock {
	lock, _ := locks.Load(handle)
	return lock.(*trilith.Lock)
}

// withPageOptions adds the options that scans and queries have in common.
func withPageOptions[Option any](options []Option, r *request) []Option {
	options = with(options, r.Limit != nil, trilith.Limit(valueOf(r.Limit)))
	options = with(options, r.Reverse, trilith.Reverse)
	options = with(options, r.KeysOnly, trilith.KeysOnly)
	options = with(options, r.Stale, trilith.Stale)
	options = with(options, r.SnapshotMs != nil, trilith.Snapshot(duration(r.SnapshotMs)))
	return with(options, r.Cursor != nil, trilith.Cursor(r.Cursor))
}

func (r *request) scanOptions() []trilith.ScanOption {
	return withPageOptions([]trilith.ScanOption{
		trilith.Start(r.Start), trilith.End(r.End), trilith.Prefix(r.Prefix), trilith.Filter(r.Filter),
		trilith.Paths(r.Paths),
	}, r)
}

func (r *request) queryOptions() []trilith.QueryOption {
	options := withPageOptions([]trilith.QueryOption{}, r)
	options = with(options, r.Equals != nil, trilith.Equals(valueOf(r.Equals)))
	options = with(options, r.In != nil, trilith.In(r.In))
	options = with(options, r.Prefix != nil, trilith.Prefix(r.Prefix))
	options = with(options, r.From != nil, trilith.From(valueOf(r.From)))
	options = with(options, r.To != nil, trilith.To(valueOf(r.To)))
	return with(options, r.Missing, trilith.Missing)
}

func (r *request) watchOptions() []trilith.WatchOption {
	options := []trilith.WatchOption{trilith.After(r.Token)}
	options = with(options, r.Key != nil, trilith.Key(r.Key))
	options = with(options, r.Prefix != nil, trilith.Prefix(r.Prefix))
	options = with(options, r.Start != nil, trilith.Start(r.Start))
	options = with(options, r.End != nil, trilith.End(r.End))
	options = with(options, r.WithItems, trilith.WithItems)
	options = with(options, r.KeysOnly, trilith.KeysOnly)
	options = with(options, r.Before, trilith.WithBefore)
	return with(options, r.RestartIfCompacted, trilith.RestartIfCompacted)
}

// with adds an option if the request has it.
func with[Option any](options []Option, isGiven bool, option any) []Option {
	if isGiven {
		return append(options, option.(Option))
	}
	return options
}

func valueOf[T any](field *T) (value T) {
	if field != nil {
		value = *field
	}
	return value
}

func duration(ms *int64) time.Duration { return time.Duration(valueOf(ms)) * time.Millisecond }

func (r *request) decide() string {
	earlier := make([]conformance.Failure, len(r.Earlier))
	for index, failure := range r.Earlier {
		earlier[index] = conformance.Failure(failure)
	}
	last := conformance.Failure(r.Failure)
	return conformance.Decide(r.Effect, earlier, last, r.AtDeadline)
}

// failure is "not_sent", "no_response" or a status.
type failure conformance.Failure

func (f *failure) UnmarshalJSON(encoded []byte) error {
	switch string(encoded) {
	case `"not_sent"`:
		f.NotSent = true
		return nil
	case `"no_response"`:
		f.NoResponse = true
		return nil
	}
	return json.Unmarshal(encoded, (*conformance.Failure)(f))
}

// text is a JSON string if it is valid UTF-8, and an object with its hexadecimal digits otherwise.
type text []byte

func (t *text) UnmarshalJSON(encoded []byte) error {
	if encoded[0] != '{' {
		*t = text(parse[string](encoded))
		return nil
	}
	digits, err := hex.DecodeString(parse[struct{ Hex string }](encoded).Hex)
	*t = digits
	return err
}

func (t text) MarshalJSON() ([]byte, error) {
	if utf8.Valid(t) {
		return json.Marshal(string(t))
	}
	return json.Marshal(object{"hex": hex.EncodeToString(t)})
}

func parse[T any](encoded json.RawMessage) T {
	var value T
	if err := json.Unmarshal(encoded, &value); err != nil {
		panic(err)
	}
	return value
}
