package trilith

import (
	"errors"
	"time"

	"trilith.dev/client/internal/wire"
)

var errSeveralConditions = errors.New("a write has at most one condition")

// GetOption is an option of [Table.Get]: [Stale] or [Paths].
type GetOption interface{ get(*wire.GetRequest) }

// PutOption is an option of [Table.Put]: a [TTL], a [Content] or a [Condition].
type PutOption interface{ put(*wire.PutRequest) error }

// ScanOption is an option of [Table.Scan]: [Start], [End], [Prefix], [Limit], [Filter], [Reverse],
// [KeysOnly] or [Stale].
type ScanOption interface{ scan(*wire.ScanRequest) }

// QueryOption is an option of [Table.Query]: [Equals], [Prefix], [From], [To], [Limit], [Reverse],
// [KeysOnly] or [Stale].
type QueryOption interface{ query(*wire.QueryRequest) }

// Patch is a change to parts of a JSON value: a [MergePatch] or a [JSONPatch].
type Patch interface{ change(*wire.ModifyRequest) }

type (
	// TTL is the time to live of an item, at least a millisecond. Without it the table's default applies.
	TTL time.Duration
	// Paths are the JSON paths to read instead of the whole value, such as Paths{"$.name"}.
	Paths []string
	// Prefix selects keys with this prefix. In a query it selects indexed strings.
	Prefix string
	// Start is the first key of a scan.
	Start string
	// End is the end of a scan. The key itself is excluded.
	End string
	// Limit is the maximum number of items.
	Limit uint64
	// Filter selects items whose JSON value matches, such as `$.age >= 18`.
	Filter string
	// Equals selects items with this indexed value. Values are text, as in JSON without quotes.
	Equals string
	// From is the first indexed value of a query.
	From string
	// To is the end of a query. The indexed value itself is excluded.
	To string
	// MergePatch is a JSON Merge Patch (RFC 7396). A missing key counts as an empty object.
	MergePatch string
	// JSONPatch is a JSON Patch (RFC 6902). The key must exist.
	JSONPatch string
)

type (
	reverse  bool
	keysOnly bool
	stale    bool
)

const (
	// Reverse returns the items of a scan or query in descending order.
	Reverse reverse = true
	// KeysOnly returns items without their values.
	KeysOnly keysOnly = true
	// Stale reads from any replica. The result may be out of date.
	Stale stale = true
)

// Content is the content type of a value.
type Content int32

// The content types. Those after JSON are collections: their value is empty, and only
// [Table.Command] reads and changes their elements.
const (
	Bytes Content = iota
	Text
	JSON
	Hash
	List
	Set
	SortedSet
	Stream
)

// Condition is the condition of a write. If it does not hold, nothing is written, and the result
// says so. A write has at most one condition.
type Condition struct{ is *wire.Condition }

// IfAbsent writes only if the key does not exist.
func IfAbsent() Condition {
	return Condition{&wire.Condition{Is: &wire.Condition_Absent{Absent: true}}}
}

// IfExists writes only if the key exists.
func IfExists() Condition {
	return Condition{&wire.Condition{Is: &wire.Condition_Exists{Exists: true}}}
}

// IfVersion writes only if the key has this version.
func IfVersion(version uint64) Condition {
	return Condition{&wire.Condition{Is: &wire.Condition_Version{Version: version}}}
}

func (s stale) get(r *wire.GetRequest) { r.Stale = bool(s) }
func (p Paths) get(r *wire.GetRequest) { r.Paths = p }

func (t TTL) put(r *wire.PutRequest) error {
	// TTL(60) compiles, and means 60 nanoseconds.
	if time.Duration(t) < time.Millisecond {
		return errors.New("a TTL must be at least one millisecond, as in TTL(time.Minute)")
	}
	r.TtlMs = uint64(time.Duration(t).Milliseconds())
	return nil
}

func (c Content) put(r *wire.PutRequest) error {
	if c < Bytes || c > JSON {
		return errors.New("the content type must be Bytes, Text or JSON")
	}
	r.Content = wire.ContentKind(c)
	return nil
}

func (c Condition) put(r *wire.PutRequest) error {
	if r.Condition != nil {
		return errSeveralConditions
	}
	r.Condition = c.is
	return nil
}

func (s Start) scan(r *wire.ScanRequest)    { r.Start = []byte(s) }
func (e End) scan(r *wire.ScanRequest)      { r.End = []byte(e) }
func (p Prefix) scan(r *wire.ScanRequest)   { r.Prefix = []byte(p) }
func (l Limit) scan(r *wire.ScanRequest)    { r.Limit = uint64(l) }
func (f Filter) scan(r *wire.ScanRequest)   { r.Filter = string(f) }
func (v reverse) scan(r *wire.ScanRequest)  { r.Reverse = bool(v) }
func (k keysOnly) scan(r *wire.ScanRequest) { r.KeysOnly = bool(k) }
func (s stale) scan(r *wire.ScanRequest)    { r.Stale = bool(s) }

func (e Equals) query(r *wire.QueryRequest) { r.Which = &wire.QueryRequest_Equals{Equals: string(e)} }
func (p Prefix) query(r *wire.QueryRequest) { r.Which = &wire.QueryRequest_Prefix{Prefix: string(p)} }
func (f From) query(r *wire.QueryRequest)   { rangeOf(r).From = (*string)(&f) }
func (t To) query(r *wire.QueryRequest)     { rangeOf(r).To = (*string)(&t) }
func (l Limit) query(r *wire.QueryRequest)  { r.Limit = uint64(l) }

func (v reverse) query(r *wire.QueryRequest)  { r.Reverse = bool(v) }
func (k keysOnly) query(r *wire.QueryRequest) { r.KeysOnly = bool(k) }
func (s stale) query(r *wire.QueryRequest)    { r.Stale = bool(s) }

func (p MergePatch) change(r *wire.ModifyRequest) {
	r.Change = &wire.ModifyRequest_MergePatch{MergePatch: []byte(p)}
}

func (p JSONPatch) change(r *wire.ModifyRequest) {
	r.Change = &wire.ModifyRequest_JsonPatch{JsonPatch: []byte(p)}
}

// rangeOf returns the range of a query, which two options set.
func rangeOf(r *wire.QueryRequest) *wire.IndexRange {
	which, isRange := r.Which.(*wire.QueryRequest_Range)
	if !isRange {
		which = &wire.QueryRequest_Range{Range: &wire.IndexRange{}}
		r.Which = which
	}
	return which.Range
}

// conditionOf returns the condition of a write, or nil.
func conditionOf(conditions []Condition) (*wire.Condition, error) {
	switch len(conditions) {
	case 0:
		return nil, nil
	case 1:
		return conditions[0].is, nil
	default:
		return nil, invalidOption(errSeveralConditions)
	}
}

func getRequest(table, key string, options []GetOption) *wire.GetRequest {
	request := &wire.GetRequest{Table: table, Key: []byte(key)}
	for _, option := range options {
		option.get(request)
	}
	return request
}

func putRequest(table, key string, value []byte, options []PutOption) (*wire.PutRequest, error) {
	request := &wire.PutRequest{Table: table, Key: []byte(key), Value: value}
	for _, option := range options {
		if err := option.put(request); err != nil {
			return nil, invalidOption(err)
		}
	}
	return request, nil
}

func deleteRequest(table, key string, conditions []Condition) (*wire.DeleteRequest, error) {
	condition, err := conditionOf(conditions)
	return &wire.DeleteRequest{Table: table, Key: []byte(key), Condition: condition}, err
}
