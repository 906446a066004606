// Command tour is a tour of the client. It needs a cluster, for example that of `make run`:
//
//	go run ./examples/tour
//
// docs/developing/clients.md shows the same tour in all languages.
package main

import (
	"context"
	"errors"
	"log"
	"time"

	trilith "trilith.dev/client"
)

func main() {
	if err := tour(context.Background()); err != nil {
		log.Fatal(err)
	}
}

func tour(ctx context.Context) error {
	// [connect]
	// Without endpoints, it uses TRILITH_ENDPOINT or 127.0.0.1:7400.
	db, err := trilith.Connect("")
	if err != nil {
		return err
	}
	defer db.Close()

	// [values]
	if _, err = db.Put(ctx, "tour/greeting", []byte("hello"), trilith.TTL(time.Minute)); err != nil {
		return err
	}
	item, err := db.Get(ctx, "tour/greeting")
	check(err == nil && string(item.Value) == "hello")
	item, err = db.Get(ctx, "tour/nothing")
	check(err == nil && item == nil)

	// [json]
	type User struct {
		Name string `json:"name"`
		Age  int    `json:"age"`
	}
	if _, err = db.PutJSON(ctx, "tour/user", User{Name: "Ada", Age: 36}); err != nil {
		return err
	}
	var user User
	item, err = db.Get(ctx, "tour/user")
	check(err == nil && item.JSON(&user) == nil && user.Name == "Ada")

	// [condition]
	if _, err = db.Put(ctx, "tour/stock", []byte("5"), trilith.IfAbsent()); err != nil {
		return err
	}
	item, err = db.Get(ctx, "tour/stock")
	if err != nil {
		return err
	}
	put, err := db.Put(ctx, "tour/stock", []byte("4"), trilith.IfVersion(item.Version))
	check(err == nil && put.Applied) // Otherwise another client has changed the item.

	// [counter]
	visits, err := db.Add(ctx, "tour/visits", 1)
	check(err == nil && visits.Number > 0)

	// [batch]
	results, err := db.Batch(ctx,
		trilith.Put("tour/a", []byte("1")),
		trilith.Put("tour/b", []byte("2")),
		trilith.Get("tour/a"),
	)
	check(err == nil && string(results[2].Item.Value) == "1")

	// [txn]
	a, b := "tour/{bank}/a", "tour/{bank}/b"
	if _, err = db.Put(ctx, a, []byte("100")); err != nil {
		return err
	}
	transfer, err := db.Txn(ctx, trilith.Txn{
		If:   []trilith.Compare{trilith.Matches(a, "$ >= 10")},
		Then: []trilith.Operation{trilith.Add(a, -10), trilith.Add(b, 10)},
	})
	check(err == nil && transfer.Succeeded && transfer.Results[0].Number == 90)

	// [lock]
	lock, err := db.Lock(ctx, "tour/{report}/lock")
	if err != nil {
		return err
	}
	defer lock.Close()
	// The write is refused if the lock was lost, for example during a long pause of this process.
	written, err := db.Txn(ctx, trilith.Txn{
		If:   []trilith.Compare{lock.Guard()},
		Then: []trilith.Operation{trilith.Put("tour/{report}/result", []byte("done"))},
	})
	check(err == nil && written.Succeeded)

	// [election]
	election := db.Election("tour/leader")
	leadership, err := election.Campaign(ctx, []byte("host-1"))
	if err != nil {
		return err
	}
	defer leadership.Close()
	// This process leads until leadership.Done() is closed.
	leader, err := election.Leader(ctx)
	check(err == nil && string(leader.Value) == "host-1" && leader.Token == leadership.Token())

	// [scan]
	for item, err := range db.Scan(ctx, trilith.Prefix("tour/")) {
		if err != nil {
			return err
		}
		check(item.Version > 0)
	}
	deleted, err := db.DeletePrefix(ctx, "tour/{bank}/")
	check(err == nil && deleted == 2)

	// [watch]
	watch, err := db.Watch(ctx, trilith.Prefix("tour/"))
	if err != nil {
		return err
	}
	defer watch.Close()
	_, err = db.Put(ctx, "tour/greeting", []byte("bye"))
	for event, failure := range watch.Events() {
		check(err == nil && failure == nil && event.Key == "tour/greeting")
		break
	}

	// [command]
	if _, err = db.Command(ctx, "RPUSH", "tour/jobs", "resize"); err != nil {
		return err
	}
	job, err := db.Command(ctx, "LPOP", "tour/jobs")
	check(err == nil && string(job.([]byte)) == "resize")

	// [unknown]
	_, err = db.Put(ctx, "tour/order", []byte("paid"))
	if errors.Is(err, trilith.ErrOutcomeUnknown) {
		// No node responded in time. The write may have been applied, or may still be.
		_, err = db.Get(ctx, "tour/order")
	}
	// [end]
	return err
}

func check(isExpected bool) {
	if !isExpected {
		panic("the cluster returned something else")
	}
}
