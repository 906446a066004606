"""Conditions, transactions, pages, a watch and errors, with generated stubs. It checks its results."""

# [imports]
import time

import grpc
from common import TRANSIENT, connect, follow, new_id
from google.rpc import error_details_pb2
from grpc_status import rpc_status
from trilith.v1 import kv_pb2 as pb
from trilith.v1.kv_pb2_grpc import KVStub

kv = KVStub(connect())

# [put]
kv.Put(pb.PutRequest(key=b"greeting", value=b"hello", request_id=new_id()))
response = kv.Get(pb.GetRequest(table="default", key=b"greeting"))
if response.HasField("item"):
    print(response.item.value, response.item.version)


# [condition]
def update(key, change):
    """Replaces a value by `change(value)`, without losing a concurrent update."""
    while True:
        item = kv.Get(pb.GetRequest(key=key)).item  # An absent key has the version 0.
        unchanged = pb.Condition(version=item.version)
        try:
            return kv.Put(pb.PutRequest(key=key, value=change(item.value), condition=unchanged, request_id=new_id()))
        except grpc.RpcError as error:
            if error.code() != grpc.StatusCode.ABORTED:
                raise


# [end]
kv.Put(pb.PutRequest(key=b"large", value=bytes(1 << 20), request_id=new_id()), compression=grpc.Compression.Gzip)
assert kv.Get(pb.GetRequest(key=b"large")).item.value == bytes(1 << 20)
update(b"greeting", bytes.upper)
assert kv.Get(pb.GetRequest(key=b"greeting")).item.value == b"HELLO"
kv.Put(pb.PutRequest(key=b"{bank}/ann", value=b"15", request_id=new_id()))

# [txn]
ann = kv.Get(pb.GetRequest(key=b"{bank}/ann")).item
transfer = pb.TxnRequest(
    compares=[pb.Compare(key=b"{bank}/ann", version_equals=ann.version)],
    then=[
        pb.Operation(modify=pb.ModifyRequest(key=b"{bank}/ann", add=-10)),
        pb.Operation(modify=pb.ModifyRequest(key=b"{bank}/bob", add=10)),
    ],
    otherwise=[pb.Operation(get=pb.GetRequest(key=b"{bank}/ann"))],
    request_id=new_id(),
)
response = kv.Txn(transfer)
if response.succeeded:
    print("Ann has", response.results[0].modify.number)
# [end]
assert response.results[0].modify.number == 5
assert kv.Txn(transfer) == response, "the same id gets the same response"


# [lock]
def acquire(lock):
    """Waits for the lock, and returns its fencing token."""
    while True:
        try:
            absent = pb.Condition(exists=False)
            return kv.Put(pb.PutRequest(key=lock, condition=absent, ttl_ms=10_000, request_id=new_id())).version
        except grpc.RpcError as error:
            if error.code() != grpc.StatusCode.ABORTED:
                raise
        while kv.Exists(pb.ExistsRequest(key=lock, await_deletion=True)).exists:
            pass


lock = b"{bank}/lock"
token = acquire(lock)
held = pb.Condition(version=token)

renew = pb.Renew(lifetime=pb.Lifetime(ttl_ms=10_000), keep_version=True)
kv.Modify(pb.ModifyRequest(key=lock, renew=renew, condition=held, request_id=new_id()), timeout=2)

fenced = pb.TxnRequest(
    compares=[pb.Compare(key=lock, version_equals=token)],
    then=[pb.Operation(modify=pb.ModifyRequest(key=b"{bank}/bob", add=1))],
    request_id=new_id(),
)
if not kv.Txn(fenced).succeeded:
    raise RuntimeError("the lock was lost")

kv.Delete(pb.DeleteRequest(key=lock, condition=held, request_id=new_id()))


# [scan]
def scan(prefix):
    cursor = b""
    while True:
        try:
            for page in kv.Scan(pb.ScanRequest(prefix=prefix, cursor=cursor)):
                yield from page.items
                if not page.cursor:
                    return
                cursor = page.cursor
        except grpc.RpcError as error:
            if error.code() not in TRANSIENT:
                raise
        time.sleep(0.2)


# [end]
assert [item.key for item in scan(b"{bank}/")] == [b"{bank}/ann", b"{bank}/bob"]

# [cache]
cache = {}
for response in follow(kv, b"{bank}/", cache.clear):
    for event in response.events:
        if event.HasField("item"):
            cache[event.key] = event.item.value
        else:
            cache.pop(event.key, None)
    # [end]
    if response.items_sent:
        assert cache[b"{bank}/ann"] == b"5"
        kv.Delete(pb.DeleteRequest(key=b"{bank}/ann", request_id=new_id()))
    elif response.token and b"{bank}/ann" not in cache:
        break

# [errors]
try:
    kv.Put(pb.PutRequest(key=b"greeting", condition=pb.Condition(exists=False), request_id=new_id()))
except grpc.RpcError as error:
    status = rpc_status.from_call(error)  # None if the library has failed the call itself.
    info = error_details_pb2.ErrorInfo()
    if status and any(detail.Unpack(info) for detail in status.details):
        print(info.reason, info.metadata["currentVersion"])
# [end]
assert info.reason == "CONDITION_NOT_MET"
