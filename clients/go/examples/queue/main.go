// Command queue is a work queue. Each job runs on one worker. If the worker dies, another one repeats
// the job.
//
//	go run ./examples/queue work
//	go run ./examples/queue add "resize cat.png"
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	trilith "trilith.dev/client"
)

func main() {
	db, err := trilith.Connect("")
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()
	ctx := context.Background()
	if len(os.Args) == 3 && os.Args[1] == "add" {
		// Keys with the same {tag} can be deleted together.
		_, err = db.Put(ctx, fmt.Sprintf("queue/job/{%d}", time.Now().UnixNano()), []byte(os.Args[2]))
	} else {
		err = work(ctx, db)
	}
	if err != nil {
		log.Fatal(err)
	}
}

// [example]
func work(ctx context.Context, db *trilith.Client) error {
	watch, err := db.Watch(ctx, trilith.Prefix("queue/"), trilith.WithItems, trilith.RestartIfCompacted)
	if err != nil {
		return err
	}
	defer watch.Close()
	for event, err := range watch.Events() {
		if err != nil {
			return err
		}
		// Only claims expire: the worker has died.
		isNew := event.Item != nil && strings.HasPrefix(event.Key, "queue/job/")
		if isNew || event.Kind == trilith.EventExpire {
			err = run(ctx, db, event.Key[strings.Index(event.Key, "{"):])
		}
		// If it is unknown whether the claim exists, it expires if it does.
		if err != nil && !errors.Is(err, trilith.ErrOutcomeUnknown) {
			return err
		}
	}
	return nil
}

func run(ctx context.Context, db *trilith.Client, id string) error {
	job, claim := "queue/job/"+id, "queue/claim/"+id
	claimed, err := db.Put(ctx, claim, nil, trilith.IfAbsent(), trilith.TTL(30*time.Second))
	if err != nil || !claimed.Applied {
		return err
	}
	if item, err := db.Get(ctx, job); err != nil {
		return err
	} else if item != nil {
		fmt.Printf("%s: %s\n", id, item.Value) // The work, which must take less than 30 seconds.
	}
	_, err = db.BatchAtomic(ctx, trilith.Delete(job), trilith.Delete(claim))
	return err
}
