"""Scans, queries and watches without I/O. They continue on another node after a failure."""

from collections import deque
from dataclasses import dataclass
from typing import Any, Literal

from . import _wire
from ._core import QUERY, SCAN, WATCH, Attempts, Core, Method, Read, Steps, Stream
from ._retry import Failure
from .operations import Item

# How often a watch reports its position while there are no events.
_PROGRESS_INTERVAL_MS = 5_000
# After this time in seconds, a watch continues with a new request, so that a node that does not
# respond is noticed.
_WATCH_TIMEOUT = 60.0

_ScanRequest = _wire.message("ScanRequest")
_QueryRequest = _wire.message("QueryRequest")
_IndexRange = _wire.message("IndexRange")
_BeginWatch = _wire.message("BeginWatch")
_Interest = _wire.message("Interest")
_WatchRequest = _wire.message("WatchRequest")
_EVENT_KINDS: tuple[Literal["put", "delete", "expire", "clear", "item"], ...]
_EVENT_KINDS = ("put", "delete", "expire", "clear", "item")


def scan(core: Core, table: str, deadline: float, limit: int | None, **fields: Any) -> "Pages":
    """The pages of a scan."""
    request = _ScanRequest(table=table, limit=limit or 0, **fields)
    return Pages(core, SCAN, request, limit, deadline)


def query(
    core: Core,
    table: str,
    deadline: float,
    index: str,
    equals: str | None,
    prefix: str | None,
    start: str | None,
    end: str | None,
    limit: int | None,
    reverse: bool,
) -> "Pages":
    """The pages of a query."""
    if (equals is not None) + (prefix is not None) + (start is not None or end is not None) > 1:
        raise TypeError("give only one of `equals`, `prefix`, or `start` and `end`")
    request = _QueryRequest(table=table, index=index, limit=limit or 0, reverse=reverse)
    if equals is not None:
        request.equals = equals
    elif prefix is not None:
        request.prefix = prefix
    else:
        request.range.CopyFrom(_IndexRange(to=end, **{"from": start}))
    return Pages(core, QUERY, request, limit, deadline)


class Pages:
    """The pages of a scan or query, read on demand."""

    def __init__(self, core: Core, method: Method, request: Any, limit: int | None, deadline: float) -> None:
        self._core = core
        self._method = method
        # The request for the remaining pages.
        self._request = request
        self._left = limit
        self._deadline = deadline
        self._is_finished = limit == 0
        self._stream: Stream | None = None

    def next(self) -> Steps[list[Item] | None]:
        """The next page, which can be empty, or None at the end. The deadline applies to each page."""
        attempts = Attempts(self._core, False, self._deadline)
        while not self._is_finished:
            if self._stream is None:
                node = yield from attempts.next_node()
                self._stream = Stream(node, self._method, self._request, attempts.timeout())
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
                # The last page may have had a cursor. A stream without any page has no more.
                self._is_finished = not self._request.cursor or not stream.has_responded
            elif not stream.is_expected_end(outcome.code):
                yield from attempts.after_failure(outcome)
        return None

    def close(self) -> None:
        """Stops reading."""
        self._is_finished = True
        if self._stream is not None:
            self._stream.close()
            self._stream = None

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


class Changes:
    """The changes of a table. None is lost or repeated if a connection fails."""

    def __init__(
        self, core: Core, table: str, prefix: bytes, with_items: bool, token: bytes, deadline: float
    ) -> None:
        self._core = core
        self._deadline = deadline
        # The request for the remaining changes.
        self._begin = _BeginWatch(
            table=table,
            token=token,
            with_items=with_items and not token,
            interests=[_Interest(prefix=prefix)],
            progress_ms=_PROGRESS_INTERVAL_MS,
        )
        self._stream: Stream | None = None
        # Whether some of the current items were received, but not all.
        self._has_some_items = False
        self._received: deque[Change] = deque()
        self._is_closed = False
        # The position after the last change that the caller has taken.
        self.token = token

    def start(self) -> Steps[None]:
        """Starts now instead of with the first change. Later changes are certainly included."""
        if not self._begin.token and not self._begin.with_items:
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
        attempts = Attempts(self._core, False, self._deadline)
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
            if not stream.is_expected_end(outcome.code):
                yield from attempts.after_failure(outcome)

    def _open(self, attempts: Attempts) -> Steps[Stream]:
        if self._has_some_items:
            self._has_some_items = False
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
            self._received.append(Change(kind, event.key, item, slots))
        if response.items_sent:
            self._begin.with_items = False
            self._received.append(Change("complete"))
        self._has_some_items = self._begin.with_items and bool(self._has_some_items or response.events)
        if response.token:
            self._begin.token = response.token
