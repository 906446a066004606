"""Tests the caches of web frameworks with the settings in docs/developing/frameworks.md.

    frameworks.py redis SERVER...     Django and Flask with their Redis backends, and the first server
    frameworks.py trilith ENDPOINTS   Django with the backend of the Python client

After the tests, the caches write one key after another until standard input is closed, while a node may
be killed. At the end, every acknowledged key must exist. The program prints the number of keys that all
caches have written after every ten, so that the caller can follow the progress.
"""

import os
import pathlib
import re
import sys
import threading
import time

import django.core.cache
from django.conf import settings

from checks import check

# Only `make bench-limits` enforces limits on time. Otherwise they only end hangs.
CHECKS_LIMITS = os.environ.get("E2E_LIMITS") == "yes"
EXPIRY_TIMEOUT = 5 if CHECKS_LIMITS else 240
# How long a cache may take to recover after a node is killed, in seconds.
RECOVERY_TIMEOUT = 30 if CHECKS_LIMITS else 240
# The pause after each write. The nodes and the other clients need the processors too.
PAUSE = 0.01
PAIRS = {f"many-{number}": [number] for number in range(100)}


def await_expiry(cache, key):
    deadline = time.monotonic() + EXPIRY_TIMEOUT
    while cache.get(key) is not None:
        if time.monotonic() > deadline:
            sys.exit("a key exists long after its timeout")
        time.sleep(0.02)


def documented(backend, address, actual_address):
    """Executes the code with this backend in docs/developing/frameworks.md, and returns its variables."""
    page = pathlib.Path(__file__).resolve().parents[3] / "docs/developing/frameworks.md"
    examples = re.findall(r"```python\n(.*?)```", page.read_text(), re.DOTALL)
    (example,) = (example for example in examples if f'"{backend}"' in example and address in example)
    variables = {}
    exec(example.replace(address, actual_address), variables)
    return variables


def open_django(*example):
    settings.configure(CACHES=documented(*example)["CACHES"])
    return django.core.cache.cache


def django_round(cache):
    cache.delete_many(["greeting", "visits"])
    check("add", cache.add("greeting", {"text": "hello"}), True)
    check("add of an existing key", cache.add("greeting", "no"), False)
    check("get", cache.get("greeting"), {"text": "hello"})
    check("get_or_set", cache.get_or_set("visits", lambda: 41, timeout=None), 41)
    check("incr", cache.incr("visits"), 42)
    check("touch", cache.touch("greeting", 1), True)
    await_expiry(cache, "greeting")
    cache.set_many(PAIRS)
    check("get_many", cache.get_many(PAIRS), PAIRS)
    cache.delete_many(PAIRS)
    check("get_many of deleted keys", cache.get_many(PAIRS), {})


def open_flask(server):
    variables = documented("RedisCache", "127.0.0.1:6379", server)
    # The cache needs the context of the application.
    variables["app"].app_context().push()
    return variables["cache"]


def flask_round(cache):
    calls = []

    @cache.memoize(timeout=100)
    def square(number):
        calls.append(number)
        return number * number

    cache.delete_memoized(square)
    check("memoize", [square(3), square(3), square(4)], [9, 9, 16])
    check("calls of a memoized function", calls, [3, 4])
    cache.delete_memoized(square)
    check("after delete_memoized", (square(3), calls), (9, [3, 4, 3]))
    cache.set("greeting", "hello", timeout=1)
    check("add of an existing key", cache.add("greeting", "no"), False)
    await_expiry(cache, "greeting")
    cache.set_many(PAIRS)
    check("get_dict", cache.get_dict(*PAIRS), PAIRS)
    cache.clear()
    check("after clear", cache.get_many(*PAIRS), [None] * len(PAIRS))


def survive(caches):
    ended = threading.Event()
    threading.Thread(target=lambda: (sys.stdin.read(), ended.set()), daemon=True).start()
    acknowledged = {name: [] for name in caches}
    last_write = dict.fromkeys(caches, time.monotonic())
    number = complete = errors = 0
    while not ended.is_set():
        number += 1
        written = 0
        for name, cache in caches.items():
            try:
                cache.set(f"survive-{number}", number, timeout=1000)
            except Exception as error:
                # The outcome is unknown. Continue with the next key.
                errors += 1
                if time.monotonic() - last_write[name] > RECOVERY_TIMEOUT:
                    sys.exit(f"{name} has not recovered: {error!r}")
                time.sleep(0.02)
                continue
            written += 1
            last_write[name] = time.monotonic()
            acknowledged[name].append(number)
        if written == len(caches):
            complete += 1
            if complete % 10 == 0:
                print("acknowledged", complete, flush=True)
        time.sleep(PAUSE)
    for name, cache in caches.items():
        for number in acknowledged[name]:
            check(f"survive-{number} of {name}", cache.get(f"survive-{number}"), number)
    print(complete, "acknowledged and found,", errors, "errors", flush=True)


def with_redis(server):
    # `set_many` needs a table with one partition. In the tests, the table `default` has several.
    cache = open_django("django.core.cache.backends.redis.RedisCache", "127.0.0.1:6379", f"{server}/1")
    django_round(cache)
    flask_cache = open_flask(server)
    flask_round(flask_cache)
    return {"Django": cache, "Flask": flask_cache}


def main():
    if sys.argv[1] == "redis":
        caches = with_redis(sys.argv[2])
    else:
        cache = open_django("trilith.django.Cache", "127.0.0.1:7400", sys.argv[2])
        django_round(cache)
        cache.clear()
        check("get after clear", cache.get("visits"), None)
        caches = {"Django": cache}
    survive(caches)
    print("done")


main()
