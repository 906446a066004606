package trilith

import (
	"cmp"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/stats"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"trilith.dev/client/internal/wire"
)

const (
	// A write is not retried after this time. Nodes store responses for ten minutes by their own
	// clocks, and the difference allows for clock skew.
	maxWriteAge = 5 * time.Minute
	// A retry starts only if this time is left, or a tenth of the call's time if that is less. A later
	// retry could time out before its response, and replace a definite error with an unknown outcome.
	retryMargin = 200 * time.Millisecond
	// The type of the typed reason in the details of a status.
	errorDetailType = "type.googleapis.com/trilith.v1.ErrorDetail"
)

// call is the state of one call between its attempts.
type call struct {
	*core
	// The leader of this key is called first. Without a key, any node.
	table, key string
	hasKey     bool
	// Identifies a write. It is a part of the request, and each attempt updates it. Nil: the call has
	// no sequence number.
	sequence *wire.Sequence
	ticket   ticket
	effect   effect
	// 0: that of the client.
	attemptTimeout time.Duration

	started        time.Time
	attemptStarted time.Time
	deadline       time.Time
	history        attemptHistory
	// The node of the last attempt.
	address string
	// The leader that the last response named.
	redirect string
	// The node of the last attempt asked for a pause. Another node may be able to help.
	busy bool
}

// unary makes a call with one response, until it has a result. A write has a sequence, which is a
// part of the request.
func (t *Table) unary(
	ctx context.Context, key, method string, request proto.Message, sequence *wire.Sequence,
	response proto.Message,
) error {
	call := t.newCall(key)
	if sequence != nil {
		call.number(sequence, 1)
		defer t.core.sequences.end(call.ticket)
	}
	return call.run(ctx, method, request, response)
}

func (t *Table) newCall(key string) *call {
	return &call{core: t.core, table: t.name, key: key, hasKey: true}
}

// number gives a write its sequence number.
func (c *call) number(sequence *wire.Sequence, responses int) {
	c.sequence, c.effect = sequence, sequenced
	c.ticket = c.sequences.begin(uint64(responses))
	sequence.ClientId = c.ticket.session.client
	sequence.Number = c.ticket.sequence
}

// run makes attempts until there is a result.
func (c *call) run(ctx context.Context, method string, request, response proto.Message) error {
	c.started = time.Now()
	deadline, hasDeadline := ctx.Deadline()
	if !hasDeadline {
		deadline = c.started.Add(c.options.deadline)
	}
	if latest := c.started.Add(maxWriteAge); c.sequence != nil && deadline.After(latest) {
		deadline = latest
	}
	c.deadline = deadline
	c.attemptTimeout = cmp.Or(c.attemptTimeout, c.options.attemptTimeout)
	if c.effect == notIdempotent {
		// A call that cannot be repeated gains nothing from a shorter timeout.
		c.attemptTimeout = time.Until(deadline)
	}
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	for {
		c.choose(ctx)
		if c.sequence != nil {
			c.sequence.LowestUnacknowledged = c.sequences.lowestInFlight(c.ticket)
			c.sequence.Attempt = c.history.ambiguous
			c.sequence.AgeMs = uint64(time.Since(c.started).Milliseconds())
		}
		failure := c.throttled(ctx, method, request, response)
		if failure == nil {
			c.connections.trust(c.address)
			return nil
		}
		if err := c.afterFailure(ctx, *failure); err != nil {
			return err
		}
	}
}

// choose sets the node for the next attempt.
func (c *call) choose(ctx context.Context) {
	current, last := c.freshMap(ctx, min(mapTimeout, c.attemptTimeout)), c.address
	c.attemptStarted = time.Now()
	c.address, c.redirect = c.redirect, ""
	if c.address == "" && c.hasKey {
		leader := current.leaderOf(c.table, c.key)
		if !c.connections.isSuspect(leader) && !(c.busy && leader == last) {
			c.address = leader
		}
	}
	if c.address == "" {
		c.address = c.anyNode(last)
	}
}

