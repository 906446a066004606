"""Tests the operations of redis-py: rounds.py (plain|asyncio|cluster) ADDRESS...

With --survive it writes one key after another until its standard input is closed, while a node is
killed. Then it checks that every acknowledged key exists. It prints the number of acknowledged
writes after every ten, so that the caller can follow the progress.
"""

import asyncio
import os
import sys
import threading
import time

import redis
import redis.asyncio
from redis.backoff import ExponentialBackoff
from redis.cluster import ClusterNode, RedisCluster
from redis.retry import Retry

# Only `make bench-limits` enforces limits on time. Otherwise they only end hangs.
CHECKS_LIMITS = os.environ.get("E2E_LIMITS") == "yes"
EXPIRY_TIMEOUT = 5 if CHECKS_LIMITS else 240
# How long a client may take to recover after a node is killed, in seconds.
RECOVERY_TIMEOUT = 30 if CHECKS_LIMITS else 240
PROGRESS_INTERVAL = 10
# The pause after each write. The nodes and the other clients need the processors too.
PAUSE = 0.01


def check(description, actual, expected):
    if actual != expected:
        sys.exit(f"{description}: {actual!r}, expected {expected!r}")


def host_and_port(address):
    host, port = address.rsplit(":", 1)
    return host, int(port)


def open_plain(addresses, **options):
    host, port = host_and_port(addresses[0])
    return redis.Redis(host=host, port=port, socket_timeout=10, **options)


def open_cluster(addresses, **options):
    nodes = [ClusterNode(*host_and_port(address)) for address in addresses]
    return RedisCluster(startup_nodes=nodes, socket_timeout=10, **options)


def single_keys(client, name):
    key = f"{name}-greeting"
    client.delete(key)
    check("set", client.set(key, b"hello \x00\xff"), True)
    check("get", client.get(key), b"hello \x00\xff")
    check("set nx", client.set(key, "no", nx=True), None)
    check("set get", client.set(key, "there", xx=True, get=True), b"hello \x00\xff")
    check("append", client.append(key, "!"), 6)
    check("getrange", client.getrange(key, 1, -2), b"here")
    check("ttl without expiry", client.ttl(key), -1)
    check("expire", client.expire(key, 100), True)
    if not 90 <= client.ttl(key) <= 100:
        sys.exit(f"ttl: {client.ttl(key)}")
    check("persist", client.persist(key), True)
    check("type", client.type(key), b"string")
    check("getdel", client.getdel(key), b"there!")
    check("get of a missing key", client.get(key), None)
    counter = f"{name}-counter"
    client.delete(counter)
    check("incr", client.incr(counter), 1)
    check("incrby", client.incrby(counter, 41), 42)
    check("incrbyfloat", client.incrbyfloat(counter, 0.5), 42.5)
    try:
        client.incr(counter)
        sys.exit("incr accepts a value that is not an integer")
    except redis.ResponseError as error:
        check("error", str(error), "value is not an integer or out of range")
    check("set px", client.set(key, "x", px=200), True)
    deadline = time.monotonic() + EXPIRY_TIMEOUT
    while client.get(key) is not None:
        if time.monotonic() > deadline:
            sys.exit("a key exists long after its TTL")
        time.sleep(0.02)


def many_keys(client, name):
    pairs = {f"{name}-many-{number}": f"{number}" for number in range(200)}
    mset = getattr(client, "mset_nonatomic", client.mset)
    mget = getattr(client, "mget_nonatomic", client.mget)
    mset(pairs)
    check("mget over slots", mget(list(pairs)), [value.encode() for value in pairs.values()])
    found = sorted(client.scan_iter(match=f"{name}-many-*", count=17))
    check("scan", found, sorted(key.encode() for key in pairs))
    check("exists", client.exists(*pairs), 200)
    check("delete", client.delete(*pairs), 200)
    check("scan without matches", list(client.scan_iter(match=f"{name}-many-*")), [])


def pipelines(client, name):
    pipe = client.pipeline(transaction=False)
    for number in range(300):
        pipe.set(f"{name}-pipe-{number}", number)
        pipe.get(f"{name}-pipe-{number}")
    replies = pipe.execute()
    check("pipeline", replies[1::2], [str(number).encode() for number in range(300)])


def transactions(client, name):
    one, other = f"{{{name}}}-a", f"{{{name}}}-b"
    client.delete(one, other)
    pipe = client.pipeline(transaction=True)
    pipe.set(one, 1)
    pipe.incr(one)
    pipe.set(other, "x", ex=50)
    check("multi", pipe.execute(), [True, 2, True])

    def add_one(pipe):
        value = int(pipe.get(one))
        pipe.multi()
        pipe.set(one, value + 1)

    client.transaction(add_one, one)
    check("after watch", client.get(one), b"3")
    with client.pipeline() as pipe:
        pipe.watch(one)
        client.set(one, "changed")
        pipe.multi()
        pipe.set(one, "lost")
        try:
            pipe.execute()
            sys.exit("a transaction was executed although a watched key had changed")
        except redis.WatchError:
            pass
    check("after an aborted transaction", client.get(one), b"changed")


