"""A cache backend for Django.

    CACHES = {
        "default": {
            "BACKEND": "trilith.django.Cache",
            "LOCATION": "127.0.0.1:7400",
        }
    }

`LOCATION` has the endpoints, separated by commas or as a list. `OPTIONS` can have the options of
`trilith.Client`, and the name of the `table`. The default is `cache`. `clear` deletes all keys of the
table.
"""

import functools
import itertools
import pickle
from collections.abc import Iterable, Mapping
from typing import Any

from django.core.cache.backends.base import DEFAULT_TIMEOUT, BaseCache

from . import _wire
from .client import Client
from .operations import Condition, Delete, Get, Operation, Put, to_bytes, to_ms

_ModifyRequest = _wire.message("ModifyRequest")
_Lifetime = _wire.message("Lifetime")
_Renew = _wire.message("Renew")

# How many keys `clear` deletes at a time.
_DELETES = 1000


class _Touch(Operation[bool]):
    """Changes the time to live of a key. None: it does not expire."""

    _name = "modify"

    def __init__(self, key: str, ttl: float | None) -> None:
        self.key = key
        self._ttl = ttl

    def _request(self) -> Any:
        lasts = _Lifetime(no_expiry={}) if self._ttl is None else _Lifetime(ttl_ms=to_ms(self._ttl))
        return _ModifyRequest(key=to_bytes(self.key), renew=_Renew(lifetime=lasts))

    def _result(self, response: Any) -> bool:
        return True

    def _not_applied(self, version: int) -> bool:
        return False


class Cache(BaseCache):
    """A cache in a table. All processes can use it."""

    def __init__(self, location: str | list[str], params: dict[str, Any]) -> None:
        super().__init__(params)
        options = dict(params.get("OPTIONS", {}))
        table = options.pop("table", "cache")
        endpoints = [location] if isinstance(location, str) else location
        self._table = _client(tuple(filter(None, endpoints)), tuple(options.items())).table(table)

    def add(self, key: Any, value: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None) -> bool:
        """Sets a key that does not exist."""
        return self._set(key, value, timeout, version, "absent")

    def get(self, key: Any, default: Any = None, version: int | None = None) -> Any:
        """The value of a key."""
        item = self._table.get(self._key(key, version))
        return default if item is None else _decode(item.value)

    def set(self, key: Any, value: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None) -> None:
        """Sets a key."""
        self._set(key, value, timeout, version)

    def touch(self, key: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None) -> bool:
        """Changes the timeout of a key."""
        ttl = self._ttl(timeout)
        if ttl is not None and ttl <= 0:
            return self.delete(key, version)
        return self._table._call(_Touch(self._key(key, version), ttl))

    def delete(self, key: Any, version: int | None = None) -> bool:
        """Deletes a key."""
        return bool(self._table.delete(self._key(key, version)))

    def has_key(self, key: Any, version: int | None = None) -> bool:
        """Whether a key exists."""
        return self._table.exists(self._key(key, version))

    def incr(self, key: Any, delta: int = 1, version: int | None = None) -> int:
        """Adds to an integer. The key must exist."""
        added = self._table.add(self._key(key, version), delta, condition="exists")
        if not added.applied:
            raise ValueError(f"Key {key!r} not found")
        return added.number

    def get_many(self, keys: Iterable[Any], version: int | None = None) -> dict[Any, Any]:
        """The values of the keys that exist."""
        names = list(keys)
        items = self._table.batch([Get(self._key(name, version)) for name in names])
        return {name: _decode(item.value) for name, item in zip(names, items, strict=True) if item}

    def set_many(
        self, data: Mapping[Any, Any], timeout: Any = DEFAULT_TIMEOUT, version: int | None = None
    ) -> list[Any]:
        """Sets many keys."""
        ttl = self._ttl(timeout)
        if ttl is not None and ttl <= 0:
            self.delete_many(data, version)
            return []
        puts = [Put(self._key(key, version), _encode(value), ttl) for key, value in data.items()]
        self._table.batch(puts)
        return []

    def delete_many(self, keys: Iterable[Any], version: int | None = None) -> None:
        """Deletes many keys."""
        self._table.batch([Delete(self._key(key, version)) for key in keys])

    def clear(self) -> None:
        """Deletes all keys of the table."""
        deletes = (Delete(item.key) for item in self._table.scan(keys_only=True))
        while part := list(itertools.islice(deletes, _DELETES)):
            self._table.batch(part)

    def _key(self, key: Any, version: int | None) -> str:
        return str(self.make_and_validate_key(key, version=version))

    def _ttl(self, timeout: Any) -> float | None:
        return self.default_timeout if timeout is DEFAULT_TIMEOUT else timeout

    def _set(
        self,
        key: Any,
        value: Any,
        timeout: Any,
        version: int | None,
        condition: Condition | None = None,
    ) -> bool:
        name, ttl = self._key(key, version), self._ttl(timeout)
        if ttl is None or ttl > 0:
            return bool(self._table.put(name, _encode(value), ttl=ttl, condition=condition))
        # A value that has expired already.
        if condition is None:
            self._table.delete(name)
        return condition is None or not self._table.exists(name)


@functools.cache
def _client(endpoints: tuple[str, ...], options: tuple[tuple[str, Any], ...]) -> Client:
    """The client that all threads share. Django creates a backend for each thread."""
    return Client(*endpoints, **dict(options))


def _encode(value: Any) -> bytes:
    # Integers are text, so that nodes can add to them.
    return str(value).encode() if type(value) is int else pickle.dumps(value, pickle.HIGHEST_PROTOCOL)


def _decode(value: bytes) -> Any:
    try:
        return int(value)
    except ValueError:
        return pickle.loads(value)
