// Runs jobs with asynq while nodes are killed: see e2e/harness/tests/processes/redis_jobs.rs.
package main

import (
	"context"
	"io"
	"log"
	"os"
	"os/signal"
	"strconv"
	"sync"
	"syscall"
	"time"

	"github.com/hibiken/asynq"
)

const (
	// asynq adds one job at a time, and each server takes one at a time.
	producers = 16
	servers   = 8
	// The queue is long, so each kill finds acknowledged jobs that have not run.
	maxWaitingJobs = 2000
	// asynq needs about two minutes to find a job whose delivery was lost.
	progressTimeout = 4 * time.Minute
)

var (
	mutex sync.Mutex
	// The jobs that are acknowledged but have not run, and those that have run.
	waiting, finished                = map[string]bool{}, map[string]bool{}
	sent, acknowledged, failed, runs int

	watchdog = time.AfterFunc(progressTimeout, func() {
		mutex.Lock()
		log.Fatalf("no job runs, and %d acknowledged ones are missing: %v", len(waiting), waiting)
	})
)

func main() {
	producer, consumer := must(asynq.ParseRedisURI(os.Args[1])), must(asynq.ParseRedisURI(os.Args[2]))
	minJobs := must(strconv.Atoi(os.Args[3]))
	mayStop, _ := signal.NotifyContext(context.Background(), syscall.SIGUSR2)
	go func() {
		must(io.Copy(io.Discard, os.Stdin))
		log.Fatal("the test has ended")
	}()
	// A job whose delivery was lost counts as failed. By default, its retry would wait for up to 45 seconds.
	noDelay := func(int, error, *asynq.Task) time.Duration { return 0 }
	for range servers {
		server := asynq.NewServer(consumer, asynq.Config{Concurrency: 4, RetryDelayFunc: noDelay, LogLevel: asynq.WarnLevel})
		must(0, server.Start(asynq.HandlerFunc(handle)))
	}
	log.Print("started")

	client := asynq.NewClient(producer)
	var group sync.WaitGroup
	for range producers {
		group.Go(func() {
			for locked(func() bool { return acknowledged < minJobs }) || mayStop.Err() == nil {
				await(func() bool { return len(waiting) < maxWaitingJobs })
				enqueue(client)
			}
		})
	}
	group.Wait()
	await(func() bool { return len(waiting) == 0 })
	mutex.Lock()
	log.Printf("%d acknowledged jobs have run, with %d repetitions; %d others were not acknowledged",
		acknowledged, runs-len(finished), failed)
}

func enqueue(client *asynq.Client) {
	job := locked(func() string { sent++; return strconv.Itoa(sent) })
	_, err := client.Enqueue(asynq.NewTask("job", []byte(job)))
	if err != nil {
		time.Sleep(100 * time.Millisecond)
	}
	mutex.Lock()
	defer mutex.Unlock()
	if err != nil {
		failed++
		return
	}
	acknowledged++
	if !finished[job] {
		waiting[job] = true
	}
}

func handle(_ context.Context, task *asynq.Task) error {
	job := string(task.Payload())
	mutex.Lock()
	defer mutex.Unlock()
	runs++
	finished[job] = true
	delete(waiting, job)
	watchdog.Reset(progressTimeout)
	return nil
}

func await(condition func() bool) {
	for !locked(condition) {
		time.Sleep(10 * time.Millisecond)
	}
}

func locked[T any](read func() T) T {
	mutex.Lock()
	defer mutex.Unlock()
	return read()
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}
