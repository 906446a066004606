package trilith

import (
	"fmt"
	"strings"

	"google.golang.org/grpc/codes"

	"trilith.dev/client/internal/wire"
)

// ErrorKind says why a call failed. Compare it with errors.Is:
//
//	if errors.Is(err, trilith.ErrOutcomeUnknown) { ... }
type ErrorKind string

// The kinds of errors. Nothing was done, except after [ErrOutcomeUnknown], and by a script
// before its [ErrCommand].
const (
	// The request is invalid, independent of the cluster's state.
	ErrInvalidArgument ErrorKind = "InvalidArgument"
	// A limit was exceeded. See the fields What, Limit and Actual of [Error].
	ErrOverLimit ErrorKind = "OverLimit"
	// The keys of an atomic batch or a transaction are in different slots. Give keys that change
	// together a common {tag}.
	ErrCrossSlot ErrorKind = "CrossSlot"
	// The table does not exist. See the field Table of [Error].
	ErrUnknownTable ErrorKind = "UnknownTable"
	// Something else than a table, such as an index, does not exist.
	ErrNotFound ErrorKind = "NotFound"
	// The object to create exists already.
	ErrAlreadyExists ErrorKind = "AlreadyExists"
	// The new or the stored value has the wrong type for the operation, or violates a constraint of
	// the table.
	ErrUnsuitable ErrorKind = "Unsuitable"
	// The key holds a collection. Only [Table.Command] reads and changes its elements. errors.Is also
	// finds [ErrUnsuitable].
	ErrWrongType ErrorKind = "WrongType"
	// Another key with the same {tag} has the same value in a unique index. See the fields Index and
	// Key of [Error].
	ErrUniqueViolation ErrorKind = "UniqueViolation"
	// The condition of an operation in a transaction or an atomic batch does not hold. See the field
	// Operation of [Error].
	ErrConditionNotMet ErrorKind = "ConditionNotMet"
	// A Redis command has replied with an error. See the field Code of [Error].
	ErrCommand ErrorKind = "Command"
	// The cluster's state does not allow the operation.
	ErrFailedPrecondition ErrorKind = "FailedPrecondition"
	// A quota or the capacity of the cluster is reached.
	ErrResourceExhausted ErrorKind = "ResourceExhausted"
	// The user does not have the right to do this, or the user name or the secret is wrong.
	ErrPermissionDenied ErrorKind = "PermissionDenied"
	// The read snapshot of a scan or query has expired. Restart it.
	ErrSnapshotExpired ErrorKind = "SnapshotExpired"
	// The cursor of a scan or query cannot be used.
	ErrBadCursor ErrorKind = "BadCursor"
	// The resume token of a watch is damaged, or belongs to another table.
	ErrBadToken ErrorKind = "BadToken"
	// The changes after the position of a watch are no longer available. Start it again with
	// [WithItems], or use [RestartIfCompacted].
	ErrCompacted ErrorKind = "Compacted"
	// Another write has used the same client id and sequence number: two machines that were restored
	// from one snapshot share a client. Create a new client in each of them.
	ErrSequenceReused ErrorKind = "SequenceReused"
	// No node could run the operation within the deadline.
	ErrUnavailable ErrorKind = "Unavailable"
	// There was no response to a read within the deadline.
	ErrDeadlineExceeded ErrorKind = "DeadlineExceeded"
	// It is unknown whether the write was applied. It may still be applied later. Read the key to
	// see, or make the next write conditional.
	ErrOutcomeUnknown ErrorKind = "OutcomeUnknown"
	// An unexpected error of the node.
	ErrInternal ErrorKind = "Internal"
)

// Error returns the name of the kind.
func (kind ErrorKind) Error() string { return string(kind) }

// Reason is the cause of an error. A kind of errors can have several reasons.
type Reason string

// LimitName names a limit that a request can exceed. "UNSPECIFIED": this client does not know it.
type LimitName string

