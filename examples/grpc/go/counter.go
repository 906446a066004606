package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"log"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	pb "example.com/app/api/v1"
)

const (
	counterPrefix = "counters/go/"
	counters      = 8
)

// counter adds to counters until the key `stop` exists, and watches them. Any error or wrong count ends it.
func counter(ctx context.Context, kv pb.KVClient) error {
	var adders sync.WaitGroup
	var additions atomic.Int64
	isWatching, deleted, events := false, 0, int64(0)
	counts := map[string]int{}
	watching, stop := context.WithCancel(ctx)
	defer stop()
	reset := func() {
		if isWatching {
			log.Fatal("the watch could not resume")
		}
	}
	err := follow(watching, kv, []byte(counterPrefix), reset, func(response *pb.WatchResponse) {
		if response.ItemsSent {
			isWatching = true
			for number := range counters {
				adders.Go(func() { additions.Add(add(ctx, kv, fmt.Append(nil, counterPrefix, number))) })
			}
		}
		for _, event := range response.Events {
			if event.Kind == pb.Event_KIND_DELETE {
				deleted++
				continue
			}
			events++
			counts[string(event.Key)]++
			if count := counts[string(event.Key)]; string(event.Item.Value) != strconv.Itoa(count) {
				log.Fatalf("event %d is %v", count, event)
			}
		}
		if deleted == counters {
			stop()
		}
	})
	if deleted < counters {
		return err
	}
	if adders.Wait(); events != additions.Load() {
		return fmt.Errorf("%d events for %d additions", events, additions.Load())
	}
	fmt.Printf("%d additions, each applied and seen once\n", events)
	return nil
}

// add returns the number of its additions. At the end, it deletes the counter.
func add(ctx context.Context, kv pb.KVClient, key []byte) (count int64) {
	for !must(kv.Exists(ctx, &pb.ExistsRequest{Key: []byte("stop")})).Exists {
		count++
		request := &pb.ModifyRequest{Key: key, Change: &pb.ModifyRequest_Add{Add: 1}, RequestId: rand.Text()}
		if number := must(kv.Modify(ctx, request)).Number; number != count {
			log.Fatalf("addition %d to %s returned %d", count, key, number)
		}
		time.Sleep(50 * time.Millisecond)
	}
	must(kv.Delete(ctx, &pb.DeleteRequest{Key: key, RequestId: rand.Text()}))
	return count
}

func must[T any](response T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return response
}
