// Command load writes to a cluster with the clients that applications have, and prints the result as JSON.
//
// With -rate, it starts puts at that rate, whatever the cluster does. Otherwise -concurrency callers each wait
// for their reply. The deadline of a put includes its wait for a connection.
package main

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"os"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// A key is reused after this many bytes of values.
	maxDataBytes = 256 << 20
	maxKeys      = 100_000
	// Puts that are due start together, which saves timers.
	startInterval = 5 * time.Millisecond
)

var (
	kind        = flag.String("client", "grpc", "library, grpc, redis or rest")
	addresses   = flag.String("addresses", "", "the address of each node, separated by commas")
	tables      = flag.String("tables", "", "tables whose names are numbers, separated by commas")
	clients     = flag.Int("clients", 1, "the number of clients; each has its own connections and one table")
	poolSize    = flag.Int("pool-size", 1, "the Redis or HTTP connections of a client to each node")
	poolTimeout = flag.Duration("pool-timeout", 0, "the longest wait for such a connection; 0: until the deadline")
	deadline    = flag.Duration("deadline", 10*time.Second, "the deadline of a put")
	valueBytes  = flag.Int("value-bytes", 256, "the size of a value")
	concurrency = flag.Int("concurrency", 1, "the callers without -rate, and during the warm-up")
	rate        = flag.Float64("rate", 0, "the puts that start in a second")
	warmUp      = flag.Duration("warm-up", 0, "the time before the measurement")
	duration    = flag.Duration("duration", time.Second, "the time of the measurement")
)

type report struct {
	StartedPerSecond    float64 `json:"started_per_second"`
	SuccessfulPerSecond float64 `json:"successful_per_second"`
	Failures            int     `json:"failures"`
	FirstFailure        string  `json:"first_failure"`
	P50Milliseconds     float64 `json:"p50_ms"`
	P99Milliseconds     float64 `json:"p99_ms"`
}

// A load numbers its puts, and records their outcomes.
type load struct {
	clients []put
	value   []byte
	number  atomic.Int64

	mutex        sync.Mutex
	latencies    []time.Duration
	failures     int
	firstFailure string
}

func main() {
	flag.Parse()
	// The collector would take the processor time that the nodes need.
	debug.SetGCPercent(800)
	random := make([]byte, *valueBytes*3/4)
	rand.Read(random)
	l := &load{value: base64.StdEncoding.AppendEncode(nil, random)}
	names := strings.Split(*tables, ",")
	for number := range *clients {
		client, err := connect(*kind, strings.Split(*addresses, ","), names[number%len(names)])
		if err != nil {
			log.Fatal(err)
		}
		l.clients = append(l.clients, client)
	}

	l.runClosedLoop(*warmUp)
	l.latencies, l.failures, l.firstFailure = nil, 0, ""
	var elapsed time.Duration
	if *rate > 0 {
		elapsed = l.runOpenLoop()
	} else {
		elapsed = l.runClosedLoop(*duration)
	}
	if err := json.NewEncoder(os.Stdout).Encode(l.report(elapsed)); err != nil {
		log.Fatal(err)
	}
}

func (l *load) runClosedLoop(duration time.Duration) time.Duration {
	began := time.Now()
	var callers sync.WaitGroup
	for range *concurrency {
		callers.Go(func() {
			for time.Since(began) < duration {
				l.put(time.Now())
			}
		})
	}
	callers.Wait()
	return time.Since(began)
}

// runOpenLoop returns the time in which it has started the puts.
func (l *load) runOpenLoop() time.Duration {
	began := time.Now()
	var puts sync.WaitGroup
	defer puts.Wait()
	started := 0
	for range time.Tick(startInterval) {
		now := time.Now()
		for ; started < int(*rate*min(now.Sub(began), *duration).Seconds()); started++ {
			puts.Go(func() { l.put(now) })
		}
		if now.Sub(began) >= *duration {
			break
		}
	}
	return time.Since(began)
}

func (l *load) put(began time.Time) {
	ctx, cancel := context.WithDeadline(context.Background(), began.Add(*deadline))
	defer cancel()
	number := int(l.number.Add(1))
	key := fmt.Sprint("key-", number%min(maxKeys, maxDataBytes/len(l.value)))
	err := l.clients[number%len(l.clients)](ctx, number/len(l.clients), key, l.value)
	latency := time.Since(began)
	if err == nil && latency > *deadline {
		err = context.DeadlineExceeded
	}

	l.mutex.Lock()
	defer l.mutex.Unlock()
	if err == nil {
		l.latencies = append(l.latencies, latency)
	} else if l.failures++; l.failures == 1 {
		l.firstFailure = err.Error()
	}
}

func (l *load) report(elapsed time.Duration) report {
	slices.Sort(l.latencies)
	percentile := func(percent int) float64 {
		if len(l.latencies) == 0 {
			return 0
		}
		return l.latencies[len(l.latencies)*percent/100].Seconds() * 1000
	}
	return report{
		StartedPerSecond:    float64(len(l.latencies)+l.failures) / elapsed.Seconds(),
		SuccessfulPerSecond: float64(len(l.latencies)) / elapsed.Seconds(),
		Failures:            l.failures,
		FirstFailure:        l.firstFailure,
		P50Milliseconds:     percentile(50),
		P99Milliseconds:     percentile(99),
	}
}
