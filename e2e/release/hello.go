// Puts and gets the key in the argument.
package main

import (
	"context"
	"fmt"
	"log"
	"os"

	trilith "trilith.dev/client"
)

func main() {
	ctx, key := context.Background(), os.Args[1]
	db, err := trilith.Connect("")
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()
	if _, err := db.Put(ctx, key, []byte("hello "+key)); err != nil {
		log.Fatal(err)
	}
	item, err := db.Get(ctx, key)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(string(item.Value))
}
