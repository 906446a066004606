package main

import (
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strconv"
	"time"
	"unicode/utf8"

	trilith "trilith.dev/client"
	"trilith.dev/client/internal/conformance"
)

var contents = map[trilith.Content]string{
	trilith.Bytes: "bytes", trilith.Text: "text", trilith.JSON: "json", trilith.Hash: "hash",
	trilith.List: "list", trilith.Set: "set", trilith.SortedSet: "sorted_set", trilith.Stream: "stream",
}

// request has the fields of all operations.
type request struct {
	operation
	ID            json.RawMessage
	Table         string
	CancelAfterMs *int64 `json:"cancel_after_ms"`

	By        int64
	Merge     string
	JSONPatch string `json:"json_patch"`

	Operations []operation
	Atomic     bool
	Then, Else []operation

	Arguments []json.RawMessage

	Start, End, Prefix text
	Limit              *uint64
	Reverse            bool
	KeysOnly           bool `json:"keys_only"`
	Filter             string

	Index            string
	Equals, From, To *string

	WithItems bool `json:"with_items"`
	Events    int

	Effect     string
	Earlier    []failure
	Failure    failure
	AtDeadline bool `json:"at_deadline"`
	Status     failure
}

// operation is an operation on a key, alone or in a batch or transaction.
type operation struct {
	Op      string
	Key     text
	Value   text
	TTLMs   *int64 `json:"ttl_ms"`
	Content string
	Stale   bool
	Paths   []string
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

func (o *operation) putOptions() []trilith.PutOption {
	var options []trilith.PutOption
	for _, condition := range o.conditions() {
		options = append(options, condition)
	}
	if o.TTLMs != nil {
		options = append(options, trilith.TTL(time.Duration(*o.TTLMs)*time.Millisecond))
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
	if o.Stale {
		options = append(options, trilith.Stale)
	}
	return options
}

func operationsOf(operations []operation) []trilith.Operation {
	converted := make([]trilith.Operation, len(operations))
	for index, o := range operations {
		switch key := string(o.Key); o.Op {
		case "get":
			converted[index] = trilith.Get(key)
		case "put":
			converted[index] = trilith.Put(key, o.Value, o.putOptions()...)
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
	applied, operations := true, operationsOf(r.Operations)
	var results []trilith.Result
	if r.Atomic {
		var err error
		if applied, results, err = table.BatchAtomic(ctx, operations...); err != nil {
			return nil, err
		}
	} else {
		// The results have the errors.
		results, _ = table.Batch(ctx, operations...)
	}
	return object{"applied": applied, "results": resultsOf(r.Operations, results)}, nil
}

func (r *request) txn() trilith.Txn {
	txn := trilith.Txn{Then: operationsOf(r.Then), Else: operationsOf(r.Else)}
	for _, compare := range parse[[]map[string]json.RawMessage](r.If) {
		key := string(parse[text](compare["key"]))
		switch {
		case compare["absent"] != nil:
			txn.If = append(txn.If, trilith.KeyAbsent(key))
		case compare["exists"] != nil:
			txn.If = append(txn.If, trilith.KeyExists(key))
		case compare["version"] != nil:
			txn.If = append(txn.If, trilith.VersionIs(key, parse[uint64](compare["version"])))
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

func (r *request) patch() trilith.Patch {
	if r.JSONPatch != "" {
		return trilith.JSONPatch(r.JSONPatch)
	}
	return trilith.MergePatch(r.Merge)
}

func (r *request) scanOptions() []trilith.ScanOption {
	options := []trilith.ScanOption{
		trilith.Start(r.Start), trilith.End(r.End), trilith.Prefix(r.Prefix), trilith.Filter(r.Filter),
	}
	if r.Limit != nil {
		options = append(options, trilith.Limit(*r.Limit))
	}
	if r.Reverse {
		options = append(options, trilith.Reverse)
	}
	if r.KeysOnly {
		options = append(options, trilith.KeysOnly)
	}
	return options
}

func (r *request) queryOptions() []trilith.QueryOption {
	var options []trilith.QueryOption
	if r.Equals != nil {
		options = append(options, trilith.Equals(*r.Equals))
	}
	if r.Prefix != nil {
		options = append(options, trilith.Prefix(r.Prefix))
	}
	if r.From != nil {
		options = append(options, trilith.From(*r.From))
	}
	if r.To != nil {
		options = append(options, trilith.To(*r.To))
	}
	if r.Limit != nil {
		options = append(options, trilith.Limit(*r.Limit))
	}
	if r.Reverse {
		options = append(options, trilith.Reverse)
	}
	return options
}

func (r *request) watchOptions() []trilith.WatchOption {
	options := []trilith.WatchOption{trilith.Prefix(r.Prefix)}
	if r.WithItems {
		options = append(options, trilith.WithItems)
	}
	return options
}

func (r *request) decide() string {
	earlier := make([]conformance.Failure, len(r.Earlier))
	for index, failure := range r.Earlier {
		earlier[index] = conformance.Failure(failure)
	}
	last := conformance.Failure(r.Failure)
	return conformance.Decide(r.Effect == "sequenced", earlier, last, r.AtDeadline)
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

// outcome is the answer for a result or an error.
func outcome(result any, err error) object {
	if err == nil {
		return object{"ok": result}
	}
	answer := object{"error": "Internal", "message": err.Error()}
	var failed *trilith.Error
	switch {
	case errors.As(err, &failed):
		answer["error"], answer["code"] = failed.Kind, failed.Code
	case errors.Is(err, context.Canceled):
		answer["error"] = "Cancelled"
	case errors.Is(err, errUnsupported):
		answer["error"] = "Unsupported"
	}
	return answer
}

func resultsOf(operations []operation, results []trilith.Result) []object {
	answers := make([]object, len(results))
	for index, result := range results {
		var value any
		switch operations[index].Op {
		case "get":
			value = itemOf(result.Item)
		case "put":
			value = object{"applied": result.OK, "version": result.Version}
		case "delete":
			value = object{"deleted": result.OK, "version": result.Version}
		default:
			value = result.OK
		}
		answers[index] = outcome(value, result.Err)
	}
	return answers
}

func replyOf(reply any) any {
	elements := []any{}
	switch reply := reply.(type) {
	case []byte:
		return text(reply)
	case string:
		return object{"status": reply}
	case int64:
		return object{"integer": fmt.Sprint(reply)}
	case float64:
		return object{"number": fmt.Sprint(reply)}
	case *trilith.Error:
		return object{"error": reply.Message}
	case []any:
		for _, element := range reply {
			elements = append(elements, replyOf(element))
		}
	case map[string]any:
		for _, key := range slices.Sorted(maps.Keys(reply)) {
			elements = append(elements, []any{text(key), replyOf(reply[key])})
		}
	default:
		return reply
	}
	return elements
}

func itemOf(item *trilith.Item) any {
	if item == nil {
		return nil
	}
	shown := object{"value": text(item.Value), "version": item.Version}
	if item.TTL > 0 {
		shown["ttl_ms"] = item.TTL.Milliseconds()
	}
	return shown
}

func collect(items iter.Seq2[*trilith.Item, error]) (any, error) {
	collected := []object{}
	for item, err := range items {
		if err != nil {
			return nil, err
		}
		shown := object{"key": text(item.Key), "value": text(item.Value), "version": item.Version}
		shown["content"] = contents[item.Content]
		collected = append(collected, shown)
	}
	return collected, nil
}

// describe returns the name of an error and its fields.
func describe(err error) object {
	var failed *trilith.Error
	if !errors.As(err, &failed) {
		panic(err)
	}
	fields := object{"error": failed.Kind, "operation": failed.Operation}
	switch failed.Kind {
	case trilith.ErrUnknownTable:
		fields["table"] = failed.Table
	case trilith.ErrUniqueViolation:
		fields["index"], fields["key"] = failed.Index, text(failed.Key)
	case trilith.ErrOverLimit:
		fields["what"], fields["limit"], fields["actual"] = failed.What, failed.Limit, failed.Actual
	case trilith.ErrCompacted:
		fields["partition"] = failed.Partition
		fields["requested"], fields["oldest"] = failed.Requested, failed.Oldest
	}
	return fields
}
