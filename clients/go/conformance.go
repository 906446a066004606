package trilith

import (
	"fmt"

	spb "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"trilith.dev/client/internal/conformance"
	"trilith.dev/client/internal/wire"
)

func init() {
	conformance.Decide = nameDecision
	conformance.ErrorOf = func(failure conformance.Failure) error {
		return errorOf(attemptOf(failure).Failure)
	}
}

func nameDecision(
	effectName string, earlier []conformance.Failure, last conformance.Failure, isAtDeadline bool,
) string {
	effect := map[string]effect{
		"read_only": readOnly, "idempotent": idempotent, "sequenced": sequenced, "not_idempotent": notIdempotent,
	}[effectName]
	history, failure := attemptHistory{}, attemptOf(last)
	for _, failure := range earlier {
		history.record(attemptOf(failure))
	}
	history.record(failure)
	if isAtDeadline {
		return string(finalError(effect, history, failure).Kind)
	}
	switch decision := decide(effect, history, failure); {
	case decision.err != nil:
		return string(decision.err.Kind)
	case decision.delay.none:
		return "immediately"
	case decision.delay.least > 0:
		return fmt.Sprintf("%d ms", decision.delay.least.Milliseconds())
	default:
		return "backoff"
	}
}

func attemptOf(failure conformance.Failure) attemptFailure {
	switch {
	case failure.NotSent:
		return attemptFailure{origin: notSent, Failure: &wire.Failure{}}
	case failure.NoResponse:
		return attemptFailure{origin: noResponse, Failure: &wire.Failure{}}
	}
	// As gRPC does, the details are used if they can be decoded.
	result := &spb.Status{}
	if len(failure.Details) == 0 || proto.Unmarshal(failure.Details, result) != nil {
		result = &spb.Status{Code: failure.Code, Message: failure.Message}
	}
	return attemptFailure{origin: rejected, Failure: failureOf(status.FromProto(result))}
}
