// Package checks has the checks for the programs that test applications: see application.sh.
package checks

import (
	"fmt"
	"io"
	"log"
	"os"
	"reflect"
	"sync/atomic"
	"time"
)

// Timeout only ends hangs.
const Timeout = time.Minute

// DuringFailover repeats a round of load while the test kills the leader, and runs one more afterwards.
func DuringFailover(round func()) {
	var hasNewLeader atomic.Bool
	go func() {
		fmt.Println("ready for the failover")
		Must(io.ReadAll(os.Stdin))
		hasNewLeader.Store(true)
	}()
	for !hasNewLeader.Load() {
		round()
	}
	round()
}

// Until calls probe until it returns the expected value.
func Until(description string, probe func() any, expected any) {
	deadline := time.Now().Add(Timeout)
	actual := probe()
	for ; !reflect.DeepEqual(actual, expected) && time.Now().Before(deadline); actual = probe() {
		time.Sleep(50 * time.Millisecond)
	}
	Check(description, actual, expected)
}

// Check ends the program if the values differ.
func Check(description string, actual, expected any) {
	if !reflect.DeepEqual(actual, expected) {
		log.Fatalf("%s: %v, expected %v", description, actual, expected)
	}
}

// Must returns the value of a call that has to succeed.
func Must[T any](value T, err error) T {
	Succeed(err)
	return value
}

// Succeed panics at an error, so the stack shows which call has failed.
func Succeed(err error) {
	if err != nil {
		panic(err)
	}
}
