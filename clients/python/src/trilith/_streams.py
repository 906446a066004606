"""Scans, queries and watches without I/O. They continue on another node after a failure."""

import time
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Literal, TypedDict

from . import _wire
from ._core import QUERY, SCAN, WATCH, Attempts, Core, Method, Read, Steps, Stream
from ._retry import Failure
from .operations import Data, Duration, Item, to_bytes, to_ms, to_texts

# How often a watch reports its position while there are no events.
_PROGRESS_INTERVAL_MS = 5_000
# After this time in seconds, a watch continues with a new request, so that a node that does not
# respond is noticed.
_WATCH_TIMEOUT = 60.0
# A timeout of grpcio applies to a whole stream. After a slow page, it allows this many such pages.
_SLOW_PAGES_PER_STREAM = 3

_ScanRequest = _wire.message("ScanRequest")
_QueryRequest = _wire.message("QueryRequest")
_BeginWatch = _wire.message("BeginWatch")
_Interest = _wire.message("Interest")
_WatchRequest = _wire.message("WatchRequest")
_EVENT_KINDS: dict[int, Literal["put", "delete", "expire", "clear", "item"]]
_EVENT_KINDS = {1: "put", 2: "delete", 3: "expire", 4: "clear", 5: "item"}


class PageOptions(TypedDict, total=False):
    """The options of scans and queries."""

    # The maximum number of items.
    limit: int | None
    # Return the items in descending order.
    reverse: bool
    # Return the items without their values.
    keys_only: bool
    # Read from any replica. The items may be stale.
    stale: bool
    # Read all pages from one snapshot of each partition. It is held for this time, at most five minutes.
    snapshot: Duration | None
    # Continue after the page with this cursor. The other options must be the same, except the limit.
    cursor: bytes


class ScanOptions(PageOptions, total=False):
    """The options of a scan."""

    prefix: Data
    # The first key, and the end of the range, which is excluded.
    start: Data
    end: Data
    # Selects JSON values, such as `$.age >= 18`.
    filter: str
    # JSON paths to return instead of the whole values.
    paths: Sequence[str]


class QueryCondition(TypedDict, total=False):
    """At most one condition on the indexed value. Values are text, which is parsed as the index's type."""

    equals: str | None
    one_of: Sequence[str] | None
    # Only for indexes of strings.
    prefix: str | None
    # The first value, and the end of the range, which is excluded.
    start: str | None
    end: str | None
    # Selects the items without a value.
    missing: bool


class QueryOptions(QueryCondition, PageOptions, total=False):
    """The options of a query."""


class WatchOptions(TypedDict, total=False):
    """The options of a watch. It has one key, a prefix, a range, or all keys."""

    key: Data
    prefix: Data
    # The first key, and the end of the range, which is excluded.
    start: Data
    end: Data
    # Return the current items first.
    with_items: bool
    # Continue the earlier watch with this token.
    token: bytes
    # If the changes after the position are no longer available, restart with all items.
    restart_if_compacted: bool
    # Return the items without their values.
    keys_only: bool
    # Also return the previous items. The table must record them.
    before: bool


@dataclass(frozen=True)
class Page:
    """One page of a scan or query."""

    items: list[Item]
    # Continues after this page, also in another process. Only an empty one marks the end: a page can be
    # short or empty before.
    cursor: bytes


def scan(
    core: Core,
    table: str,
    deadline: float,
    *,
    prefix: Data = b"",
    start: Data = b"",
    end: Data = b"",
    filter: str = "",
    paths: Sequence[str] = (),
    **options: Any,
) -> Pages:
    """The pages of a scan."""
    keys = {"prefix": to_bytes(prefix), "start": to_bytes(start), "end": to_bytes(end)}
    request = _ScanRequest(table=table, filter=filter, paths=to_texts(paths), **keys)
    return Pages(core, SCAN, request, deadline, **options)


