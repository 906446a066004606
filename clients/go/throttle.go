package trilith

import (
	"sync"
	"time"

	"google.golang.org/grpc/codes"
)

const (
	// A node that is unavailable for at least this long is overloaded.
	minOverloadDelay = time.Second
	// It still gets this many calls at a time.
	maxCallsInOverload = 8
)

// throttle limits the calls for keys to an overloaded node. A rejection costs a node processor time
// too. So after one, the client repeats it for further calls, without sending them.
type throttle struct {
	mutex sync.Mutex
	calls int
	// The last rejection, and the end of its retry delay.
	rejection *attemptFailure
	until     time.Time
}

// run makes an attempt, or returns the node's last rejection.
func (t *throttle) run(attempt func() *attemptFailure) *attemptFailure {
	t.mutex.Lock()
	if t.calls >= maxCallsInOverload && time.Now().Before(t.until) {
		defer t.mutex.Unlock()
		return t.rejection
	}
	t.calls++
	t.mutex.Unlock()

	failure := attempt()

	t.mutex.Lock()
	defer t.mutex.Unlock()
	t.calls--
	if failure != nil && failure.overloadDelay() > 0 {
		t.rejection, t.until = failure, time.Now().Add(failure.overloadDelay())
	}
	return failure
}

// overloadDelay returns the retry delay if the node says that it is overloaded, otherwise 0.
func (f attemptFailure) overloadDelay() time.Duration {
	_, wait := f.verdict()
	if codes.Code(f.GetCode()) != codes.Unavailable || wait.least < minOverloadDelay {
		return 0
	}
	return wait.least
}
