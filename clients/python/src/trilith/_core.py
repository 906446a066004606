"""The client without I/O: it decides which request to send to which node, and when.

A call is a generator. It yields a `Step`, such as a request to a node, and receives the outcome.
`trilith.Client` and `trilith.aio.Client` only differ in how they run the steps:

    Table.put ──▶ Core.call ──Send, Read, Sleep──▶ run ──▶ a node
                     ▲                              │
                     └── decide ◀──── Failure ◀─────┘
"""

import random
import time
from collections.abc import Callable, Generator
from dataclasses import dataclass
from typing import Any

from . import _wire, errors
from ._cluster import Cluster
from ._options import Settings
from ._retry import Effect, Failure, History, backoff, decide, final_error
from ._sequence import Sequences
from ._throttle import Throttle
from .operations import Operation, to_bytes

# A write is not retried after this time in seconds. Nodes store responses for ten minutes by their
# own clocks, and the difference allows for clock skew.
_MAX_WRITE_AGE = 300.0
_DEADLINE_EXCEEDED = 4
# A retry starts only if this time in seconds is left, or a tenth of the call's time if that is less. A
# later retry could time out before its response, and replace a definite error with an unknown outcome.
_RETRY_MARGIN = 0.2
# How long fetching the partition map may delay a call.
_MAP_TIMEOUT = 1.0


@dataclass(frozen=True)
class Method:
    """A method of a node."""

    path: str
    response: Any
    is_stream: bool = False


@dataclass(frozen=True)
class Send:
    """Send a request and wait for the response. The outcome is the response or a `Failure`."""

    node: str
    method: Method
    request: Any
    timeout: float


@dataclass
class Stream:
    """A request with several responses. Reading the first one sends it."""

    node: str
    method: Method
    request: Any
    timeout: float | None
    # Whether there was a response.
    has_responded: bool = False
    is_closed: bool = False
    # Set by the I/O. The connection stays open while the stream refers to it.
    connection: Any = None
    call: Any = None

    def is_expected_end(self, code: int) -> bool:
        """Whether an error only says that the stream was closed, or that its own timeout is over."""
        return self.is_closed or (self.has_responded and code == _DEADLINE_EXCEEDED)

    def close(self) -> None:
        """Stops the stream, also while a response is awaited."""
        self.is_closed = True
        if self.call is not None:
            self.call.cancel()


@dataclass(frozen=True)
class Read:
    """Wait for the next response. The outcome is the response, a `Failure`, or None at the end."""

    stream: Stream


@dataclass(frozen=True)
class Sleep:
    """Wait this number of seconds."""

    seconds: float


Step = Send | Read | Sleep
type Steps[T] = Generator[Step, Any, T]


def method(name: str, service: str = "KV", is_stream: bool = False) -> Method:
    """The method with this name."""
    return Method(f"/trilith.v1.{service}/{name}", _wire.message(f"{name}Response"), is_stream)


METHODS = {name.lower(): method(name) for name in ("Get", "Put", "Delete", "Exists", "Modify", "Txn")}
BATCH, COMMAND = method("Batch"), method("Command")
SCAN, QUERY, WATCH = (method(name, is_stream=True) for name in ("Scan", "Query", "Watch"))
# It is a stream, but without `watch` it has one response.
_MAP = method("Map", "Admin")
_MapRequest = _wire.message("MapRequest")


class Core:
    """The state that all tables of a client share."""

    def __init__(self, settings: Settings) -> None:
        self.settings = settings
        # Increases when the client is closed or forked. That ends its locks, and the waits for them.
        self.generation = 0
        self.reset()

    def reset(self) -> None:
        """Starts as a new client. Two processes must not share sequence numbers."""
        self.cluster = Cluster(self.settings.endpoints, self.settings.use_map)
        self.sequences = Sequences()
        self.throttle = Throttle()

    def call[T](self, table: str, operation: Operation[T], deadline: float) -> Steps[T]:
        """Runs an operation."""
        request = operation._request()
        request.table = table
        attempts = Attempts(self, effect_of(operation._is_write), deadline, table, to_bytes(operation.key))
        try:
            response = yield from attempts.send(METHODS[operation._name], request)
        except errors.ConditionNotMet as error:
            return operation._not_applied(error.current_version)
        return operation._result(response)


def effect_of(is_write: bool) -> Effect:
    """The effect of a call for keys."""
    return "sequenced" if is_write else "read_only"


