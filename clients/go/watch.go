package trilith

import (
	"context"
	"iter"
	"time"

	"trilith.dev/client/internal/wire"
)

const (
	watchMethod = "KV/Watch"
	// How often a node reports the position of a watch while there are no events.
	watchProgress = 5 * time.Second
)

// WatchOption is an option of [Table.Watch]: [WithItems], [After], [RestartIfCompacted], [KeysOnly],
// [WithBefore], and the keys: one [Key], a [Prefix], or [Start] and [End]. The default is all keys.
type WatchOption interface{ watch(*Watch) }

type (
	// After continues an earlier watch of the table after its [Watch.Token].
	After []byte

	// Key watches one key.
	Key string

	withItems          bool
	withBefore         bool
	restartIfCompacted bool
)

const (
	// WithItems returns all current items first, as events of the kind [EventItem], and then their
	// changes without a gap. After the last item there is an [EventItemsSent]. If a node fails before
	// that, the watch starts again with an [EventRestart].
	WithItems withItems = true
	// WithBefore also returns the previous items. The table must record them.
	WithBefore withBefore = true
	// RestartIfCompacted starts again with an [EventRestart] and all items if the changes after the
	// position are no longer available. Without it, the error is [ErrCompacted].
	RestartIfCompacted restartIfCompacted = true
)

func (k Key) watch(w *Watch)                { w.interest().Which = &wire.Interest_Key{Key: []byte(k)} }
func (p Prefix) watch(w *Watch)             { w.interest().Which = &wire.Interest_Prefix{Prefix: []byte(p)} }
func (s Start) watch(w *Watch)              { w.keyRange().Start = []byte(s) }
func (e End) watch(w *Watch)                { w.keyRange().End = []byte(e) }
func (k keysOnly) watch(w *Watch)           { w.interest().WithoutValues = bool(k) }
func (b withBefore) watch(w *Watch)         { w.interest().Before = bool(b) }
func (i withItems) watch(w *Watch)          { w.begin.WithItems = bool(i) }
func (a After) watch(w *Watch)              { w.begin.Token = a }
func (r restartIfCompacted) watch(w *Watch) { w.canRestart = bool(r) }

func (w *Watch) interest() *wire.Interest { return w.begin.Interests[0] }

// keyRange returns the range of a watch, which two options set.
func (w *Watch) keyRange() *wire.KeyRange {
	if w.interest().GetRange() == nil {
		w.interest().Which = &wire.Interest_Range{Range: &wire.KeyRange{}}
	}
	return w.interest().GetRange()
}

// EventKind is the kind of an [Event].
type EventKind int

// The kinds of events, with the numbers of the protocol.
const (
	EventPut EventKind = iota + 1
	EventDelete
	// The item expired.
	EventExpire
	// All items in a range of slots were deleted.
	EventClear
	// An item that existed when the watch started: see [WithItems].
	EventItem
)

// The messages of a watch with [WithItems] about itself.
const (
	// The items that existed when the watch started are complete.
	EventItemsSent EventKind = iota + 100
	// The watch has started again with all items. Discard everything that it has returned before.
	EventRestart
)

// Event is a change of an item, or a message about the watch itself.
type Event struct {
	Kind EventKind
	Key  string
	// The new item of an EventPut or EventItem.
	Item *Item
	// The previous item: see [WithBefore].
	Before *Item
	// The revision increases with each change of the key. That of an EventPut is the item's version.
	Revision uint64
	// The slots of an EventClear, both included.
	FirstSlot, LastSlot uint16
}

// Watch is a running watch. If its node fails, it continues on another one: no event is lost or
// repeated. Use it from one goroutine at a time.
type Watch struct {
	core *core
	ctx  context.Context
	// The request to continue the watch. After the first response it has a token, unless the initial
	// items are incomplete.
	begin *wire.BeginWatch
	open  *stream
	// Whether the watch restarts if it is compacted, and whether some of the initial items have arrived.
	canRestart, hasItems bool
	// The events that [Watch.Events] has not returned yet, and the token after them.
	events []*Event
	token  []byte
}

