package trilith

import (
	"sync"
	"time"
)

// An overloaded node still gets this many calls at a time.
const maxCallsInOverload = 8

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
	if failure != nil && failure.reason() == ReasonOverloaded {
		_, wait := failure.verdict()
		t.rejection = failure
		t.until = time.Now().Add(wait.least)
	}
	return failure
}