class Attempts:
    """The attempts of one call, from the first one to the result."""

    def __init__(
        self, core: Core, effect: Effect, deadline: float, table: str = "", key: bytes | None = None
    ) -> None:
        self.history = History()
        self._core = core
        self._effect = effect
        self._table, self._key = table, key
        self._started = time.monotonic()
        self._attempt_started = self._started
        allowed = min(deadline, _MAX_WRITE_AGE) if effect == "sequenced" else deadline
        # A call that cannot be repeated gains nothing from a shorter timeout.
        self.attempt_timeout = deadline if effect == "not_idempotent" else core.settings.attempt_timeout
        self._ends = self._started + allowed
        self._last_node: str | None = None
        # The leader that the last response named.
        self._redirect: str | None = None
        # Whether the last node asked for a pause. Another one may be able to help.
        self._is_busy = False

    def send(
        self, method: Method, request: Any, failure_in: Callable[[Any], Failure | None] | None = None
    ) -> Steps[Any]:
        """Sends a request until it has a response. Writes get a sequence number.

        `failure_in` returns the failure in a response, if the request should be repeated.
        """
        sequences = self._core.sequences
        responses = len(request.operations) if method is BATCH and not request.atomic else 1
        ticket = sequences.begin(responses) if self._effect == "sequenced" else None
        try:
            while True:
                node = yield from self.next_node()
                if ticket is not None:
                    sequence = request.sequence
                    sequence.client_id = ticket.session.client
                    sequence.number = ticket.sequence
                    sequence.lowest_unacknowledged = sequences.lowest_unacknowledged(ticket.session)
                    sequence.attempt = self.history.ambiguous
                    sequence.age_ms = int((time.monotonic() - self._started) * 1000)
                outcome = yield from self._throttled(Send(node, method, request, self.timeout()))
                failure = outcome if isinstance(outcome, Failure) else None
                if failure is None and failure_in is not None:
                    failure = failure_in(outcome)
                if failure is None:
                    self._core.cluster.trust(node)
                    return outcome
                yield from self.after_failure(failure)
        finally:
            if ticket is not None:
                sequences.end(ticket)

    def timeout(self) -> float:
        """The timeout of the next attempt."""
        return min(self.attempt_timeout, self._ends - time.monotonic())

    def next_node(self) -> Steps[str]:
        """The node for the next attempt. Raises the error if the deadline is over."""
        if self.timeout() > 0:
            yield from self._fetch_map()
        if self.timeout() <= 0:
            failure = Failure("not_sent", "the deadline was over before the request was sent")
            raise final_error(self._effect, self.history, failure)
        self._attempt_started = time.monotonic()
        cluster = self._core.cluster
        node, self._redirect = self._redirect, None
        if node is None and self._key is not None:
            node = cluster.leader_of(self._table, self._key)
            if self._is_busy and node == self._last_node:
                node = None
        self._last_node = node or cluster.any_node(self._last_node)
        return self._last_node

    def after_failure(self, failure: Failure) -> Steps[None]:
        """Waits until it is time for the next attempt. Raises the error if there will be none."""
        if self._effect == "read_only":
            # A read that is slow on all nodes must get through.
            waited = min(time.monotonic() - self._attempt_started, self.attempt_timeout)
            self.attempt_timeout = max(self.attempt_timeout, 2 * waited)
        self.history.record(failure)
        self._learn(failure)
        decision = decide(self._effect, self.history, failure)
        if isinstance(decision, errors.Error):
            raise decision
        delay = 0.0
        if decision != "immediately":
            delay = backoff(self.history.failed, random.random())
            if isinstance(decision, int):
                delay = max(delay, decision / 1000)
        margin = _RETRY_MARGIN
        # Connecting gets the whole margin. A connection that is not open at the deadline would count as
        # a request that was sent.
        if failure.kind != "not_sent":
            margin = min(margin, (self._ends - self._started) / 10)
        if time.monotonic() + delay + margin >= self._ends:
            raise final_error(self._effect, self.history, failure)
        yield Sleep(delay)

    def _throttled(self, send: Send) -> Steps[Any]:
        """Makes an attempt, unless it is for a key on an overloaded node that has enough calls."""
        if self._key is None:
            return (yield send)
        throttle = self._core.throttle
        outcome = throttle.begin(send.node)
        if outcome is None:
            try:
                outcome = yield send
            finally:
                throttle.end(send.node, outcome)
        return outcome

    def _learn(self, failure: Failure) -> None:
        core, node = self._core, self._last_node
        if node is not None and failure.is_without_result:
            core.cluster.suspect(node)
        # In an overload, another node would forward the call, which costs both of them more.
        self._is_busy = failure.is_busy and failure.reason != "OVERLOADED"
        if failure.reason in ("NOT_LEADER", "WRONG_EPOCH", "UNKNOWN_TABLE"):
            core.cluster.map_is_stale()
        if failure.reason == "NOT_LEADER" and core.settings.use_map:
            leader = failure.detail.not_leader.leader_address
            self._redirect = leader if leader and not core.cluster.is_suspect(leader) else None

    def _fetch_map(self) -> Steps[None]:
        """Fetches the partition map if it is old. If this fails, the call continues without it."""
        cluster = self._core.cluster
        if not cluster.take_map_fetch():
            return
        node = cluster.any_node()
        outcome = yield Send(node, _MAP, _MapRequest(), min(_MAP_TIMEOUT, self.timeout()))
        if not isinstance(outcome, Failure):
            cluster.learn(outcome)
        elif outcome.is_without_result:
            cluster.suspect(node)
            cluster.map_is_stale()
