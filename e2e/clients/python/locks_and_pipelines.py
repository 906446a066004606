"""Tests the locks and the default pipelines of redis-py, with keys in many slots: see application.sh."""

import sys
from concurrent.futures import ThreadPoolExecutor

from redis import Redis
from redis.exceptions import LockNotOwnedError, ResponseError, WatchError

from checks import TIMEOUT, check, check_raises

THREADS = 4
ROUNDS = 10


def locks(client, other):
    lock, rival = client.lock("lock", timeout=1000), other.lock("lock")
    check("acquire", lock.acquire(blocking=False), True)
    check("acquire of a held lock", rival.acquire(blocking=False), False)
    check("locked and owned", [rival.locked(), rival.owned(), lock.owned()], [True, False, True])
    lock.extend(1000)
    check("TTL after extend", 1000 < other.ttl("lock") <= 2000, True)
    lock.reacquire()
    check("TTL after reacquire", 0 < other.ttl("lock") <= 1000, True)
    lock.extend(0.2, replace_ttl=True)
    check("acquire after the timeout", rival.acquire(blocking_timeout=TIMEOUT), True)
    with check_raises("release of an expired lock", LockNotOwnedError):
        lock.release()
    rival.release()
    check("locked after release", lock.locked(), False)


def pipelines(client, other):
    pipe = client.pipeline()
    pipe.set("name", "ada").incr("visits").hset("user", "age", 36).rpush("events", "a", "b")
    pipe.sadd("tags", "new").zadd("scores", {"ada": 1.5}).expire("user", 1000).hgetall("user")
    check("pipeline", pipe.execute(), [True, 1, 1, 2, 1, 1, True, {b"age": b"36"}])
    check("list after a pipeline", other.lrange("events", 0, -1), [b"a", b"b"])
    check("score after a pipeline", other.zscore("scores", "ada"), 1.5)
    before, error, after = pipe.incr("visits").lpush("name", "x").incr("visits").execute(raise_on_error=False)
    check("pipeline with an error", [before, isinstance(error, ResponseError), after], [2, True, 3])
    changes = {
        "name": lambda: other.set("name", "bob"),
        "user": lambda: other.hincrby("user", "age"),
        "absent": lambda: (other.rpush("absent", "x"), other.lpop("absent")),
    }
    for key, change in changes.items():
        pipe.watch("visits", key)
        change()
        pipe.multi()
        with check_raises(f"transaction after a change of the key {key}", WatchError):
            pipe.incr("visits").execute()
    check("after aborted transactions", other.get("visits"), b"3")


def increment_with_lock(client):
    with client.lock("counter-lock", blocking_timeout=TIMEOUT):
        client.set("counter", int(client.get("counter")) + 1)


def transfer_with_watch(client):
    def transfer(pipe):
        source, target = map(int, pipe.mget("source", "target"))
        pipe.multi()
        pipe.set("source", source - 1).set("target", target + 1)

    client.transaction(transfer, "source", "target")


def contention(clients):
    total = THREADS * ROUNDS
    clients[0].mset({"counter": 0, "source": total, "target": 0})
    with ThreadPoolExecutor(THREADS) as pool:
        for operation in (increment_with_lock, transfer_with_watch):
            list(pool.map(operation, clients * (total // len(clients))))
    check("increments with a lock", int(clients[0].get("counter")), total)
    check("transfers with WATCH", list(map(int, clients[1].mget("source", "target"))), [0, total])


def main():
    clients = [Redis.from_url(url) for url in sys.argv[1:]]
    locks(*clients)
    pipelines(*clients)
    contention(clients)


main()
