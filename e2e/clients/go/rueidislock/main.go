// Tests the locks of rueidis: see application.sh. A waiter does not poll, so only an invalidation wakes it.
package main

import (
	"context"
	"errors"
	"os"
	"sync"
	"sync/atomic"

	"github.com/redis/rueidis"
	"github.com/redis/rueidis/rueidislock"

	. "rounds/checks"
)

const locksPerRound = 10

func main() {
	first := newLocker(os.Args[1], false)
	// The documentation of rueidis recommends NOLOOP, but it is not the default.
	second := newLocker(os.Args[2], true)
	takeover(first, second)
	expiry(first, second)
	contend(first, second)
	DuringFailover(func() { contend(first, second) })
}

func newLocker(url string, noLoop bool) rueidislock.Locker {
	options := rueidislock.LockerOption{ClientOption: rueidis.MustParseURL(url), NoLoopTracking: noLoop}
	// The default of 20 ms is a limit on real time. After a slower reply, a lock can wait forever, also with Redis.
	// With NOLOOP, the pause of a failover is enough for that.
	if noLoop || os.Getenv("E2E_LIMITS") != "yes" {
		options.TryNextAfter = Timeout
	}
	return Must(rueidislock.NewLocker(options))
}

func takeover(holder, rival rueidislock.Locker) {
	withLock(holder, "takeover", func(lock context.Context) {
		// An attempt can also fail by its timeout of 20 ms.
		Until("a held lock is refused", func() any {
			_, _, err := rival.TryWithContext(context.Background(), "takeover")
			Check("a held lock is granted", err == nil && lock.Err() == nil, false)
			return errors.Is(err, rueidislock.ErrNotLocked)
		}, true)
		Until("error of a takeover", func() any {
			_, release, err := rival.ForceWithContext(context.Background(), "takeover")
			release()
			return err
		}, nil)
		<-lock.Done()
		Check("state of a lock after a takeover", lock.Err(), context.Canceled)
	})
}

// The keys of a crashed holder expire, and no command touches them.
func expiry(holder, waiter rueidislock.Locker) {
	client := holder.Client()
	for _, key := range []string{"rueidislock:2:expiry", "rueidislock:1:expiry", "rueidislock:0:expiry"} {
		command := client.B().Set().Key(key).Value("crashed").ExSeconds(1).Build()
		Succeed(client.Do(context.Background(), command).Error())
	}
	withLock(waiter, "expiry", func(context.Context) {})
}

func contend(lockers ...rueidislock.Locker) {
	var grants atomic.Int64
	var contenders sync.WaitGroup
	for _, locker := range lockers {
		client := locker.Client()
		contenders.Go(func() {
			for completed := 0; completed < locksPerRound; {
				withLock(locker, "contended", func(lock context.Context) {
					grant := grants.Add(1)
					err := client.Do(lock, client.B().Incr().Key("work").Build()).Error()
					overlaps := grants.Load() - grant
					// A failover can end a lock, or break a connection that tracks keys.
					if err == nil && lock.Err() == nil {
						Check("other holders of the lock", overlaps, int64(0))
						completed++
					}
				})
			}
		})
	}
	contenders.Wait()
}

func withLock(locker rueidislock.Locker, name string, action func(lock context.Context)) {
	ctx, cancel := context.WithTimeout(context.Background(), Timeout)
	defer cancel()
	lock, release, err := locker.WithContext(ctx, name)
	Check("error of a waiter for the lock "+name, err, nil)
	defer release()
	action(lock)
}
