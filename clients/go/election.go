package trilith

import (
	"context"
	"iter"
	"time"
)

// Election is an election among processes. The leader is the holder of a [Lock], and resigns by
// releasing it.
type Election struct {
	table *Table
	key   string
}

// Leader is the winner of an election.
type Leader struct {
	// The value of its campaign, such as its address.
	Value []byte
	// The fencing token. Each later leader has a higher one.
	Token uint64
}

// Election returns the election whose leader holds the lock with this key.
func (t *Table) Election(name string) *Election { return &Election{table: t, key: name} }

// Campaign waits until this process is the leader, as [Table.Lock] does. The others see the value.
func (e *Election) Campaign(ctx context.Context, value []byte, options ...LockOption) (*Lock, error) {
	return e.TryCampaign(ctx, value, withoutLimit, options...)
}

// TryCampaign returns nil if there still is another leader after the time to wait: see [Table.TryLock].
func (e *Election) TryCampaign(
	ctx context.Context, value []byte, wait time.Duration, options ...LockOption,
) (*Lock, error) {
	return e.table.TryLock(ctx, e.key, wait, append([]LockOption{Value(value)}, options...)...)
}

// Leader returns the current leader, or nil.
func (e *Election) Leader(ctx context.Context) (*Leader, error) {
	item, err := e.table.Get(ctx, e.key)
	return leaderOf(item), err
}

// Observe returns the current leader or nil, and then each change. It ends after an error.
func (e *Election) Observe(ctx context.Context) iter.Seq2[*Leader, error] {
	return func(yield func(*Leader, error) bool) {
		watch, err := e.table.Watch(ctx, Key(e.key), WithItems, RestartIfCompacted)
		if err != nil {
			yield(nil, err)
			return
		}
		defer watch.Close()
		var current, reported *Leader
		isComplete, hasReported, slot := false, false, Slot(e.key)
		for event, err := range watch.Events() {
			if err != nil {
				yield(nil, err)
				return
			}
			switch event.Kind {
			case EventItemsSent:
				isComplete = true
			case EventRestart:
				current, isComplete = nil, false
			case EventClear:
				if event.FirstSlot <= slot && slot <= event.LastSlot {
					current = nil
				}
			default:
				current = leaderOf(event.Item)
			}
			if isComplete && (!hasReported || current.token() != reported.token()) {
				if reported, hasReported = current, true; !yield(current, nil) {
					return
				}
			}
		}
	}
}

// token returns 0 if there is no leader.
func (l *Leader) token() uint64 {
	if l == nil {
		return 0
	}
	return l.Token
}

func leaderOf(item *Item) *Leader {
	if item == nil {
		return nil
	}
	return &Leader{Value: item.Value, Token: item.Version}
}