// Watch returns the changes of a table as they happen, until the context ends or the watch is closed.
// All changes after this call are included.
func (t *Table) Watch(ctx context.Context, options ...WatchOption) (*Watch, error) {
	if err := checkOptions(options, false); err != nil {
		return nil, err
	}
	begin := &wire.BeginWatch{
		Table:      t.name,
		Interests:  []*wire.Interest{{}},
		ProgressMs: uint64(watchProgress.Milliseconds()),
	}
	watch := &Watch{core: t.core, ctx: ctx, begin: begin}
	for _, option := range options {
		option.watch(watch)
	}
	begin.WithItems = begin.WithItems && len(begin.Token) == 0
	// The first response has the position from which another node can continue.
	if err := watch.next(); err != nil {
		watch.Close()
		return nil, err
	}
	return watch, nil
}

// Events returns the next events, and waits for them. The changes of a key are in order. After an
// error, another call continues the watch if that is possible.
func (w *Watch) Events() iter.Seq2[*Event, error] {
	return func(yield func(*Event, error) bool) {
		for {
			for len(w.events) > 0 {
				event := w.events[0]
				w.events = w.events[1:]
				if !yield(event, nil) {
					return
				}
			}
			if err := w.next(); err != nil {
				yield(nil, err)
				return
			}
		}
	}
}

// Token returns the position of the watch, for [After]. A watch that continues there can repeat
// events, but misses none. It is empty while the initial items are incomplete.
func (w *Watch) Token() []byte {
	if len(w.events) == 0 {
		w.token = w.begin.Token
	}
	return w.token
}

// Close ends the watch.
func (w *Watch) Close() {
	if w.open != nil {
		w.open.close()
		w.open = nil
	}
}

// next waits for the next response. The deadline applies to each outage.
func (w *Watch) next() error {
	w.token = w.begin.Token
	var call *call
	for {
		if call == nil && w.open == nil {
			call = w.core.newStreamCall()
		}
		var failure *attemptFailure
		if w.open == nil {
			call.choose(w.ctx)
			request := &wire.WatchRequest{Request: &wire.WatchRequest_Begin{Begin: w.begin}}
			w.open, failure = w.core.open(w.ctx, call.address, watchMethod, request, call.attemptTimeout)
		}
		if failure == nil {
			var response *wire.WatchResponse
			if response, failure = w.receive(call); failure == nil {
				w.take(response)
				return nil
			}
			if call == nil {
				call = w.core.newStreamCall()
			}
			call.address = w.open.connection.address
			w.Close()
		}
		if w.restartAfter(*failure) {
			continue
		}
		if err := call.afterFailure(w.ctx, *failure); err != nil {
			return err
		}
	}
}

// receive waits for the next response. The first one after an outage must arrive before its deadline.
func (w *Watch) receive(outage *call) (*wire.WatchResponse, *attemptFailure) {
	response, timeout := &wire.WatchResponse{}, 2*watchProgress+w.core.options.attemptTimeout
	if outage != nil {
		timeout = min(timeout, time.Until(outage.deadline))
	}
	failure, isEnd := w.open.receive(response, timeout)
	if isEnd {
		failure = withoutResponse(noResponse, w.open.connection, "the node closed the watch")
	}
	if failure == nil {
		w.core.connections.trust(w.open.connection.address)
	}
	return response, failure
}

// take adds the events of a response, and updates the position.
func (w *Watch) take(response *wire.WatchResponse) {
	for _, event := range response.GetEvents() {
		w.events = append(w.events, &Event{
			Kind:      EventKind(event.GetKind()),
			Key:       string(event.GetKey()),
			Item:      itemOf(event.GetItem()),
			Before:    itemOf(event.GetBefore()),
			Revision:  event.GetRevision(),
			FirstSlot: uint16(event.GetFirstSlot()),
			LastSlot:  uint16(event.GetLastSlot()),
		})
	}
	w.hasItems = w.hasItems || w.begin.WithItems && len(response.GetEvents()) > 0
	if response.GetItemsSent() {
		w.begin.WithItems, w.hasItems = false, false
		w.events = append(w.events, &Event{Kind: EventItemsSent})
	}
	if len(response.GetToken()) > 0 {
		w.begin.Token = response.GetToken()
	}
}

// restartAfter starts the watch again with all items if its position is lost: if only a part of the
// initial items has arrived, or if the changes after the position are no longer available. It reports
// whether the next attempt can follow immediately.
func (w *Watch) restartAfter(failure attemptFailure) bool {
	isCompacted := failure.reason() == ReasonCompacted && w.canRestart
	if isCompacted || w.hasItems {
		w.begin.Token, w.begin.WithItems, w.hasItems = nil, true, false
		w.events = []*Event{{Kind: EventRestart}}
	}
	return isCompacted
}
