"""Operations as values, for single calls, batches and transactions, and their results."""

import json
import math
from abc import ABC, abstractmethod
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import timedelta
from typing import Any, ClassVar, Literal

from . import _wire, errors

# A key or a value. Text is encoded as UTF-8.
Data = str | bytes
# A number is in seconds.
Duration = float | timedelta
# The key must not exist, it must exist, or it must have this version.
Condition = Literal["absent", "exists"] | int
# Those after "json" are collections: their value is empty, and only Redis commands write them.
Content = Literal["bytes", "text", "json", "hash", "list", "set", "sorted_set", "stream"]
_CONTENTS: tuple[Content, ...] = ("bytes", "text", "json", "hash", "list", "set", "sorted_set", "stream")

_Condition = _wire.message("Condition")
_Operation = _wire.message("Operation")
_GetRequest = _wire.message("GetRequest")
_ExistsRequest = _wire.message("ExistsRequest")
_PutRequest = _wire.message("PutRequest")
_DeleteRequest = _wire.message("DeleteRequest")
_ModifyRequest = _wire.message("ModifyRequest")
_TxnRequest = _wire.message("TxnRequest")


@dataclass(frozen=True)
class Item:
    """A key and its value."""

    key: bytes
    value: bytes
    # Increases with each change of the key.
    version: int
    content: Content = "bytes"
    # The remaining time to live in seconds. None: the item does not expire.
    ttl: float | None = None
    # The number of elements of a collection, or the length of a value that was left out.
    size: int = 0

    @property
    def text(self) -> str:
        """The value, decoded as UTF-8."""
        return self.value.decode()

    def json(self) -> Any:
        """The value, decoded as JSON."""
        return json.loads(self.value)

    @classmethod
    def _from(cls, item: Any) -> Item:
        content: Content = _CONTENTS[item.content] if item.content < len(_CONTENTS) else "bytes"
        ttl = item.ttl_ms / 1000 if item.HasField("ttl_ms") else None
        return cls(item.key, item.value, item.version, content, ttl, item.size)


@dataclass(frozen=True)
class Written:
    """The result of a write. It is true if the condition held, so that the value was written."""

    applied: bool
    # The new version. If the condition did not hold: the current one (0: the key does not exist).
    version: int

    def __bool__(self) -> bool:
        return self.applied


@dataclass(frozen=True)
class Deleted:
    """The result of a delete. It is true if the key existed and was deleted."""

    deleted: bool
    # If the condition did not hold: the current version (0: the key does not exist).
    version: int

    def __bool__(self) -> bool:
        return self.deleted


@dataclass(frozen=True)
class Added:
    """The result of an addition. It is true if the condition held."""

    applied: bool
    number: int
    version: int

    def __bool__(self) -> bool:
        return self.applied


class Operation[T](ABC):
    """An operation on one key."""

    _is_write: ClassVar[bool] = True
    key: Data

    @property
    @abstractmethod
    def _name(self) -> str:
        """The name of the operation in the protocol."""

    @abstractmethod
    def _request(self) -> Any:
        """The protocol message, without the table."""

    @abstractmethod
    def _result(self, response: Any) -> T:
        """The result in a response."""

    def _not_applied(self, version: int) -> T:
        """The result if the condition does not hold. `version` is that of the key."""
        raise errors.Internal("the node has reported a failed condition for a read")

    def _in_list(self) -> Any:
        """The operation for a batch or a transaction."""
        return _Operation(**{self._name: self._request()})


@dataclass(frozen=True)
class Get(Operation[Item | None]):
    """Reads a key."""

    _name = "get"
    _is_write = False
    key: Data
    # Read from any replica. The item may be stale.
    stale: bool = False
    # JSON paths to return instead of the whole value.
    paths: Sequence[str] = ()
    # Extends a shorter time to live of the item to this time.
    touch: Duration | None = None

    def _request(self) -> Any:
        key, paths = to_bytes(self.key), to_texts(self.paths)
        return _GetRequest(key=key, stale=self.stale, paths=paths, touch_ms=to_ms(self.touch))

    def _result(self, response: Any) -> Item | None:
        return Item._from(response.item) if response.HasField("item") else None


@dataclass(frozen=True)
class Exists(Operation[bool]):
    """Checks whether a key exists."""

    _name = "exists"
    _is_write = False
    key: Data

    def _request(self) -> Any:
        return _ExistsRequest(key=to_bytes(self.key))

    def _result(self, response: Any) -> bool:
        return bool(response.exists)


@dataclass(frozen=True)
class Put(Operation[Written]):
    """Writes a key."""

    _name = "put"
    key: Data
    value: Data
    # The time to live. None: the table's default.
    ttl: Duration | None = None
    condition: Condition | None = None
    content: Content = "bytes"

    def _request(self) -> Any:
        return _PutRequest(
            key=to_bytes(self.key),
            value=to_bytes(self.value),
            ttl_ms=to_ms(self.ttl),
            condition=_condition(self.condition),
            content=_CONTENTS.index(self.content),
        )

    def _result(self, response: Any) -> Written:
        return Written(True, response.version)

    def _not_applied(self, version: int) -> Written:
        return Written(False, version)