// afterFailure returns when it is time for the next attempt, or the error if there will be none.
func (c *call) afterFailure(ctx context.Context, failure attemptFailure) error {
	if c.effect == readOnly {
		// A read that is slow on all nodes must get through.
		waited := min(time.Since(c.attemptStarted), c.attemptTimeout)
		c.attemptTimeout = max(c.attemptTimeout, 2*waited)
	}
	c.history.record(failure)
	c.learn(failure, ctx.Err() != nil)
	decision := decide(c.effect, c.history, failure)
	if decision.err != nil {
		return decision.err
	}
	if ctx.Err() != nil {
		return c.giveUp(ctx.Err(), failure)
	}
	pause := time.Duration(0)
	if !decision.delay.none {
		pause = max(backoff(c.history.failed, rand.Float64()), decision.delay.least)
	}
	margin := min(retryMargin, c.deadline.Sub(c.started)/10)
	if pause+margin >= time.Until(c.deadline) {
		return c.giveUp(context.DeadlineExceeded, failure)
	}
	select {
	case <-time.After(pause):
		return nil
	case <-ctx.Done():
		return c.giveUp(ctx.Err(), failure)
	case <-c.connections.lifetime.Done():
		return c.giveUp(errClosed, failure)
	}
}

// giveUp returns the error of a call that has no time left for another attempt.
func (c *call) giveUp(cause error, failure attemptFailure) error {
	err := finalError(c.effect, c.history, failure)
	if errors.Is(cause, context.Canceled) && err.Kind != ErrOutcomeUnknown {
		return cause
	}
	err.cause = cause
	return err
}

// learn uses what a failure says about the cluster.
func (c *call) learn(failure attemptFailure, isCutOff bool) {
	if failure.isWithoutResult() {
		c.connections.suspect(failure.connection, isCutOff)
		if !isCutOff {
			c.maps.expire()
		}
	}
	row := rowOf(failure.Failure)
	// In an overload, another node would forward the call, which costs both of them more.
	c.busy = row.verdict == busy && row.reason != ReasonOverloaded
	switch row.reason {
	case ReasonNotLeader:
		c.maps.expire()
		address := failure.GetDetail().GetNotLeader().GetLeaderAddress()
		if c.options.checkAddress(address) == nil && !c.connections.isSuspect(address) {
			c.redirect = address
		}
	case ReasonWrongEpoch:
		c.maps.expire()
	}
}

// throttled makes an attempt, unless it is for a key on an overloaded node that has enough calls.
func (c *call) throttled(ctx context.Context, method string, request, response proto.Message) *attemptFailure {
	attempt := func() *attemptFailure { return c.invoke(ctx, method, request, response) }
	if !c.hasKey {
		return attempt()
	}
	return c.connections.throttle(c.address).run(attempt)
}

// invoke makes one attempt at a call with one response.
func (c *call) invoke(ctx context.Context, method string, request, response proto.Message) *attemptFailure {
	ctx, cancel := context.WithTimeout(ctx, c.attemptTimeout)
	defer cancel()
	connection, err := c.connections.use(c.address)
	if err != nil {
		return withoutResponse(notSent, nil, err.Error())
	}
	defer c.connections.release(connection)
	ctx, progress := withProgress(ctx)
	return progress.failure(connection, connection.Invoke(ctx, "/trilith.v1."+method, request, response))
}

// stream is an open stream of responses.
type stream struct {
	grpc.ClientStream
	connections *connections
	connection  *connection
	progress    *progress
	cancel      context.CancelFunc
}

// open starts a stream and sends its first request. The caller must close it.
func (c *core) open(
	ctx context.Context, address, method string, request proto.Message, timeout time.Duration,
) (*stream, *attemptFailure) {
	connection, err := c.connections.use(address)
	if err != nil {
		return nil, withoutResponse(notSent, nil, err.Error())
	}
	ctx, cancel := context.WithCancel(ctx)
	ctx, progress := withProgress(ctx)
	opened := &stream{connections: c.connections, connection: connection, progress: progress, cancel: cancel}
	// The node must accept the stream in time. The responses can take longer.
	timer := time.AfterFunc(timeout, cancel)
	defer timer.Stop()
	description := &grpc.StreamDesc{ServerStreams: true, ClientStreams: method == watchMethod}
	opened.ClientStream, err = connection.NewStream(ctx, description, "/trilith.v1."+method)
	if err == nil {
		// If one of these fails, the first response has the reason.
		_ = opened.SendMsg(request)
		_, _ = opened.Header()
		return opened, nil
	}
	opened.close()
	return nil, progress.failure(connection, err)
}

