// Package conformance gives the driver of the tests that all clients share access to decisions that
// the client does not export.
package conformance

// Failure is a failed attempt: the status of a node, or one of the two others.
type Failure struct {
	NotSent, NoResponse bool
	Code                int32
	Message             string
	// A google.rpc.Status, as in the header grpc-status-details-bin.
	Details []byte
}

var (
	// Decide returns the name of the decision after the last failure of a call. At the deadline there
	// is no further attempt.
	Decide func(effect string, earlier []Failure, last Failure, isAtDeadline bool) string
	// ErrorOf returns the error for the status of a node.
	ErrorOf func(Failure) error
)
