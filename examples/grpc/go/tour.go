package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"time"

	pb "example.com/app/api/v1"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// tour shows conditions, transactions, pages and errors, and checks its results.
func tour(ctx context.Context, kv pb.KVClient) error {
	key := []byte("{shop}/stock")
	put, err := kv.Put(ctx, &pb.PutRequest{Key: key, Value: []byte("15"), RequestId: rand.Text()})
	if err != nil {
		return err
	}

	// [errors]
	absent := &pb.Condition{Is: &pb.Condition_Exists{Exists: false}}
	_, err = kv.Put(ctx, &pb.PutRequest{Key: key, Condition: absent, RequestId: rand.Text()})
	for _, detail := range status.Convert(err).Details() {
		if info, ok := detail.(*errdetails.ErrorInfo); ok {
			fmt.Println(info.Reason, info.Metadata["currentVersion"])
		}
	}
	// [end]
	if status.Code(err) != codes.Aborted {
		return fmt.Errorf("the condition did not fail: %v", err)
	}

	sell := &pb.ModifyRequest{Key: key, Change: &pb.ModifyRequest_Add{Add: -1}}
	order := &pb.PutRequest{Key: []byte("{shop}/order"), Value: []byte("ann")}
	txn, err := kv.Txn(ctx, &pb.TxnRequest{
		Compares: []*pb.Compare{{Key: key, That: &pb.Compare_VersionEquals{VersionEquals: put.Version}}},
		Then: []*pb.Operation{
			{Operation: &pb.Operation_Modify{Modify: sell}},
			{Operation: &pb.Operation_Put{Put: order}},
		},
		RequestId: rand.Text(),
	})
	if err != nil || !txn.GetSucceeded() || txn.Results[0].GetModify().Number != 14 {
		return errors.Join(fmt.Errorf("the transaction returned %v", txn), err)
	}

	count := 0
	if err := scan(ctx, kv, []byte("{shop}/"), func(*pb.Item) { count++ }); err != nil || count != 2 {
		return errors.Join(fmt.Errorf("the scan found %d items", count), err)
	}
	return nil
}

// scan visits the items of a prefix. After a transient error, it continues with the next page.
func scan(ctx context.Context, kv pb.KVClient, prefix []byte, visit func(*pb.Item)) error {
	var cursor []byte
	for ; ; time.Sleep(200 * time.Millisecond) {
		pages, err := kv.Scan(ctx, &pb.ScanRequest{Prefix: prefix, Cursor: cursor})
		for err == nil {
			var page *pb.ScanResponse
			if page, err = pages.Recv(); err == nil {
				for _, item := range page.Items {
					visit(item)
				}
				if cursor = page.Cursor; len(cursor) == 0 {
					return nil
				}
			}
		}
		if err != io.EOF && !isTransient(err) {
			return err
		}
	}
}