// receive waits for the next response, or for the end of the stream.
func (s *stream) receive(
	response proto.Message, timeout time.Duration,
) (failure *attemptFailure, isEnd bool) {
	timer := time.AfterFunc(timeout, s.cancel)
	defer timer.Stop()
	err := s.RecvMsg(response)
	if errors.Is(err, io.EOF) {
		return nil, true
	}
	return s.progress.failure(s.connection, err), false
}

func (s *stream) close() {
	s.cancel()
	s.connections.release(s.connection)
}

// readOne opens a stream for its first response.
func (c *core) readOne(
	ctx context.Context, address, method string, request, response proto.Message, timeout time.Duration,
) *attemptFailure {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	opened, failure := c.open(ctx, address, method, request, timeout)
	if failure != nil {
		return failure
	}
	defer opened.close()
	failure, isEnd := opened.receive(response, timeout)
	if isEnd {
		return withoutResponse(noResponse, opened.connection, "there was no response")
	}
	return failure
}

// progress says how far an attempt came. The errors of gRPC do not tell whether a node or this
// process has created them.
type progress struct {
	// The request was passed to the connection.
	sent atomic.Bool
	// The node has ended the call with a status.
	answered atomic.Bool
}

type progressKey struct{}

func withProgress(ctx context.Context) (context.Context, *progress) {
	progress := &progress{}
	return context.WithValue(ctx, progressKey{}, progress), progress
}

// failure interprets the error of an attempt.
func (p *progress) failure(connection *connection, err error) *attemptFailure {
	if err == nil {
		return nil
	}
	result := status.Convert(err)
	if p.answered.Load() {
		return &attemptFailure{origin: rejected, Failure: failureOf(result), connection: connection}
	}
	if strings.HasPrefix(result.Message(), "grpc: error while marshaling") {
		refusal := &wire.Failure{Code: int32(codes.InvalidArgument), Message: result.Message()}
		return &attemptFailure{origin: rejected, Failure: refusal}
	}
	message := connection.address + ": " + result.Message()
	if code := result.Code(); code == codes.Canceled || code == codes.DeadlineExceeded {
		message = connection.address + " did not respond in time"
	}
	if p.sent.Load() {
		return withoutResponse(noResponse, connection, message)
	}
	return withoutResponse(notSent, connection, message)
}

func withoutResponse(origin origin, connection *connection, message string) *attemptFailure {
	return &attemptFailure{origin: origin, Failure: &wire.Failure{Message: message}, connection: connection}
}

// failureOf converts a status from a node, with its typed reason if it has one.
func failureOf(result *status.Status) *wire.Failure {
	failure := &wire.Failure{Code: int32(result.Code()), Message: result.Message()}
	for _, detail := range result.Proto().GetDetails() {
		reason := &wire.ErrorDetail{}
		if detail.GetTypeUrl() == errorDetailType && proto.Unmarshal(detail.GetValue(), reason) == nil {
			failure.Detail = reason
			break
		}
	}
	return failure
}

// progressRecorder records the progress of attempts.
type progressRecorder struct{}

// TagRPC implements stats.Handler.
func (progressRecorder) TagRPC(ctx context.Context, _ *stats.RPCTagInfo) context.Context { return ctx }

// HandleRPC implements stats.Handler.
func (progressRecorder) HandleRPC(ctx context.Context, event stats.RPCStats) {
	progress, isKnown := ctx.Value(progressKey{}).(*progress)
	if !isKnown {
		return
	}
	switch event.(type) {
	case *stats.OutPayload:
		progress.sent.Store(true)
	case *stats.InTrailer:
		progress.answered.Store(true)
	}
}

// TagConn implements stats.Handler.
func (progressRecorder) TagConn(ctx context.Context, _ *stats.ConnTagInfo) context.Context {
	return ctx
}

// HandleConn implements stats.Handler.
func (progressRecorder) HandleConn(context.Context, stats.ConnStats) {}
