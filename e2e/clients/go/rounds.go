// Tests the operations of go-redis: rounds SERVER NODE...
//
// They are executed with a single server and with the cluster of the nodes. Then both clients write one
// key after another until standard input is closed, while a node may be killed. At the end, every
// acknowledged key must exist. The program prints the number of keys that both clients have written after
// every ten, so that the caller can follow the progress.
package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"reflect"
	"time"

	"github.com/redis/go-redis/v9"
)

var recoveryTimeout = limit(30 * time.Second)

// Only `make bench-limits` enforces limits on time. Otherwise they only end hangs.
func limit(duration time.Duration) time.Duration {
	if os.Getenv("E2E_LIMITS") == "yes" {
		return duration
	}
	return 4 * time.Minute
}

var background = context.Background()

func main() {
	clients := map[string]redis.UniversalClient{
		"go-redis":         redis.NewClient(&redis.Options{Addr: os.Args[1]}),
		"go-redis-cluster": redis.NewClusterClient(&redis.ClusterOptions{Addrs: os.Args[2:]}),
	}
	for name, client := range clients {
		singleKeys(client, name)
		manyKeys(client, name)
	}
	survive(clients)
	fmt.Println("done")
}

func singleKeys(client redis.UniversalClient, name string) {
	key, counter := "{"+name+"}-greeting", "{"+name+"}-counter"
	must(client.Del(background, key, counter).Err())
	check("set", client.Set(background, key, "hello", 100*time.Second), "OK")
	check("get", client.Get(background, key), "hello")
	check("set nx", client.SetNX(background, key, "no", 0), false)
	if ttl := client.TTL(background, key).Val(); ttl < 90*time.Second || ttl > 100*time.Second {
		fail("ttl: %v", ttl)
	}
	check("incrby", client.IncrBy(background, counter, 41), int64(41))
	var sum *redis.IntCmd
	_, err := client.TxPipelined(background, func(transaction redis.Pipeliner) error {
		sum = transaction.Incr(background, counter)
		transaction.Set(background, key, "changed", 200*time.Millisecond)
		return nil
	})
	must(err)
	check("multi", sum, int64(42))
	for deadline := time.Now().Add(limit(5 * time.Second)); client.Get(background, key).Err() != redis.Nil; {
		if time.Now().After(deadline) {
			fail("a key exists long after its TTL")
		}
		time.Sleep(20 * time.Millisecond)
	}
}

func manyKeys(client redis.UniversalClient, name string) {
	var keys []string
	var values []any
	pipeline := client.Pipeline()
	for number := range 100 {
		keys = append(keys, fmt.Sprintf("%s-many-%d", name, number))
		values = append(values, fmt.Sprint(number))
		pipeline.Set(background, keys[number], number, 0)
	}
	_, err := pipeline.Exec(background)
	must(err)
	// In a cluster, the keys of one command must be in one slot.
	if _, cluster := client.(*redis.ClusterClient); !cluster {
		check("mget", client.MGet(background, keys...), values)
		check("del", client.Del(background, keys...), int64(len(keys)))
		return
	}
	for number, key := range keys {
		check("get", client.Get(background, key), values[number].(string))
	}
}

func survive(clients map[string]redis.UniversalClient) {
	ended := make(chan struct{})
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		close(ended)
	}()
	acknowledged := map[string][]string{}
	lastWrite := map[string]time.Time{}
	complete, failures := 0, 0
	for number := 0; ; number++ {
		select {
		case <-ended:
			for name, keys := range acknowledged {
				for _, key := range keys {
					check(key+" was acknowledged", clients[name].Get(background, key), key)
				}
			}
			fmt.Println(complete, "acknowledged and found,", failures, "errors")
			return
		default:
		}
		written := 0
		for name, client := range clients {
			key := fmt.Sprintf("survive-%s-%d", name, number)
			if err := client.Set(background, key, key, 0).Err(); err == nil {
				acknowledged[name] = append(acknowledged[name], key)
				lastWrite[name] = time.Now()
				written++
			} else if failures++; time.Since(lastWrite[name]) > recoveryTimeout {
				fail("%s has not recovered: %v", name, err)
			}
		}
		if written < len(clients) {
			// The outcome is unknown. Continue with the next key.
			time.Sleep(20 * time.Millisecond)
		} else if complete++; complete%10 == 0 {
			fmt.Println("acknowledged", complete)
		}
		// The nodes and the other clients need the processors too.
		time.Sleep(10 * time.Millisecond)
	}
}

func check[Value any](description string, reply interface{ Result() (Value, error) }, expected Value) {
	if actual, err := reply.Result(); err != nil || !reflect.DeepEqual(actual, expected) {
		fail("%s: %v, %v, expected %v", description, actual, err, expected)
	}
}

func must(err error) {
	if err != nil {
		fail("%v", err)
	}
}

func fail(format string, arguments ...any) {
	fmt.Fprintf(os.Stderr, format+"\n", arguments...)
	os.Exit(1)
}
