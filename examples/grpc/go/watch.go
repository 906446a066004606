package main

import (
	"context"
	"io"
	"slices"
	"time"

	pb "example.com/app/api/v1"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// [watch]
// follow passes the items of a prefix to apply, and then their changes. It calls reset before the items.
func follow(ctx context.Context, kv pb.KVClient, prefix []byte, reset func(), apply func(*pb.WatchResponse)) error {
	interests := []*pb.Interest{{Which: &pb.Interest_Prefix{Prefix: prefix}}}
	isClear := func(event *pb.Event) bool { return event.Kind == pb.Event_KIND_CLEAR }
	var token []byte
	watch := func() error {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		stream, err := kv.Watch(ctx)
		if err != nil {
			return err
		}
		begin := &pb.BeginWatch{Interests: interests, Token: token, WithItems: len(token) == 0}
		_ = stream.Send(&pb.WatchRequest{Request: &pb.WatchRequest_Begin{Begin: begin}}) // Recv has its error.
		for {
			response, err := stream.Recv()
			if err != nil {
				return err
			}
			if slices.ContainsFunc(response.Events, isClear) {
				return status.Error(codes.OutOfRange, "the table was cleared")
			}
			apply(response)
			token = response.Token
		}
	}
	for ; ; time.Sleep(200 * time.Millisecond) {
		if len(token) == 0 {
			reset()
		}
		if err := watch(); status.Code(err) == codes.OutOfRange { // The changes since the token are gone.
			token = nil
		} else if err != io.EOF && !isTransient(err) {
			return err
		}
	}
}

func isTransient(err error) bool {
	return status.Code(err) == codes.Unavailable || status.Code(err) == codes.Unknown
}
