"""Adds to counters until the key `stop` exists, and watches them. Any error or wrong count ends it."""

import threading
import time
from concurrent.futures import FIRST_EXCEPTION, ThreadPoolExecutor, wait
from os import _exit
from traceback import print_exception

from common import connect, follow, new_id
from trilith.v1 import kv_pb2 as pb
from trilith.v1.kv_pb2_grpc import KVStub

PREFIX = b"counters/python/"
KEYS = [PREFIX + b"%d" % number for number in range(8)]

kv = KVStub(connect())
is_watching = threading.Event()


def add(key):
    is_watching.wait()
    count = 0
    while not kv.Exists(pb.ExistsRequest(key=b"stop")).exists:
        count += 1
        number = kv.Modify(pb.ModifyRequest(key=key, add=1, request_id=new_id())).number
        assert number == count, f"addition {count} to {key} returned {number}"
        time.sleep(0.05)
    kv.Delete(pb.DeleteRequest(key=key, request_id=new_id()))
    return count


def watch():
    def reset():
        assert not is_watching.is_set(), "the watch could not resume"

    counts = dict.fromkeys(KEYS, 0)
    deleted = set()
    for response in follow(kv, PREFIX, reset):
        if response.items_sent:
            is_watching.set()
        for event in response.events:
            if event.kind == pb.Event.KIND_DELETE:
                deleted.add(event.key)
            else:
                counts[event.key] += 1
                assert int(event.item.value) == counts[event.key], f"event {counts[event.key]} is {event}"
        if len(deleted) == len(KEYS):
            return sum(counts.values())


threads = ThreadPoolExecutor(len(KEYS) + 1)
watcher = threads.submit(watch)
adders = [threads.submit(add, key) for key in KEYS]
for task in wait([watcher, *adders], return_when=FIRST_EXCEPTION).done:
    if task.exception():
        print_exception(task.exception())
        _exit(1)
additions = sum(adder.result() for adder in adders)
assert watcher.result() == additions, f"{watcher.result()} events for {additions} additions"
print(f"{additions} additions, each applied and seen once")
