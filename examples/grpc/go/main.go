// Uses Trilith with generated stubs. The argument selects the example: `tour` or `counter`.
package main

import (
	"context"
	"log"
	"os"

	pb "example.com/app/api/v1"
)

func main() {
	examples := map[string]func(context.Context, pb.KVClient) error{"tour": tour, "counter": counter}
	if len(os.Args) != 2 || examples[os.Args[1]] == nil {
		log.Fatal("usage: app tour|counter")
	}
	kv, err := connect()
	if err == nil {
		err = examples[os.Args[1]](context.Background(), kv)
	}
	if err != nil {
		log.Fatal(err)
	}
}
