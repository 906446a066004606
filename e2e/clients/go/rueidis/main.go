// Tests the client-side cache of rueidis, in its default mode and with BCAST: see application.sh.
package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"log"
	"os"
	"sync"
	"time"

	"github.com/redis/rueidis"

	. "rounds/checks"
)

const (
	// It is longer than the test, so only the server can remove a stale value.
	cacheTTL = time.Hour
	absent   = "(nil)"
	raceKeys = 50
)

type cache struct {
	rueidis.Client
	mode string
}

var (
	ctx = context.Background()
	// It is on another node than the caches. It has no cache, so a failover must not break its connection.
	writer rueidis.Client
)

func main() {
	caches := []cache{newCache("OPTIN"), newCache("BCAST", "PREFIX", "app:", "BCAST")}
	options := rueidis.MustParseURL(os.Args[2])
	options.DisableCache = true
	writer = Must(rueidis.NewClient(options))
	for _, cache := range caches {
		log.SetPrefix(cache.mode + ": ")
		cache.strings()
		cache.hashes()
		cache.multipleKeys()
		cache.expiry()
		cache.flush()
	}
	log.SetPrefix("")
	race(caches)
	DuringFailover(func() { race(caches) })
}

func newCache(mode string, trackingOptions ...string) cache {
	options := rueidis.MustParseURL(os.Args[1])
	options.ClientTrackingOptions = trackingOptions
	return cache{Must(rueidis.NewClient(options)), mode}
}

func (c cache) strings() {
	c.awaitString("app:string", absent)
	write("SET", "app:string", "1")
	c.awaitString("app:string", "1")
	write("INCR", "app:string")
	c.awaitString("app:string", "2")
	Succeed(c.Do(ctx, c.B().Incr().Key("app:string").Build()).Error())
	c.awaitString("app:string", "3")
	write("DEL", "app:string")
	c.awaitString("app:string", absent)
}

func (c cache) hashes() {
	probe := func() any {
		reply := c.DoCache(ctx, c.B().Hgetall().Key("app:hash").Cache(), cacheTTL)
		return []any{Must(reply.AsStrMap()), reply.IsCacheHit()}
	}
	write("HSET", "app:hash", "a", "1", "b", "2")
	Until("a new hash, and cache hit", probe, []any{map[string]string{"a": "1", "b": "2"}, true})
	write("HSET", "app:hash", "a", "3")
	Until("a hash after HSET, and cache hit", probe, []any{map[string]string{"a": "3", "b": "2"}, true})
	write("HDEL", "app:hash", "b")
	Until("a hash after HDEL, and cache hit", probe, []any{map[string]string{"a": "3"}, true})
}

func (c cache) multipleKeys() {
	probe := func() any {
		var values []any
		reply := c.DoCache(ctx, c.B().Mget().Key("app:a", "app:b").Cache(), cacheTTL)
		for _, value := range Must(reply.ToArray()) {
			values = append(values, text(value.ToString()), value.IsCacheHit())
		}
		return values
	}
	write("SET", "app:a", "1")
	Until("values and cache hits of MGET", probe, []any{"1", true, absent, true})
	write("MSET", "app:a", "2", "app:b", "3")
	Until("values and cache hits after MSET", probe, []any{"2", true, "3", true})
}

func (c cache) expiry() {
	write("SET", "app:expiring", "1", "EX", "600")
	c.awaitString("app:expiring", "1")
	reply := c.get("app:expiring")
	Check("the cache has the TTL of the key", reply.CacheTTL() > 0 && reply.CacheTTL() <= 601, true)
	write("PEXPIRE", "app:expiring", "500")
	c.awaitString("app:expiring", absent)
}

func (c cache) flush() {
	write("SET", "app:flushed", "1")
	c.awaitString("app:flushed", "1")
	write("FLUSHDB")
	c.awaitString("app:flushed", absent)
}

// Each key is written twice at once while the caches read it. No later write hides a lost invalidation.
func race(caches []cache) {
	var keys []string
	for number := range raceKeys {
		key := fmt.Sprint("app:race:", number)
		keys = append(keys, key)
		writing, stop := context.WithCancel(ctx)
		var readers, writers sync.WaitGroup
		for _, cache := range caches {
			readers.Go(func() { cache.poll(writing, key) })
		}
		for range 2 {
			writers.Go(func() { write("SET", key, rand.Text()) })
		}
		writers.Wait()
		stop()
		readers.Wait()
	}
	values := Must(writer.Do(ctx, writer.B().Mget().Key(keys...).Build()).AsStrSlice())
	for _, cache := range caches {
		for index, key := range keys {
			cache.awaitString(key, values[index])
		}
	}
}

func (c cache) poll(writing context.Context, key string) {
	for ticks := time.Tick(200 * time.Microsecond); writing.Err() == nil; <-ticks {
		text(c.get(key).ToString())
	}
}

// Waits until the value comes from the cache.
func (c cache) awaitString(key, expected string) {
	Until("value and cache hit of "+key+" with "+c.mode, func() any {
		reply := c.get(key)
		if !reply.IsCacheHit() {
			reply = c.get(key)
		}
		return []any{text(reply.ToString()), reply.IsCacheHit()}
	}, []any{expected, true})
}

func (c cache) get(key string) rueidis.RedisResult {
	return c.DoCache(ctx, c.B().Get().Key(key).Cache(), cacheTTL)
}

func write(words ...string) {
	Succeed(writer.Do(ctx, writer.B().Arbitrary(words...).Build()).Error())
}

func text(value string, err error) string {
	if rueidis.IsRedisNil(err) {
		return absent
	}
	return Must(value, err)
}
