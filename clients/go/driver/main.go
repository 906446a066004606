// Command driver runs operations for the tests that all clients share. It reads requests as JSON
// lines and writes their results. clients/contract/README.md describes the protocol.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"log"
	"os"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"time"

	trilith "trilith.dev/client"
	"trilith.dev/client/internal/conformance"
)

// The maximum length of a request: a batch with values in hexadecimal digits.
const maxLineBytes = 64 << 20

type object = map[string]any

// locks has each *trilith.Lock under its handle.
var locks sync.Map

var errUnsupported = errors.New("the client does not have this operation")

// driver answers requests concurrently.
type driver struct {
	client *trilith.Client
	mutex  sync.Mutex
	output *json.Encoder
}

func main() {
	log.SetFlags(0)
	if len(os.Args) != 2 {
		log.Fatal("usage: driver ENDPOINT[,ENDPOINT...]")
	}
	options := []trilith.Option{
		trilith.Deadline(milliseconds("TRILITH_DRIVER_DEADLINE_MS", 10*time.Second)),
		trilith.AttemptTimeout(milliseconds("TRILITH_DRIVER_ATTEMPT_MS", 3*time.Second)),
	}
	client, err := trilith.Connect(os.Args[1], options...)
	if err != nil {
		log.Fatal(err)
	}
	driver := &driver{client: client, output: json.NewEncoder(os.Stdout)}
	lines := bufio.NewScanner(os.Stdin)
	lines.Buffer(nil, maxLineBytes)
	var running sync.WaitGroup
	for lines.Scan() {
		request := &request{}
		if err := json.Unmarshal(lines.Bytes(), request); err != nil {
			log.Fatalf("invalid request %s: %v", lines.Bytes(), err)
		}
		running.Go(func() { driver.run(request) })
	}
	if err := lines.Err(); err != nil {
		log.Fatal(err)
	}
	running.Wait()
	client.Close()
}

func milliseconds(variable string, otherwise time.Duration) time.Duration {
	if ms, err := strconv.Atoi(os.Getenv(variable)); err == nil {
		return time.Duration(ms) * time.Millisecond
	}
	return otherwise
}

func (d *driver) run(request *request) {
	ctx := context.Background()
	if request.CancelAfterMs != nil {
		cancelled, cancel := context.WithCancel(ctx)
		defer cancel()
		timer := time.AfterFunc(duration(request.CancelAfterMs), cancel)
		defer timer.Stop()
		ctx = cancelled
	}
	if request.DeadlineMs != nil {
		limited, cancel := context.WithTimeout(ctx, duration(request.DeadlineMs))
		defer cancel()
		ctx = limited
	}
	result, err := d.call(ctx, request)
	answer := outcome(result, err)
	answer["id"] = request.ID
	d.answer(answer)
}

func (d *driver) answer(answer object) {
	d.mutex.Lock()
	defer d.mutex.Unlock()
	if err := d.output.Encode(answer); err != nil {
		log.Fatal(err)
	}
}