def plain(addresses):
    for protocol in (2, 3):
        client = open_plain(addresses, protocol=protocol, client_name=f"rounds-{protocol}")
        name = f"redis-py-{protocol}"
        check("ping", client.ping(), True)
        check("client_getname", client.client_getname() in (b"rounds-2", b"rounds-3", "rounds-2", "rounds-3"), True)
        if client.client_id() <= 0 or "redis_version" not in client.info("server"):
            sys.exit("CLIENT ID or INFO has unexpected contents")
        single_keys(client, name)
        many_keys(client, name)
        pipelines(client, name)
        transactions(client, name)
        client.close()


async def with_asyncio(addresses):
    host, port = host_and_port(addresses[0])
    # Fewer connections than concurrent calls, so that some calls wait for a connection.
    pool = redis.asyncio.BlockingConnectionPool(host=host, port=port, socket_timeout=10, max_connections=20)
    client = redis.asyncio.Redis(connection_pool=pool)
    name = "asyncio"
    check("set", await client.set(f"{name}-a", "1", ex=100), True)
    values = await asyncio.gather(*(client.incr(f"{name}-{number % 7}-n") for number in range(200)))
    check("concurrent incr", len(values), 200)
    sums = await client.mget([f"{name}-{number}-n" for number in range(7)])
    check("sum", sum(map(int, sums)) >= 200, True)
    async with client.pipeline(transaction=True) as pipe:
        pipe.set(f"{{{name}}}a", 1).incr(f"{{{name}}}a").get(f"{{{name}}}a")
        check("multi", await pipe.execute(), [True, 2, b"2"])
    keys = [key async for key in client.scan_iter(match=f"{name}-*-n", count=3)]
    check("scan", sorted(set(keys)), [f"{name}-{number}-n".encode() for number in range(7)])
    check("delete", await client.delete(*keys), 7)
    await client.aclose()
    await pool.aclose()
    nodes = [redis.asyncio.cluster.ClusterNode(*host_and_port(address)) for address in addresses[1:]]
    if nodes:
        cluster = redis.asyncio.cluster.RedisCluster(startup_nodes=nodes)
        for number in range(50):
            check("set", await cluster.set(f"{name}-c-{number}", number), True)
        got = [await cluster.get(f"{name}-c-{number}") for number in range(50)]
        check("get in the cluster", got, [str(number).encode() for number in range(50)])
        await cluster.aclose()


def cluster(addresses):
    client = open_cluster(addresses)
    if len(client.get_primaries()) < 3:
        sys.exit(f"expected three nodes: {client.get_primaries()}")
    name = "redis-py-cluster"
    single_keys(client, name)
    many_keys(client, name)
    pipelines(client, name)
    one, other = f"{{{name}}}-a", f"{{{name}}}-b"
    client.delete(one, other)
    pipe = client.pipeline(transaction=True)
    pipe.set(one, 1)
    pipe.incr(one)
    pipe.set(other, 7)
    # With a cluster this version returns the replies of the server unchanged.
    check("multi in one slot", pipe.execute(), [b"OK", 2, b"OK"])
    check("keyslot", client.cluster_keyslot("foo"), 12182)
    client.close()


def survive(kind, addresses):
    retry = Retry(ExponentialBackoff(cap=0.5, base=0.02), 20)
    client = open_cluster(addresses) if kind == "cluster" else open_plain(addresses, retry=retry)
    ended = threading.Event()
    threading.Thread(target=lambda: (sys.stdin.read(), ended.set()), daemon=True).start()
    acknowledged, errors, lost_since = [], 0, None
    number = 0
    while not ended.is_set():
        key = f"survive-{kind}-{number}"
        number += 1
        try:
            client.set(key, number)
        except redis.RedisError as error:
            # The outcome is unknown. Continue with the next key.
            errors += 1
            lost_since = lost_since or time.monotonic()
            if time.monotonic() - lost_since > RECOVERY_TIMEOUT:
                sys.exit(f"no write for {RECOVERY_TIMEOUT} s: {error!r}")
            time.sleep(0.02)
            continue
        lost_since = None
        acknowledged.append((key, str(number).encode()))
        if len(acknowledged) % PROGRESS_INTERVAL == 0:
            print("acknowledged", len(acknowledged), flush=True)
        time.sleep(PAUSE)
    for key, value in acknowledged:
        check(f"{key} was acknowledged", client.get(key), value)
    print(len(acknowledged), "acknowledged and found,", errors, "errors", flush=True)


def main():
    words = [word for word in sys.argv[1:] if word != "--survive"]
    kind, addresses = words[0], words[1:]
    if "--survive" in sys.argv:
        survive(kind, addresses)
    elif kind == "asyncio":
        asyncio.run(with_asyncio(addresses))
    else:
        {"plain": plain, "cluster": cluster}[kind](addresses)
    print("done")


main()
