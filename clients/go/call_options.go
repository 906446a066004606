package trilith

import (
	"errors"
	"fmt"
	"time"

	"trilith.dev/client/internal/wire"
)

var errSeveralConditions = errors.New("a write has at most one condition")

// GetOption is an option of [Table.Get]: [Stale], [Paths] or [Touch].
type GetOption interface{ get(*wire.GetRequest) }

// PutOption is an option of [Table.Put]: a [TTL], a [Content] or a [Condition].
type PutOption interface{ put(*wire.PutRequest) error }

// AddOption is an option of [Table.Add]: a [TTL] or a [Condition].
type AddOption interface {
	PutOption
	add()
}

// ScanOption is an option of [Table.Scan]: [Start], [End], [Prefix], [Filter], [Paths], or one of
// those for pages: [Limit], [Reverse], [KeysOnly], [Stale], [Snapshot] and [Cursor].
type ScanOption interface{ scan(*wire.ScanRequest) }

// QueryOption is an option of [Table.Query]: those for pages as in a [ScanOption], and at most one
// condition: [Equals], [In], [Prefix], [Missing], or [From] and [To].
type QueryOption interface{ query(*wire.QueryRequest) }

// PatchDocument is a change to parts of a JSON value: a [MergePatch] or a [JSONPatch].
type PatchDocument interface{ change(*wire.ModifyRequest) }

type (
	// TTL is the time to live of an item, at least a millisecond. Without it the table's default applies.
	TTL time.Duration
	// Touch extends a shorter time to live of the item that is read to this time.
	Touch time.Duration
	// Snapshot reads all pages from one snapshot of each partition. It is held for this time, at most
	// five minutes.
	Snapshot time.Duration
	// Cursor continues after a [Page]. The other options must be the same, except the limit.
	Cursor []byte
	// Paths are the JSON paths to read instead of the whole value, such as Paths{"$.name"}.
	Paths []string
	// Prefix selects keys with this prefix. In a query it selects indexed strings.
	Prefix string
	// Start is the first key of a scan or watch.
	Start string
	// End is the end of a scan or watch. The key itself is excluded.
	End string
	// Limit is the maximum number of items.
	Limit uint64
	// Filter selects items whose JSON value matches, such as `$.age >= 18`.
	Filter string
	// Equals selects items with this indexed value. Values are text, as in JSON without quotes.
	Equals string
	// In selects items with one of these indexed values.
	In []string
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
	missing  bool
)

const (
	// Reverse returns the items of a scan or query in descending order.
	Reverse reverse = true
	// KeysOnly returns items without their values.
	KeysOnly keysOnly = true
	// Stale reads from any replica. The result may be out of date.
	Stale stale = true
	// Missing selects items without an indexed value.
	Missing missing = true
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
// says so. In a transaction or an atomic batch it is [ErrConditionNotMet]. A write has at most one
// condition.
type Condition struct{ is *wire.Condition }

// IfAbsent writes only if the key does not exist.
func IfAbsent() Condition {
	return Condition{&wire.Condition{Is: &wire.Condition_Exists{Exists: false}}}
}

// IfExists writes only if the key exists.
func IfExists() Condition {
	return Condition{&wire.Condition{Is: &wire.Condition_Exists{Exists: true}}}
}

// IfVersion writes only if the key has this version. 0: only if it does not exist.
func IfVersion(version uint64) Condition {
	return Condition{&wire.Condition{Is: &wire.Condition_Version{Version: version}}}
}

func (s stale) get(r *wire.GetRequest) { r.Stale = bool(s) }
func (p Paths) get(r *wire.GetRequest) { r.Paths = p }
func (t Touch) get(r *wire.GetRequest) { r.TouchMs = milliseconds(time.Duration(t)) }

func (TTL) add()       {}
func (Condition) add() {}

func (t TTL) check() error      { return checkTime("TTL", time.Duration(t)) }
func (t Touch) check() error    { return checkTime("Touch", time.Duration(t)) }
func (s Snapshot) check() error { return checkTime("Snapshot", time.Duration(s)) }

func (t TTL) put(r *wire.PutRequest) error {
	r.TtlMs = milliseconds(time.Duration(t))
	return t.check()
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
func (p Paths) scan(r *wire.ScanRequest)    { r.Paths = p }
func (c Cursor) scan(r *wire.ScanRequest)   { r.Cursor = c }
func (s Snapshot) scan(r *wire.ScanRequest) { r.SnapshotMs = milliseconds(time.Duration(s)) }

func (i In) query(r *wire.QueryRequest) {
	r.Which = &wire.QueryRequest_AnyOf{AnyOf: &wire.IndexValues{Values: i}}
}

func (missing) query(r *wire.QueryRequest) {
	r.Which = &wire.QueryRequest_Missing_{Missing: &wire.QueryRequest_Missing{}}
}

func (e Equals) query(r *wire.QueryRequest) { r.Which = &wire.QueryRequest_Equals{Equals: string(e)} }
func (p Prefix) query(r *wire.QueryRequest) { r.Which = &wire.QueryRequest_Prefix{Prefix: string(p)} }
func (f From) query(r *wire.QueryRequest)   { rangeOf(r).Start = (*string)(&f) }
func (t To) query(r *wire.QueryRequest)     { rangeOf(r).End = (*string)(&t) }
func (l Limit) query(r *wire.QueryRequest)  { r.Limit = uint64(l) }

func (v reverse) query(r *wire.QueryRequest)  { r.Reverse = bool(v) }
func (k keysOnly) query(r *wire.QueryRequest) { r.KeysOnly = bool(k) }
func (s stale) query(r *wire.QueryRequest)    { r.Stale = bool(s) }
func (c Cursor) query(r *wire.QueryRequest)   { r.Cursor = c }
func (s Snapshot) query(r *wire.QueryRequest) { r.SnapshotMs = milliseconds(time.Duration(s)) }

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

// checkOptions returns the error of an invalid option. Unless they can be combined, as in a scan, only
// one option may select the items.
func checkOptions[Option any](options []Option, canCombine bool) error {
	selections, ranges := 0, 0
	for _, option := range options {
		switch option := any(option).(type) {
		case interface{ check() error }:
			if err := option.check(); err != nil {
				return invalidOption(err)
			}
		case Equals, In, Prefix, missing, Key:
			selections++
		case From, To, Start, End:
			ranges = 1
		}
	}
	if selections+ranges > 1 && !canCombine {
		return invalidOption(errors.New("a query or watch selects its items with one option, or one range"))
	}
	return nil
}

func checkTime(option string, duration time.Duration) error {
	// TTL(60) compiles, and means 60 nanoseconds.
	if duration < time.Millisecond {
		return fmt.Errorf("a %s must be at least one millisecond, as in %[1]s(time.Minute)", option)
	}
	return nil
}

func milliseconds(duration time.Duration) uint64 { return uint64(duration.Milliseconds()) }

func getRequest(key string, options []GetOption) (*wire.GetRequest, error) {
	request := &wire.GetRequest{Key: []byte(key)}
	for _, option := range options {
		option.get(request)
	}
	return request, checkOptions(options, true)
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
