package trilith

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	spb "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/known/anypb"

	"trilith.dev/client/internal/wire"
)

// maxDelay is how late a call may end on a busy machine. A call that ignores a cancellation or its
// deadline is at least twice as late.
const maxDelay = 500 * time.Millisecond

// checksLimits says whether maxDelay is enforced. Only `make bench-limits` does that.
var checksLimits = os.Getenv("E2E_LIMITS") == "yes"

// startNode starts a node that answers all calls with this function, and returns its address.
func startNode(t *testing.T, answer func(method string, stream grpc.ServerStream) error) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, stream grpc.ServerStream) error {
		method, _ := grpc.MethodFromServerStream(stream)
		return answer(method, stream)
	}))
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(server.Stop)
	return listener.Addr().String()
}

// silent does not answer until the caller gives up.
func silent(_ string, stream grpc.ServerStream) error {
	<-stream.Context().Done()
	return stream.Context().Err()
}

func connect(t *testing.T, endpoint string, options ...Option) *Client {
	client, err := Connect(endpoint, append([]Option{UseMap(false)}, options...)...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(client.Close)
	return client
}

func TestACancelledCallEndsAtOnce(t *testing.T) {
	// A call that ignores its cancellation hangs.
	client := connect(t, startNode(t, silent), Deadline(time.Hour), AttemptTimeout(time.Hour))
	calls := map[string]func(context.Context) error{
		"get": func(ctx context.Context) error { _, err := client.Get(ctx, "k"); return err },
		"put": func(ctx context.Context) error { _, err := client.Put(ctx, "k", nil); return err },
		"scan": func(ctx context.Context) error {
			for _, err := range client.Scan(ctx) {
				return err
			}
			return nil
		},
		"lock":  func(ctx context.Context) error { _, err := client.Lock(ctx, "k"); return err },
		"watch": func(ctx context.Context) error { _, err := client.Watch(ctx); return err },
	}
	for name, call := range calls {
		ctx, cancel := context.WithCancel(t.Context())
		cancelled := make(chan time.Time, 1)
		time.AfterFunc(100*time.Millisecond, func() { cancelled <- time.Now(); cancel() })
		err := call(ctx)
		if late := time.Since(<-cancelled); checksLimits && late > maxDelay {
			t.Errorf("%s ended %v after it was cancelled", name, late)
		}
		isWrite := name == "put" || name == "lock"
		if !errors.Is(err, context.Canceled) || errors.Is(err, ErrOutcomeUnknown) != isWrite {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestDeadlinesHold(t *testing.T) {
	// The system accepts connections for this listener, but nothing reads them.
	stopped, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { stopped.Close() })
	deadline := 2 * time.Second
	for endpoint, expected := range map[string][2]ErrorKind{
		"127.0.0.1:1":             {ErrUnavailable, ErrUnavailable},
		stopped.Addr().String():   {ErrUnavailable, ErrUnavailable},
		startNode(t, silent):      {ErrDeadlineExceeded, ErrOutcomeUnknown},
		startNode(t, refuseCalls): {ErrUnavailable, ErrUnavailable},
	} {
		t.Run(endpoint, func(t *testing.T) {
			t.Parallel()
			client := connect(t, endpoint, Deadline(deadline), AttemptTimeout(1500*time.Millisecond))
			started := time.Now()
			_, read := client.Get(t.Context(), "k")
			_, written := client.Put(t.Context(), "k", nil)
			if late := time.Since(started) - 2*deadline; checksLimits && late > maxDelay {
				t.Errorf("%s: the calls ended %v after their deadlines", endpoint, late)
			}
			if !errors.Is(read, expected[0]) || !errors.Is(written, expected[1]) {
				t.Errorf("%s: %v, %v", endpoint, read, written)
			}
		})
	}
}

// refuseCalls answers as a node that has no leader for the partition.
func refuseCalls(_ string, _ grpc.ServerStream) error {
	detail := &wire.ErrorDetail{Reason: wire.Reason_REASON_WRITE_QUEUE_FULL, RetryAfterMs: 5}
	return rejection(codes.Unavailable, detail)
}

// rejection returns an error as a node sends it.
func rejection(code codes.Code, detail *wire.ErrorDetail) error {
	encoded, err := proto.Marshal(detail)
	if err != nil {
		return err
	}
	details := []*anypb.Any{{TypeUrl: errorDetailType, Value: encoded}}
	return status.ErrorProto(&spb.Status{Code: int32(code), Details: details})
}

func TestAFailedConditionIsAResultUnlessTheCallIsAtomic(t *testing.T) {
	detail := &wire.ErrorDetail{
		Reason: wire.Reason_REASON_CONDITION_NOT_MET,
		Detail: &wire.ErrorDetail_ConditionNotMet{ConditionNotMet: &wire.ConditionNotMet{CurrentVersion: 7}},
	}
	client := connect(t, startNode(t, func(method string, stream grpc.ServerStream) error {
		batch := &wire.BatchRequest{}
		if method != "/trilith.v1.KV/Batch" || stream.RecvMsg(batch) != nil || batch.GetAtomic() {
			return rejection(codes.Aborted, detail)
		}
		failure := &wire.Result_Failure{Failure: &wire.Failure{Code: int32(codes.Aborted), Detail: detail}}
		return stream.SendMsg(&wire.BatchResponse{Results: []*wire.Result{{Result: failure}}})
	}))
	ctx := t.Context()
	if put, err := client.Put(ctx, "k", nil, IfAbsent()); err != nil || put != (PutResult{Version: 7}) {
		t.Error(put, err)
	}
	if deleted, err := client.Delete(ctx, "k", IfVersion(1)); err != nil || deleted != (DeleteResult{Version: 7}) {
		t.Error(deleted, err)
	}
	if added, err := client.Add(ctx, "k", 1, IfAbsent()); err != nil || added != (AddResult{Version: 7}) {
		t.Error(added, err)
	}
	put := Put("k", nil, IfAbsent())
	if results, err := client.Batch(ctx, put); err != nil || !slices.Equal(results, []Result{{Version: 7}}) {
		t.Error(results, err)
	}
	if _, err := client.BatchAtomic(ctx, put); !errors.Is(err, ErrConditionNotMet) {
		t.Error(err)
	}
}

func TestAProgramCanRegisterItsOwnStubs(t *testing.T) {
	if _, err := protoregistry.GlobalFiles.FindFileByPath("trilith/v1/kv.proto"); err == nil {
		t.Error("the client has registered the public file")
	}
	if _, err := protoregistry.GlobalTypes.FindMessageByURL(errorDetailType); err == nil {
		t.Error("the client has registered a public message")
	}
}

func TestNoGoroutineIsLeftAfterClose(t *testing.T) {
	address := startNode(t, silent)
	client := connect(t, address, Deadline(100*time.Millisecond), AttemptTimeout(20*time.Millisecond))
	_, _ = client.Get(t.Context(), "k")
	if _, err := client.Watch(t.Context()); err == nil {
		t.Error("a silent node started a watch")
	}
	client.Close()
	if _, err := client.Get(t.Context(), "k"); !errors.Is(err, ErrUnavailable) {
		t.Errorf("after Close: %v", err)
	}
	// The goroutines of gRPC's client have its functions on their stacks. Those of the server do not.
	stacks := make([]byte, 1<<20)
	var left []string
	for range 1000 {
		left = nil
		for stack := range strings.SplitSeq(string(stacks[:runtime.Stack(stacks, true)]), "\n\n") {
			if strings.Contains(stack, "http2Client") || strings.Contains(stack, "ClientConn") {
				left = append(left, stack)
			}
		}
		if len(left) == 0 {
			return
		}
		time.Sleep(10 * time.Millisecond)
	}
	t.Errorf("left after Close:\n%s", strings.Join(left, "\n\n"))
}

func TestClosingTheClientEndsItsLocks(t *testing.T) {
	client := connect(t, startNode(t, func(_ string, stream grpc.ServerStream) error {
		return stream.SendMsg(&wire.PutResponse{Version: 1})
	}))
	lock, err := client.Lock(t.Context(), "k", TTL(time.Hour))
	if err != nil || !lock.Held() {
		t.Fatal(lock, err)
	}
	client.Close()
	if lock.Context().Err() == nil || lock.Held() {
		t.Error("the lock is still held")
	}
	if _, err := client.Lock(t.Context(), "k"); !errors.Is(err, ErrUnavailable) {
		t.Errorf("after Close: %v", err)
	}
}

func TestInvalidOptionsAreRejected(t *testing.T) {
	client := connect(t, "127.0.0.1:9", Deadline(time.Millisecond))
	for _, options := range [][]PutOption{{TTL(60)}, {Content(7)}, {IfVersion(1), IfExists()}} {
		if _, err := client.Put(t.Context(), "k", nil, options...); !errors.Is(err, ErrInvalidArgument) {
			t.Errorf("%v: %v", options, err)
		}
	}
	if _, err := client.Delete(t.Context(), "k", IfVersion(1), IfExists()); !errors.Is(err, ErrInvalidArgument) {
		t.Error(err)
	}
	_, touch := client.Get(t.Context(), "k", Touch(60))
	_, snapshot := client.ScanPage(t.Context(), Snapshot(60))
	_, query := client.Count(t.Context(), "i", Equals("a"), From("b"))
	_, watch := client.Watch(t.Context(), Key("a"), Prefix("b"))
	_, value := client.PutJSON(t.Context(), "k", make(chan int))
	for number, err := range []error{touch, snapshot, query, watch, value} {
		if !errors.Is(err, ErrInvalidArgument) {
			t.Errorf("call %d: %v", number, err)
		}
	}
	for _, argument := range []any{nil, true, time.Second, []string{"a"}} {
		if _, err := client.Command(t.Context(), "SET", "k", argument); !errors.Is(err, ErrInvalidArgument) {
			t.Errorf("%v: %v", argument, err)
		}
	}
}

func TestAPrintedClientHasNoSecret(t *testing.T) {
	client := connect(t, "127.0.0.1:9", User("ann", "marked"))
	printed := fmt.Sprintf("%+v %#v", client, client.Table("t"))
	if strings.Contains(printed, "marked") || strings.Contains(printed, "Basic") {
		t.Error(printed)
	}
}
