package trilith

import (
	"time"

	"google.golang.org/grpc/codes"

	"trilith.dev/client/internal/wire"
)

// This file decides what happens after a failed attempt. It has no clock, no randomness and no
// network. All clients decide in the same way: see clients/contract/retry.json.
//
// If a retried write is rejected, its first attempt may still have been applied. So an ambiguous
// outcome stays ambiguous until a node returns the result.

const (
	// The delay between attempts, before jitter.
	minBackoff = 20 * time.Millisecond
	maxBackoff = time.Second
	// The number of redirects that are followed immediately. Nodes that redirect in circles are still
	// electing a leader.
	maxImmediateRedirects = 3
	// How often an unknown table is retried. A new table is not known to all nodes immediately.
	maxUnknownTableRetries = 4
	// The longest delay that a node can ask for.
	maxRetryAfter = time.Hour
)

// effect says what it means to run a call twice.
type effect int

const (
	readOnly effect = iota
	// The same as running it once.
	idempotent
	// The same as running it once, because the write has a sequence number.
	sequenced
	// The call is retried only if it was certainly not applied.
	notIdempotent
)

// origin says where the failure of an attempt comes from.
type origin int

const (
	// The request was not sent.
	notSent origin = iota
	// The request may have been sent, and there was no response.
	noResponse
	// A node responded with an error.
	rejected
)

// attemptFailure is the failure of one attempt.
type attemptFailure struct {
	origin origin
	// The error of the node. If there was no response, it has only a message.
	*wire.Failure
	// Nil: the attempt had none.
	connection *connection
}

// attemptHistory counts the failures of the attempts at one call.
type attemptHistory struct {
	// Attempts that may have been applied.
	ambiguous uint32
	failed    int
	// Responses that named another leader or returned newer map entries.
	redirects    int
	unknownTable int
}

// verdict is what a failure says about whether the attempt was applied.
type verdict int

const (
	// Not applied. Every node would reject it again, whatever the state and the settings.
	invalid verdict = iota
	// This attempt was not applied, because of the state, or of the settings of this node.
	refused
	// This attempt was not applied. Retry it later or at another node.
	busy
	// This attempt was not applied. Another node is responsible.
	redirected
	// This attempt was not applied. Another node may know the table.
	tableUnknown
	// It may have been applied.
	ambiguous
	// The node had an internal error. The attempt may have been applied.
	failed
)

// delay is the time until the next attempt: none, or [backoff], but at least some time.
type delay struct {
	none  bool
	least time.Duration
}

// decision is the next step: return the error, or retry after the delay.
type decision struct {
	err   *Error
	delay delay
}

func (h *attemptHistory) record(failure attemptFailure) {
	h.failed++
	if failure.isAmbiguous() {
		h.ambiguous++
	}
	switch rowOf(failure.Failure).verdict {
	case redirected:
		h.redirects++
	case tableUnknown:
		h.unknownTable++
	}
}

// isAmbiguous reports whether the attempt may have been applied.
func (f attemptFailure) isAmbiguous() bool {
	verdict, _ := f.verdict()
	return verdict == ambiguous || verdict == failed
}

// isWithoutResult reports whether the node did not get a result in time, from its own replica or
// from other nodes. Another node should be tried.
func (f attemptFailure) isWithoutResult() bool {
	verdict, _ := f.verdict()
	return f.origin != rejected || verdict == ambiguous || f.reason() == ReasonDeadlineExceeded
}

func (f attemptFailure) reason() Reason { return rowOf(f.Failure).reason }

func (f attemptFailure) verdict() (verdict, delay) {
	switch f.origin {
	case notSent:
		return busy, delay{}
	case noResponse:
		return ambiguous, delay{}
	}
	if f.GetDetail().GetFailedOperation() != "" {
		// The partition gives this answer to every attempt.
		return invalid, delay{}
	}
	switch verdict := rowOf(f.Failure).verdict; verdict {
	case redirected:
		hint := f.GetDetail().GetNotLeader()
		return verdict, delay{none: hint == nil || hint.GetLeaderAddress() != "" || len(hint.GetLeaderNode()) > 0}
	case busy:
		least := time.Duration(f.GetDetail().GetRetryAfterMs()) * time.Millisecond
		return verdict, delay{least: min(least, maxRetryAfter)}
	default:
		return verdict, delay{}
	}
}

func verdictOf(code codes.Code) verdict {
	switch code {
	case codes.InvalidArgument, codes.OutOfRange, codes.Unimplemented, codes.PermissionDenied,
		codes.Unauthenticated, codes.NotFound, codes.AlreadyExists, codes.FailedPrecondition,
		codes.ResourceExhausted:
		return refused
	case codes.Unavailable, codes.DeadlineExceeded, codes.Canceled, codes.Aborted:
		return ambiguous
	default:
		return failed
	}
}

// decide decides what to do after a failed attempt. The history includes it.
func decide(effect effect, history attemptHistory, failure attemptFailure) decision {
	verdict, wait := failure.verdict()
	switch {
	case verdict == redirected && history.redirects > maxImmediateRedirects:
		return decision{}
	case failure.origin == notSent && history.failed == 1:
		// Another endpoint may accept the connection.
		return decision{delay: delay{none: true}}
	case verdict == busy, verdict == redirected:
		return decision{delay: wait}
	case verdict == tableUnknown && history.unknownTable <= maxUnknownTableRetries:
		return decision{}
	case verdict == ambiguous && effect != notIdempotent, verdict == failed && effect == sequenced:
		return decision{}
	default:
		return decision{err: finalError(effect, history, failure)}
	}
}

// finalError returns the error for the caller if there is no further attempt. The history includes
// the last one.
func finalError(effect effect, history attemptHistory, failure attemptFailure) *Error {
	// Only an invalid request was certainly not applied by an earlier attempt either.
	verdict, _ := failure.verdict()
	isAnswer := effect == readOnly || verdict == invalid
	if effect == idempotent {
		// If its repetition is rejected, it has certainly not had its effect.
		isAnswer = verdict != busy && verdict != redirected && verdict != ambiguous
	}
	if history.ambiguous > 0 && !isAnswer {
		message := failure.GetMessage()
		if verdict != ambiguous {
			message = "an earlier attempt may have been applied; the last attempt failed: " + message
		}
		return &Error{Kind: ErrOutcomeUnknown, Reason: ReasonOutcomeUnknown, Message: message}
	}
	switch failure.origin {
	case notSent:
		return &Error{Kind: ErrUnavailable, Message: failure.GetMessage()}
	case noResponse:
		return &Error{Kind: ErrDeadlineExceeded, Message: failure.GetMessage()}
	}
	err := errorOf(failure.Failure)
	if err.Kind == ErrOutcomeUnknown {
		// An operation without side effects has no unknown outcome.
		return &Error{Kind: ErrUnavailable, Message: err.Message}
	}
	return err
}

// backoff returns the delay after this number of failed attempts. It grows exponentially. The jitter
// (from 0 to 1) spreads it, so that callers that failed together do not retry together.
func backoff(failed int, jitter float64) time.Duration {
	doubled := min(minBackoff<<min(max(failed-1, 0), 10), maxBackoff)
	return time.Duration(float64(doubled) * (0.5 + jitter))
}
