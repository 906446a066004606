// Tests the client, the server and the inspector of asynq: see application.sh.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"reflect"
	"time"

	"github.com/hibiken/asynq"
)

const (
	// It only ends hangs.
	timeout = time.Minute
	queue   = "default"
)

var (
	client    *asynq.Client
	inspector *asynq.Inspector
)

func main() {
	producer, consumer := must(asynq.ParseRedisURI(os.Args[1])), must(asynq.ParseRedisURI(os.Args[2]))
	client, inspector = asynq.NewClient(producer), asynq.NewInspector(producer)

	// The server looks for scheduled tasks and complete groups only every few seconds, so these come first.
	due := time.Now().Add(2 * time.Second).Truncate(time.Second)
	delayed := enqueue("after", due.Format(time.RFC3339), asynq.ProcessAt(due))
	for _, word := range []string{"a", "b", "c"} {
		enqueue("echo", word, asynq.Group("letters"))
	}
	unique := enqueue("echo", "unique", asynq.Unique(time.Hour))
	_, err := client.Enqueue(asynq.NewTask("echo", []byte("unique")), asynq.Unique(time.Hour))
	check("a duplicate is rejected", errors.Is(err, asynq.ErrDuplicateTask), true)
	_, err = client.Enqueue(asynq.NewTask("echo", nil), asynq.TaskID(unique))
	check("a used id is rejected", errors.Is(err, asynq.ErrTaskIDConflict), true)
	info := must(inspector.GetQueueInfo(queue))
	counts := []int{info.Pending, info.Scheduled, info.Aggregating}
	check("pending, scheduled and grouped tasks", counts, []int{1, 1, 3})

	groups := asynq.Config{GroupAggregator: asynq.GroupAggregatorFunc(join), GroupMaxSize: 3}
	server := asynq.NewServer(consumer, groups)
	succeed(server.Start(asynq.HandlerFunc(handle)))
	awaitResult("unique task", unique, "unique")
	retries()
	remoteControl()
	awaitResult("delayed task", delayed, "true")
	awaitResult("group", "joined", "3 tasks")
	info = must(inspector.GetQueueInfo(queue))
	check("completed and archived tasks", []int{info.Completed, info.Archived}, []int{5, 1})
	server.Shutdown()
	check("servers after the shutdown", len(must(inspector.Servers())), 0)
	succeed(inspector.DeleteQueue(queue, true))
	check("queues after the deletion", len(must(inspector.Queues())), 0)
}

func handle(ctx context.Context, task *asynq.Task) error {
	result := task.Payload()
	switch task.Type() {
	case "after":
		result = fmt.Append(nil, time.Now().After(must(time.Parse(time.RFC3339, string(result)))))
	case "flaky":
		if retries, _ := asynq.GetRetryCount(ctx); retries == 0 {
			return errors.New("this attempt fails")
		}
	case "hang":
		<-ctx.Done()
		return ctx.Err()
	}
	_, err := task.ResultWriter().Write(result)
	return err
}

func join(_ string, tasks []*asynq.Task) *asynq.Task {
	payload := fmt.Appendf(nil, "%d tasks", len(tasks))
	return asynq.NewTask("echo", payload, asynq.TaskID("joined"), asynq.Retention(time.Hour))
}

func retries() {
	id := enqueue("flaky", "second attempt")
	failed := awaitState("failed task", id, asynq.TaskStateRetry)
	check("error of a task", failed.LastErr, "this attempt fails")
	// The retry is due after at least 15 seconds.
	check("tasks that are retried at once", must(inspector.RunAllRetryTasks(queue)), 1)
	awaitResult("retried task", id, "second attempt")
}

func remoteControl() {
	id := enqueue("hang", "", asynq.MaxRetry(0))
	until("tasks of the workers", func() any {
		var ids []string
		for _, server := range must(inspector.Servers()) {
			for _, worker := range server.ActiveWorkers {
				ids = append(ids, worker.TaskID)
			}
		}
		return ids
	}, []string{id})
	succeed(inspector.CancelProcessing(id))
	cancelled := awaitState("cancelled task", id, asynq.TaskStateArchived)
	check("error of a cancelled task", cancelled.LastErr, context.Canceled.Error())

	succeed(inspector.PauseQueue(queue))
	id = enqueue("echo", "resumed")
	check("the queue is paused", must(inspector.GetQueueInfo(queue)).Paused, true)
	check("state in a paused queue", must(inspector.GetTaskInfo(queue, id)).State, asynq.TaskStatePending)
	succeed(inspector.UnpauseQueue(queue))
	awaitResult("task after the pause", id, "resumed")
}

// Returns the id of the task. Its result is kept.
func enqueue(kind, payload string, options ...asynq.Option) string {
	task := asynq.NewTask(kind, []byte(payload), asynq.Retention(time.Hour))
	return must(client.Enqueue(task, options...)).ID
}

func awaitState(description, id string, state asynq.TaskState) (task *asynq.TaskInfo) {
	until("state of the "+description, func() any {
		var err error
		if task, err = inspector.GetTaskInfo(queue, id); err != nil {
			return err
		}
		return task.State
	}, state)
	return task
}

func awaitResult(description, id, expected string) {
	task := awaitState(description, id, asynq.TaskStateCompleted)
	check("result of the "+description, string(task.Result), expected)
}

// Calls probe until it returns the expected value.
func until(description string, probe func() any, expected any) {
	deadline := time.Now().Add(timeout)
	actual := probe()
	for ; !reflect.DeepEqual(actual, expected) && time.Now().Before(deadline); actual = probe() {
		time.Sleep(50 * time.Millisecond)
	}
	check(description, actual, expected)
}

func check(description string, actual, expected any) {
	if !reflect.DeepEqual(actual, expected) {
		log.Fatalf("%s: %v, expected %v", description, actual, expected)
	}
}

func must[T any](value T, err error) T {
	succeed(err)
	return value
}

// The stack shows which call has failed.
func succeed(err error) {
	if err != nil {
		panic(err)
	}
}