class PutJson(Put):
    """Writes a Python value as JSON."""

    def __init__(
        self, key: Data, value: Any, ttl: Duration | None = None, condition: Condition | None = None
    ) -> None:
        super().__init__(key, _to_json(value), ttl, condition, "json")


@dataclass(frozen=True)
class Delete(Operation[Deleted]):
    """Deletes a key."""

    _name = "delete"
    key: Data
    condition: Condition | None = None

    def _request(self) -> Any:
        return _DeleteRequest(key=to_bytes(self.key), condition=_condition(self.condition))

    def _result(self, response: Any) -> Deleted:
        return Deleted(response.deleted, 0)

    def _not_applied(self, version: int) -> Deleted:
        return Deleted(False, version)


@dataclass(frozen=True)
class Add(Operation[Added]):
    """Adds to an integer, which is stored as text. A missing key counts as 0."""

    key: Data
    by: int = 1
    condition: Condition | None = None
    # The time to live, if this creates the key. Not with a condition, and not in an atomic batch.
    ttl: Duration | None = None

    @property
    def _name(self) -> str:
        return "modify" if self.ttl is None else "txn"

    def _request(self) -> Any:
        if not _is_integer(self.by):
            raise TypeError(f"`by` must be int, not {type(self.by).__name__}")
        key = to_bytes(self.key)
        add = _ModifyRequest(key=key, add=self.by, condition=_condition(self.condition))
        if self.ttl is None:
            return add
        if self.condition is not None:
            raise errors.InvalidArgument("an add cannot have both a TTL and a condition")
        create = Put(key, b"%d" % self.by, self.ttl)._in_list()
        return _TxnRequest(
            compares=[{"key": key, "exists": False}], then=[create], otherwise=[{"modify": add}]
        )

    def _result(self, response: Any) -> Added:
        if self.ttl is not None:
            if response.succeeded:
                return Added(True, self.by, response.results[0].put.version)
            response = response.results[0].modify
        return Added(True, response.number, response.version)

    def _not_applied(self, version: int) -> Added:
        return Added(False, 0, version)


@dataclass(frozen=True)
class Patch(Operation[Written]):
    """Changes parts of a JSON value. Give one of the patches, as JSON text or as Python values."""

    _name = "modify"
    key: Data
    # A JSON Merge Patch (RFC 7396). A missing key counts as an empty object.
    merge: Any = None
    # A JSON Patch (RFC 6902). The key must exist.
    json_patch: Any = None
    condition: Condition | None = None

    def _request(self) -> Any:
        is_merge = self.json_patch is None
        if is_merge == (self.merge is None):
            raise errors.InvalidArgument("give either `merge` or `json_patch`")
        patch = self.merge if is_merge else self.json_patch
        text = to_bytes(patch if isinstance(patch, str | bytes) else _to_json(patch))
        return _ModifyRequest(
            key=to_bytes(self.key),
            condition=_condition(self.condition),
            **{"merge_patch" if is_merge else "json_patch": text},
        )

    def _result(self, response: Any) -> Written:
        return Written(True, response.version)

    def _not_applied(self, version: int) -> Written:
        return Written(False, version)


def to_bytes(text: Data) -> bytes:
    """The bytes of a key or a value."""
    if isinstance(text, str):
        return text.encode()
    # Protobuf would take None for an empty value.
    if not isinstance(text, bytes):
        raise TypeError(f"a key or a value must be str or bytes, not {type(text).__name__}")
    return text


def to_texts(texts: Sequence[str]) -> list[str]:
    """A list of strings. A single string would be taken for a list of its characters."""
    if isinstance(texts, str | bytes):
        raise TypeError(f"expected a list of strings, not {type(texts).__name__}")
    return list(texts)


def to_seconds(duration: Duration) -> float:
    """A time in seconds."""
    if isinstance(duration, timedelta):
        return duration.total_seconds()
    if isinstance(duration, bool) or not isinstance(duration, int | float):
        raise TypeError(f"a time must be a number of seconds or a timedelta, not {type(duration).__name__}")
    return duration


def to_ms(duration: Duration | None) -> int:
    """A time in milliseconds. Only None becomes 0, which means "not set" in the protocol."""
    if duration is None:
        return 0
    seconds = to_seconds(duration)
    if seconds <= 0:
        raise errors.InvalidArgument("a TTL or another time must be greater than zero")
    if not seconds * 1000 < math.inf:
        raise errors.InvalidArgument("a TTL or another time must be finite")
    return max(1, round(seconds * 1000))


def _condition(condition: Condition | None) -> Any:
    if condition is None:
        return None
    if _is_integer(condition):
        return _Condition(version=condition)
    if condition not in ("absent", "exists"):
        raise TypeError('a condition must be "absent", "exists" or a version as int')
    return _Condition(exists=condition == "exists")


def _to_json(value: Any) -> str:
    return json.dumps(value, allow_nan=False, ensure_ascii=False, separators=(",", ":"))


def _is_integer(value: object) -> bool:
    return isinstance(value, int) and not isinstance(value, bool)
