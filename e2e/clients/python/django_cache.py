"""Tests Django's cache with its Redis backend, and sessions in it: see application.sh."""

import sys

from django.conf import settings
from django.contrib.sessions.backends.cache import SessionStore
from django.core.cache import caches

from checks import check, check_raises, until

BACKEND = "django.core.cache.backends.redis.RedisCache"
PAIRS = {f"many-{number}": [number] for number in range(2000)}


def values(cache, other):
    check("add", cache.add("greeting", {"text": "hello"}), True)
    check("add of an existing key", other.add("greeting", "no"), False)
    check("get", other.get("greeting"), {"text": "hello"})
    check("get_or_set", cache.get_or_set("visits", 40, timeout=None), 40)
    check("incr and decr", [other.incr("visits", 3), cache.decr("visits")], [43, 42])
    with check_raises("incr of a missing key", ValueError):
        cache.incr("missing")
    check("incr_version", cache.incr_version("visits"), 2)
    check("versions", [other.get("visits"), other.get("visits", version=2)], [None, 42])
    check("touch", cache.touch("greeting", 1), True)
    until("has_key after the timeout", lambda: other.has_key("greeting"), False)


def many_values(cache, other):
    check("keys that set_many rejects", cache.set_many(PAIRS), [])
    check("get_many", other.get_many(PAIRS) == PAIRS, True)
    cache.delete_many(list(PAIRS)[1:])
    check("get_many after delete_many", other.get_many(PAIRS), {"many-0": [0]})
    cache.set_many({"one": 1, "two": 2}, timeout=1)
    until("get_many after the timeout", lambda: other.get_many(["one", "two"]), {})
    cache.clear()
    check("get after clear", other.get("many-0"), None)


def sessions():
    session = SessionStore()
    session["user"] = "ada"
    session.save()
    old_key = session.session_key
    session.cycle_key()
    check("session with a new key", SessionStore(session.session_key).get("user"), "ada")
    check("session with the old key", session.exists(old_key), False)


def main():
    urls = dict(zip(["default", "other"], sys.argv[1:]))
    backends = {name: {"BACKEND": BACKEND, "LOCATION": url} for name, url in urls.items()}
    settings.configure(CACHES=backends, SECRET_KEY="test")
    values(caches["default"], caches["other"])
    many_values(caches["default"], caches["other"])
    sessions()


main()