func (d *driver) call(ctx context.Context, r *request) (any, error) {
	table := d.client.Table(r.Table)
	key := string(r.Key)
	switch r.Op {
	case "get":
		item, err := table.Get(ctx, key, r.getOptions()...)
		if item == nil || string(r.JSON) != "true" {
			return itemOf(item), err
		}
		var decoded json.RawMessage
		err = item.JSON(&decoded)
		shown := itemOf(item)
		shown["json"] = decoded
		return shown, err
	case "put":
		if r.JSON != nil {
			put, err := table.PutJSON(ctx, key, r.jsonValue(), r.putOptions()...)
			return object{"applied": put.Applied, "version": put.Version}, err
		}
		put, err := table.Put(ctx, key, r.Value, r.putOptions()...)
		return object{"applied": put.Applied, "version": put.Version}, err
	case "delete":
		deleted, err := table.Delete(ctx, key, r.conditions()...)
		return object{"deleted": deleted.Deleted, "version": deleted.Version}, err
	case "exists":
		return table.Exists(ctx, key)
	case "add":
		added, err := table.Add(ctx, key, r.By, r.addOptions()...)
		return object{"applied": added.Applied, "number": added.Number, "version": added.Version}, err
	case "patch":
		patched, err := table.Patch(ctx, key, r.patch(), r.conditions()...)
		return object{"applied": patched.Applied, "version": patched.Version}, err
	case "batch":
		return r.batch(ctx, table)
	case "txn":
		done, err := table.Txn(ctx, r.txn())
		branch := r.Then
		if !done.Succeeded {
			branch = r.Else
		}
		return object{"succeeded": done.Succeeded, "results": resultsOf(branch, done.Results)}, err
	case "command":
		return r.command(ctx, table)
	case "delete_prefix":
		return table.DeletePrefix(ctx, string(r.Prefix))
	case "scan":
		if r.Page {
			return pageOf(table.ScanPage(ctx, r.scanOptions()...))
		}
		return collect(table.Scan(ctx, r.scanOptions()...))
	case "query":
		if r.Page {
			return pageOf(table.QueryPage(ctx, r.Index, r.queryOptions()...))
		}
		return collect(table.Query(ctx, r.Index, r.queryOptions()...))
	case "count":
		return table.Count(ctx, r.Index, r.queryOptions()...)
	case "lock", "campaign", "lock_scope":
		return r.lock(ctx, table)
	case "held":
		return lockOf(r.Handle).Held(), nil
	case "lost":
		select {
		case <-lockOf(r.Handle).Done():
			return true, nil
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	case "release":
		return lockOf(r.Handle).Release(ctx)
	case "leader":
		leader, err := table.Election(key).Leader(ctx)
		return leaderOf(leader), err
	case "observe":
		return d.observe(ctx, table, r)
	case "create_table":
		options := trilith.TableOptions{
			Partitions: r.Partitions, DefaultTTL: duration(r.DefaultTTLMs), JSONOnly: r.JSONOnly,
			IfAbsent: r.IfAbsent,
		}
		_, err := d.client.CreateTable(ctx, r.Table, options)
		return nil, err
	case "list_tables":
		return d.client.ListTables(ctx)
	case "delete_table":
		return nil, d.client.DeleteTable(ctx, r.Table)
	case "create_index":
		index := trilith.Index{Name: r.Index, Path: r.Path, Type: indexTypes[r.Type], Unique: r.Unique}
		return nil, table.CreateIndex(ctx, index)
	case "delete_index":
		return nil, table.DeleteIndex(ctx, r.Index)
	case "watch":
		return d.watch(ctx, table, r)
	case "slot":
		return trilith.Slot(key), nil
	case "decide":
		return r.decide(), nil
	case "error":
		return describe(conformance.ErrorOf(conformance.Failure(r.Status))), nil
	case "memory":
		return goroutinesOfClient(), nil
	default:
		return nil, errUnsupported
	}
}

func (d *driver) watch(ctx context.Context, table *trilith.Table, r *request) (any, error) {
	watch, err := table.Watch(ctx, r.watchOptions()...)
	if err != nil {
		return nil, err
	}
	defer watch.Close()
	d.answer(object{"id": r.ID, "watching": true})
	events := []object{}
	if r.Events > 0 {
		for event, err := range watch.Events() {
			if err != nil {
				return nil, err
			}
			if events = append(events, eventOf(event)); len(events) == r.Events {
				break
			}
		}
	}
	return object{"events": events, "token": text(watch.Token())}, nil
}

func (d *driver) observe(ctx context.Context, table *trilith.Table, r *request) (any, error) {
	var leaders []object
	for leader, err := range table.Election(string(r.Key)).Observe(ctx) {
		if err != nil {
			return nil, err
		}
		if leaders = append(leaders, leaderOf(leader)); len(leaders) == 1 {
			d.answer(object{"id": r.ID, "watching": true})
		}
		if len(leaders) >= r.Events {
			break
		}
	}
	return leaders, nil
}

// goroutinesOfClient counts the goroutines that run code of the client for calls that have ended.
func goroutinesOfClient() int {
	stacks := make([]byte, 16<<20)
	stacks = stacks[:runtime.Stack(stacks, true)]
	count := 0
	for stack := range strings.SplitSeq(string(stacks), "\n\n") {
		if strings.Contains(stack, "\ntrilith.dev/client.") {
			count++
		}
	}
	return count
}
