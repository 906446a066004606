// Tests the client, the server and the inspector of asynq: see application.sh.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/hibiken/asynq"

	. "rounds/checks"
)

const queue = "default"

var (
	client    *asynq.Client
	inspector *asynq.Inspector
)

func main() {
	producer, consumer := Must(asynq.ParseRedisURI(os.Args[1])), Must(asynq.ParseRedisURI(os.Args[2]))
	client, inspector = asynq.NewClient(producer), asynq.NewInspector(producer)

	// The server looks for scheduled tasks and complete groups only every few seconds, so these come first.
	due := time.Now().Add(2 * time.Second).Truncate(time.Second)
	delayed := enqueue("after", due.Format(time.RFC3339), asynq.ProcessAt(due))
	for _, word := range []string{"a", "b", "c"} {
		enqueue("echo", word, asynq.Group("letters"))
	}
	unique := enqueue("echo", "unique", asynq.Unique(time.Hour))
	_, err := client.Enqueue(asynq.NewTask("echo", []byte("unique")), asynq.Unique(time.Hour))
	Check("a duplicate is rejected", errors.Is(err, asynq.ErrDuplicateTask), true)
	_, err = client.Enqueue(asynq.NewTask("echo", nil), asynq.TaskID(unique))
	Check("a used id is rejected", errors.Is(err, asynq.ErrTaskIDConflict), true)
	info := Must(inspector.GetQueueInfo(queue))
	counts := []int{info.Pending, info.Scheduled, info.Aggregating}
	Check("pending, scheduled and grouped tasks", counts, []int{1, 1, 3})

	groups := asynq.Config{GroupAggregator: asynq.GroupAggregatorFunc(join), GroupMaxSize: 3}
	server := asynq.NewServer(consumer, groups)
	Succeed(server.Start(asynq.HandlerFunc(handle)))
	awaitResult("unique task", unique, "unique")
	retries()
	remoteControl()
	awaitResult("delayed task", delayed, "true")
	awaitResult("group", "joined", "3 tasks")
	info = Must(inspector.GetQueueInfo(queue))
	Check("completed and archived tasks", []int{info.Completed, info.Archived}, []int{5, 1})
	server.Shutdown()
	Check("servers after the shutdown", len(Must(inspector.Servers())), 0)
	Succeed(inspector.DeleteQueue(queue, true))
	Check("queues after the deletion", len(Must(inspector.Queues())), 0)
}

func handle(ctx context.Context, task *asynq.Task) error {
	result := task.Payload()
	switch task.Type() {
	case "after":
		result = fmt.Append(nil, time.Now().After(Must(time.Parse(time.RFC3339, string(result)))))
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
	Check("error of a task", failed.LastErr, "this attempt fails")
	// The retry is due after at least 15 seconds.
	Check("tasks that are retried at once", Must(inspector.RunAllRetryTasks(queue)), 1)
	awaitResult("retried task", id, "second attempt")
}

func remoteControl() {
	id := enqueue("hang", "", asynq.MaxRetry(0))
	Until("tasks of the workers", func() any {
		var ids []string
		for _, server := range Must(inspector.Servers()) {
			for _, worker := range server.ActiveWorkers {
				ids = append(ids, worker.TaskID)
			}
		}
		return ids
	}, []string{id})
	Succeed(inspector.CancelProcessing(id))
	cancelled := awaitState("cancelled task", id, asynq.TaskStateArchived)
	Check("error of a cancelled task", cancelled.LastErr, context.Canceled.Error())

	Succeed(inspector.PauseQueue(queue))
	id = enqueue("echo", "resumed")
	Check("the queue is paused", Must(inspector.GetQueueInfo(queue)).Paused, true)
	Check("state in a paused queue", Must(inspector.GetTaskInfo(queue, id)).State, asynq.TaskStatePending)
	Succeed(inspector.UnpauseQueue(queue))
	awaitResult("task after the pause", id, "resumed")
}

// Returns the id of the task. Its result is kept.
func enqueue(kind, payload string, options ...asynq.Option) string {
	task := asynq.NewTask(kind, []byte(payload), asynq.Retention(time.Hour))
	return Must(client.Enqueue(task, options...)).ID
}

func awaitState(description, id string, state asynq.TaskState) (task *asynq.TaskInfo) {
	Until("state of the "+description, func() any {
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
	Check("result of the "+description, string(task.Result), expected)
}
