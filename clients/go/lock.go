package trilith

import (
	"context"
	"errors"
	"math"
	"math/rand/v2"
	"sync"
	"time"

	"trilith.dev/client/internal/wire"
)

const (
	defaultLockTTL = 10 * time.Second
	minLockTTL     = time.Second
	// It is valid in a table that allows only JSON.
	defaultLockValue = "{}"
	// How long a node waits for the deletion of a key before it responds.
	awaitDeletion = 500 * time.Millisecond
	// The interval of attempts if the rest of the wait is shorter than that.
	pollInterval = 100 * time.Millisecond
	withoutLimit = time.Duration(math.MaxInt64)
)

// LockOption is an option of a lock: its [Value], or its [TTL]. That is 10 seconds by default, and at
// least one second.
type LockOption interface{ lock(*Lock) }

// Value is the value of a lock's key, such as the name of its holder. The default, also for nil, is {}.
type Value []byte

func (v Value) lock(l *Lock) { l.value = v }
func (t TTL) lock(l *Lock)   { l.ttl = time.Duration(t) }

// Lock is a lock that was acquired: a key with a TTL, which a goroutine renews. If its holder dies,
// the key expires. A holder can lose the lock at any time, for example during a pause. So protect
// writes with [Lock.Guard] or [Lock.Token].
type Lock struct {
	table *Table
	key   string
	value []byte
	ttl   time.Duration
	token uint64
	// Ends when the lock is lost.
	ctx  context.Context
	lose context.CancelFunc

	mutex sync.Mutex
	// When the last successful put or renewal was first sent. The key's TTL began later.
	renewedAt  time.Time
	isReleased bool
}

// Lock waits for the lock with this key until the context ends, also during an outage. The context
// does not affect the lock afterwards.
//
//	lock, err := db.Lock(ctx, "{report}/lock")
//	if err != nil {
//		return err
//	}
//	defer lock.Close()
func (t *Table) Lock(ctx context.Context, name string, options ...LockOption) (*Lock, error) {
	return t.TryLock(ctx, name, withoutLimit, options...)
}

// TryLock acquires a lock. It returns nil if another client still holds it after the time to wait,
// which can be 0. A request that is in flight at the end of that time is finished, and its error is
// returned.
func (t *Table) TryLock(
	ctx context.Context, name string, wait time.Duration, options ...LockOption,
) (*Lock, error) {
	lock := &Lock{table: t, key: name, ttl: defaultLockTTL}
	for _, option := range options {
		option.lock(lock)
	}
	if lock.value == nil {
		lock.value = []byte(defaultLockValue)
	}
	if lock.ttl < minLockTTL {
		return nil, invalidOption(errors.New("the TTL of a lock must be at least one second"))
	}
	if isAcquired, err := lock.acquire(ctx, wait); !isAcquired {
		return nil, err
	}
	lock.ctx, lock.lose = context.WithCancel(t.core.connections.lifetime)
	go lock.keep()
	return lock, nil
}

// Token returns the fencing token. Each later holder of the lock has a higher one.
func (l *Lock) Token() uint64 { return l.token }

// Guard returns the compare "this lock is still held", for a transaction in the lock's table and slot.
func (l *Lock) Guard() Compare { return VersionIs(l.key, l.token) }

// Context returns a context that ends when the lock is lost or released, or its client is closed.
func (l *Lock) Context() context.Context { return l.ctx }

// Done returns the channel of [Lock.Context].
func (l *Lock) Done() <-chan struct{} { return l.ctx.Done() }

// Held reports whether the lock is still held. It reads the clock, so it is right at once after a
// pause. A lost lock is never held again.
func (l *Lock) Held() bool {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	if time.Since(l.renewedAt) >= l.ttl {
		l.lose()
	}
	return l.ctx.Err() == nil
}

// Release releases the lock. It returns false if the lock had expired, or was released before.
func (l *Lock) Release(ctx context.Context) (bool, error) {
	l.lose()
	l.mutex.Lock()
	isReleased := l.isReleased
	l.mutex.Unlock()
	if isReleased {
		return false, nil
	}
	result, err := l.table.Delete(ctx, l.key, IfVersion(l.token))
	l.mutex.Lock()
	defer l.mutex.Unlock()
	l.isReleased = l.isReleased || err == nil
	return result.Deleted, err
}

// Close is [Lock.Release] for a defer statement, where the caller's context may have ended.
func (l *Lock) Close() error {
	_, err := l.Release(context.Background())
	return err
}