def query(
    core: Core,
    table: str,
    deadline: float,
    index: str,
    *,
    equals: str | None = None,
    one_of: Sequence[str] | None = None,
    prefix: str | None = None,
    start: str | None = None,
    end: str | None = None,
    missing: bool = False,
    **options: Any,
) -> Pages:
    """The pages of a query."""
    which: dict[str, Any] = {
        "equals": equals,
        "any_of": None if one_of is None else {"values": to_texts(one_of)},
        "prefix": prefix,
        "range": None if start is None and end is None else {"start": start, "end": end},
        "missing": {} if missing else None,
    }
    if sum(each is not None for each in which.values()) > 1:
        raise TypeError("give only one of `equals`, `one_of`, `prefix`, `missing`, or `start` and `end`")
    return Pages(core, QUERY, _QueryRequest(table=table, index=index, **which), deadline, **options)


class Pages:
    """The pages of a scan or query, read on demand."""

    def __init__(
        self,
        core: Core,
        method: Method,
        request: Any,
        deadline: float,
        *,
        limit: int | None = None,
        reverse: bool = False,
        keys_only: bool = False,
        stale: bool = False,
        snapshot: Duration | None = None,
        cursor: bytes = b"",
    ) -> None:
        request.limit, request.snapshot_ms, request.cursor = limit or 0, to_ms(snapshot), cursor
        request.reverse, request.keys_only, request.stale = reverse, keys_only, stale
        self._core = core
        self._method = method
        # The request for the remaining pages.
        self._request = request
        self._left = limit
        self._deadline = deadline
        self._is_finished = limit == 0
        self._last_page_seconds = 0.0
        self._stream: Stream | None = None

    def next(self) -> Steps[list[Item] | None]:
        """The next page, which can be empty, or None at the end. The deadline applies to each page."""
        response = yield from self._receive()
        return None if response is None else self._accept(response)

    def first(self) -> Steps[Page]:
        """Only the first page."""
        try:
            items = yield from self.next()
            return Page([], b"") if items is None else Page(items, self._request.cursor)
        finally:
            self.close()

    def count(self) -> Steps[int]:
        """The number of items of a query."""
        self._request.count = True
        try:
            response = yield from self._receive()
            return 0 if response is None else int(response.count)
        finally:
            self.close()

    def close(self) -> None:
        """Stops reading."""
        self._is_finished = True
        if self._stream is not None:
            self._stream.close()
            self._stream = None

    def _receive(self) -> Steps[Any]:
        attempts = Attempts(self._core, "read_only", self._deadline)
        if self._last_page_seconds > attempts.attempt_timeout:
            attempts.attempt_timeout = _SLOW_PAGES_PER_STREAM * self._last_page_seconds
        while not self._is_finished:
            if self._stream is None:
                node = yield from attempts.next_node()
                self._stream = Stream(node, self._method, self._request, attempts.timeout())
            stream = self._stream
            began = time.monotonic()
            try:
                outcome = yield Read(stream)
            except GeneratorExit:
                self._stream = None  # The caller was cancelled. A later call opens a new stream.
                raise
            if outcome is not None and not isinstance(outcome, Failure):
                stream.has_responded = True
                self._last_page_seconds = time.monotonic() - began
                return outcome
            self._stream = None
            if outcome is None:
                # The last page may have had a cursor. A stream without any page has no more.
                self._is_finished = not self._request.cursor or not stream.has_responded
            elif not stream.is_expected_end(outcome.code):
                yield from attempts.after_failure(outcome)
        return None

    def _accept(self, response: Any) -> list[Item]:
        items = [Item._from(item) for item in response.items[: self._left]]
        self._request.cursor = response.cursor
        if self._left is not None:
            self._left -= len(items)
            self._request.limit = self._left
        if not response.cursor or self._left == 0:
            self.close()
        return items


@dataclass(frozen=True)
class Change:
    """A change of a table."""

    # `expire`: the item expired. `clear`: all items in `slots` were deleted. With `with_items`, the
    # watch first returns an `item` for each current item, and then `complete`. After `restart`, all
    # items follow again: discard everything that was received before.
    kind: Literal["put", "delete", "expire", "clear", "item", "complete", "restart"]
    key: bytes = b""
    item: Item | None = None
    slots: range = range(0)
    # Increases with each change of the key.
    revision: int = 0
    # The previous item, if the watch asks for it.
    before: Item | None = None