// Error is the error of a call. Find it with errors.As to read its fields. The error of a cancelled
// call is context.Canceled instead, unless the outcome of a write is unknown: then errors.Is finds
// both.
type Error struct {
	Kind    ErrorKind
	Message string
	// Empty: the error is not from a node, or this client does not know its reason.
	Reason Reason

	// The operation at which a transaction or an atomic batch was rolled back, such as "then[1]",
	// "otherwise[0]" or "operations[2]".
	Operation string
	// The first word of the message of [ErrCommand], such as "WRONGTYPE".
	Code string
	// The table of [ErrUnknownTable].
	Table string
	// The index of [ErrUniqueViolation], and the key that already has the value.
	Index, Key string
	// The limit of [ErrOverLimit], and the actual size.
	What          LimitName
	Limit, Actual uint64
	// The partition of [ErrCompacted], the position of the watch, and the oldest possible one.
	Partition, Requested, Oldest uint64

	// The version of the key of [ErrConditionNotMet].
	currentVersion uint64
	// Why there were no further attempts: an error of the context.
	cause error
}

// Error returns the kind and the message.
func (e *Error) Error() string { return fmt.Sprintf("trilith: %s: %s", e.Kind, e.Message) }

// Is reports whether target is the kind of this error.
func (e *Error) Is(target error) bool {
	return target == e.Kind || target == ErrUnsuitable && e.Kind == ErrWrongType
}

// Unwrap returns the error of the context that ended the call, if there is one.
func (e *Error) Unwrap() error { return e.cause }

// row is a row of the table of errors.
type row struct {
	reason  Reason
	verdict verdict
	kind    ErrorKind
}

// rowOfCode returns the row for a status of a proxy, of the gRPC library or of a newer node.
func rowOfCode(code int32) row {
	return row{verdict: verdictOf(codes.Code(code)), kind: kindOf(codes.Code(code))}
}

// errorOf converts a failure, without the history of the call.
func errorOf(failure *wire.Failure) *Error {
	row := rowOf(failure)
	detail := failure.GetDetail()
	return &Error{
		Kind:      row.kind,
		Message:   failure.GetMessage(),
		Reason:    row.reason,
		Operation: detail.GetFailedOperation(),
		Table:     detail.GetUnknownTable().GetTable(),
		Index:     detail.GetUniqueViolation().GetIndex(),
		Key:       string(detail.GetUniqueViolation().GetKey()),
		What:      limitOf(detail.GetOverLimit()),
		Limit:     detail.GetOverLimit().GetLimit(),
		Actual:    detail.GetOverLimit().GetActual(),
		Partition: detail.GetCompacted().GetPartition(),
		Requested: detail.GetCompacted().GetRequested(),
		Oldest:    detail.GetCompacted().GetOldest(),

		currentVersion: detail.GetConditionNotMet().GetCurrentVersion(),
	}
}

func limitOf(over *wire.OverLimit) LimitName {
	if over == nil {
		return ""
	}
	if name, isKnown := wire.Limit_name[int32(over.GetWhat())]; isKnown {
		return LimitName(strings.TrimPrefix(name, "LIMIT_"))
	}
	return "UNSPECIFIED"
}

func kindOf(code codes.Code) ErrorKind {
	switch code {
	case codes.InvalidArgument, codes.OutOfRange, codes.Unimplemented:
		return ErrInvalidArgument
	case codes.NotFound:
		return ErrNotFound
	case codes.AlreadyExists:
		return ErrAlreadyExists
	case codes.FailedPrecondition:
		return ErrFailedPrecondition
	case codes.ResourceExhausted:
		return ErrResourceExhausted
	case codes.PermissionDenied, codes.Unauthenticated:
		return ErrPermissionDenied
	case codes.Unavailable, codes.Aborted, codes.Canceled:
		return ErrUnavailable
	case codes.DeadlineExceeded:
		return ErrDeadlineExceeded
	default:
		return ErrInternal
	}
}