// acquire puts the key as soon as it is absent. It returns false if the time to wait is over.
func (l *Lock) acquire(ctx context.Context, wait time.Duration) (bool, error) {
	started, failed, isTaken := time.Now(), 0, false
	left := func() time.Duration { return wait - time.Since(started) }
	for {
		var err error
		if isTaken {
			isTaken, err = l.awaitDeletion(ctx, left())
		}
		if !isTaken && err == nil {
			var isAcquired bool
			if isAcquired, err = l.put(ctx); isAcquired {
				return true, nil
			}
		}
		if isTaken = err == nil; isTaken {
			failed = 0
		} else if isTransient(err) && l.table.core.connections.lifetime.Err() == nil {
			failed++
			sleep(ctx, min(backoff(failed, rand.Float64()), left()))
		} else {
			return false, err
		}
		if ended := ctx.Err(); ended != nil && !errors.Is(err, ended) {
			return false, errors.Join(ended, err)
		}
		if ctx.Err() != nil || left() <= 0 {
			return false, err
		}
	}
}

func (l *Lock) put(ctx context.Context) (bool, error) {
	l.renewedAt = time.Now()
	put, err := l.table.Put(ctx, l.key, l.value, IfAbsent(), TTL(l.ttl))
	l.token = put.Version
	if !put.Applied || time.Since(l.renewedAt) < l.ttl/3 {
		return put.Applied, err
	}
	l.renewedAt = time.Now()
	isRenewed, err := l.renew(ctx, l.renewedAt.Add(l.ttl))
	return isRenewed && time.Since(l.renewedAt) < l.ttl, err
}

// awaitDeletion waits for a short time. It returns false if the key may be absent now.
func (l *Lock) awaitDeletion(ctx context.Context, left time.Duration) (bool, error) {
	if left < awaitDeletion {
		sleep(ctx, min(left, pollInterval))
		return false, ctx.Err()
	}
	call := l.table.newCall(l.key)
	call.attemptTimeout = call.options.attemptTimeout + awaitDeletion
	ctx, cancel := context.WithTimeout(ctx, call.options.deadline+awaitDeletion)
	defer cancel()
	request := &wire.ExistsRequest{Table: l.table.name, Key: []byte(l.key), AwaitDeletion: true}
	response := &wire.ExistsResponse{}
	err := call.run(ctx, "KV/Exists", request, response)
	return response.GetExists(), err
}

// keep renews the key until the lock is lost. No step lasts beyond the end of the validity.
func (l *Lock) keep() {
	defer l.lose()
	// Only this goroutine changes renewedAt, so it can read it without the mutex.
	for failed := 0; ; {
		validUntil, pause := l.renewedAt.Add(l.ttl), l.ttl/3-time.Since(l.renewedAt)
		if failed > 0 {
			pause = min(backoff(failed, rand.Float64()), time.Until(validUntil))
		}
		if sleep(l.ctx, pause); !l.Held() {
			return
		}
		sentAt := time.Now()
		isRenewed, err := l.renew(l.ctx, validUntil)
		if err != nil {
			failed++
			continue
		}
		if !isRenewed || !l.Held() {
			return
		}
		l.mutex.Lock()
		l.renewedAt, failed = sentAt, 0
		l.mutex.Unlock()
	}
}

func (l *Lock) renew(ctx context.Context, deadline time.Time) (bool, error) {
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	lifetime := &wire.Lifetime{Lasts: &wire.Lifetime_TtlMs{TtlMs: milliseconds(l.ttl)}}
	request, response := &wire.ModifyRequest{
		Table:     l.table.name,
		Key:       []byte(l.key),
		Change:    &wire.ModifyRequest_Renew{Renew: &wire.Renew{Lifetime: lifetime, KeepVersion: true}},
		Condition: IfVersion(l.token).is,
		Sequence:  &wire.Sequence{},
	}, &wire.ModifyResponse{}
	call := l.table.newCall(l.key)
	// If a node hangs, there must be time left for another one.
	call.attemptTimeout = min(call.options.attemptTimeout, l.ttl/3)
	call.number(request.Sequence, 1)
	defer call.sequences.end(call.ticket)
	err := call.run(ctx, "KV/Modify", request, response)
	return err == nil, resultOfError(err).Err
}

// isTransient reports whether an error does not end the wait for a lock.
func isTransient(err error) bool {
	return errors.Is(err, ErrUnavailable) || errors.Is(err, ErrDeadlineExceeded) ||
		errors.Is(err, ErrOutcomeUnknown) || errors.Is(err, ErrResourceExhausted)
}

// sleep waits for a time, or until the context ends.
func sleep(ctx context.Context, duration time.Duration) {
	select {
	case <-time.After(duration):
	case <-ctx.Done():
	}
}