class Changes:
    """The changes of a table. None is lost or repeated if a connection fails."""

    def __init__(
        self,
        core: Core,
        table: str,
        deadline: float,
        *,
        with_items: bool = False,
        token: bytes = b"",
        restart_if_compacted: bool = False,
        **interest: Any,
    ) -> None:
        self._core = core
        self._deadline = deadline
        self._restart_if_compacted = restart_if_compacted
        # The request for the remaining changes.
        self._begin = _BeginWatch(
            table=table,
            token=token,
            with_items=with_items and not token,
            interests=[_interest(**interest)],
            progress_ms=_PROGRESS_INTERVAL_MS,
        )
        self._stream: Stream | None = None
        # Whether a new stream repeats items: only some were received, or the position was compacted.
        self._must_restart = False
        self._received: deque[Change] = deque()
        self._is_closed = False
        # The position after the last change that the caller has taken.
        self.token = token

    def start(self) -> Steps[None]:
        """Starts now instead of with the first change. Later changes are certainly included."""
        if self._stream is None:
            yield from self._receive()

    def next(self) -> Steps[Change | None]:
        """Waits for the next change. None: the watch is closed."""
        while not self._received and not self._is_closed:
            yield from self._receive()
        if self._is_closed:
            return None
        change = self._received.popleft()
        if not self._received:
            self.token = self._begin.token
        return change

    def close(self) -> None:
        """Stops the watch."""
        self._is_closed = True
        if self._stream is not None:
            self._stream.close()

    def _receive(self) -> Steps[None]:
        """Waits for the next response, which can have no changes."""
        attempts = Attempts(self._core, "read_only", self._deadline)
        while not self._is_closed:
            if self._stream is None:
                self._stream = yield from self._open(attempts)
            stream = self._stream
            try:
                outcome = yield Read(stream)
            except GeneratorExit:
                self._stream = None  # The caller was cancelled. A later call opens a new stream.
                raise
            if outcome is not None and not isinstance(outcome, Failure):
                stream.has_responded = True
                return self._accept(outcome)
            self._stream = None
            if outcome is None:
                outcome = Failure("no_response", f"{stream.node} closed the watch")
            if outcome.reason == "COMPACTED" and self._restart_if_compacted:
                self._begin.token, self._begin.with_items, self._must_restart = b"", True, True
                attempts = Attempts(self._core, "read_only", self._deadline)
            elif not stream.is_expected_end(outcome.code):
                yield from attempts.after_failure(outcome)

    def _open(self, attempts: Attempts) -> Steps[Stream]:
        if self._must_restart:
            self._must_restart = False
            self._received.append(Change("restart"))
        node = yield from attempts.next_node()
        timeout: float | None = attempts.timeout()
        if self._begin.with_items:
            timeout = None  # It would have to start again with all items.
        elif self._begin.token:
            timeout = _WATCH_TIMEOUT
        return Stream(node, WATCH, _WatchRequest(begin=self._begin), timeout)

    def _accept(self, response: Any) -> None:
        for event in response.events:
            kind = _EVENT_KINDS[event.kind]
            item = Item._from(event.item) if event.HasField("item") else None
            slots = range(event.first_slot, event.last_slot + 1) if kind == "clear" else range(0)
            before = Item._from(event.before) if event.HasField("before") else None
            self._received.append(Change(kind, event.key, item, slots, event.revision, before))
        if response.items_sent:
            self._begin.with_items = False
            self._received.append(Change("complete"))
        self._must_restart = self._begin.with_items and bool(self._must_restart or response.events)
        if response.token:
            self._begin.token = response.token
        if not self._received:
            self.token = self._begin.token


def _interest(keys_only: bool = False, before: bool = False, **keys: Data) -> Any:
    which: dict[str, Any] = {name: to_bytes(key) for name, key in keys.items()}
    if which and which.keys() <= {"start", "end"}:
        which = {"range": which}
    elif which.keys() - {"key", "prefix"} or len(which) > 1:
        raise TypeError(f"a watch takes `key`, `prefix`, or `start` and `end`, not: {', '.join(which)}")
    return _Interest(without_values=keys_only, before=before, **which)
