"""Locks and elections without I/O. `clients/contract/README.md` has their rules."""

import os
import random
import time
from dataclasses import dataclass
from typing import Any

from . import _wire, errors
from ._core import METHODS, Attempts, Core, Sleep, Steps
from ._lists import Version
from ._retry import backoff
from ._slot import slot
from ._streams import Changes
from .operations import Data, Delete, Duration, Get, Put, to_bytes, to_ms, to_seconds

# It is JSON, because a table may allow nothing else.
DEFAULT_VALUE = b"{}"
# Times are in seconds.
DEFAULT_TTL = 10.0
_MIN_TTL = 1.0
# How long a node waits for the deletion of a key before it responds.
_AWAIT_DELETION = 0.5
# The interval of attempts if the rest of the wait is shorter than that.
_POLL_INTERVAL = 0.1
# These errors do not end a wait.
TRANSIENT = (errors.Unavailable, errors.DeadlineExceeded, errors.OutcomeUnknown, errors.ResourceExhausted)

_ExistsRequest = _wire.message("ExistsRequest")
_ModifyRequest = _wire.message("ModifyRequest")


class LockState:
    """The key of a lock, from its acquisition to its release."""

    def __init__(self, core: Core, table: str, deadline: float, key: bytes, ttl: float) -> None:
        self._core, self._table, self._deadline = core, table, deadline
        self._generation = core.generation
        self._process = os.getpid()
        self._ttl = ttl
        # When the last successful put or renewal was first sent. The key's TTL began later.
        self._renewed_at = 0.0
        self.key = key
        self.token = 0
        self.is_lost = False
        self._is_released = False

    @property
    def is_held(self) -> bool:
        """Whether the key certainly has not expired. Once it is false, it stays so."""
        if self._validity() <= 0 or self._generation != self._core.generation:
            self.is_lost = True
        return not self.is_lost

    def acquire(self, value: bytes, wait: float) -> Steps[bool]:
        """Puts the key as soon as it is absent. False: the time to wait is over."""
        ends = time.monotonic() + wait
        failed, is_taken = 0, False
        while self._generation == self._core.generation:
            try:
                if is_taken:
                    is_taken = yield from self._await_deletion(ends - time.monotonic())
                if not is_taken and (yield from self._put(value)):
                    return True
                failed, is_taken = 0, True
                if time.monotonic() >= ends:
                    return False
            except TRANSIENT:
                failed += 1
                yield Sleep(max(0, min(backoff(failed, random.random()), ends - time.monotonic())))
                if time.monotonic() >= ends:
                    raise
        raise errors.Unavailable("the client was closed")

    def keep(self) -> Steps[None]:
        """Renews the key until the lock is lost. No step lasts beyond the end of the validity."""
        failed = 0
        while self.is_held:
            due = self._renewed_at + self._ttl / 3 - time.monotonic()
            pause = backoff(failed, random.random()) if failed else due
            yield Sleep(max(0, min(pause, self._validity())))
            sent_at = time.monotonic()
            try:
                if self.is_held and (yield from self._renew(self._validity())) and self.is_held:
                    self._renewed_at, failed = sent_at, 0
                else:
                    self.is_lost = True
            except errors.Error:
                failed += 1

    def release(self) -> Steps[bool]:
        """Deletes the key, unless it belongs to another holder, or to the parent of this process."""
        if self._is_released or self._process != os.getpid():
            return False
        deleted = yield from self._core.call(self._table, Delete(self.key, self.token), self._deadline)
        self._is_released = True
        return deleted.deleted

    def _validity(self) -> float:
        return self._renewed_at + self._ttl - time.monotonic()

    def _put(self, value: bytes) -> Steps[bool]:
        self._renewed_at = time.monotonic()
        put = yield from self._core.call(
            self._table, Put(self.key, value, self._ttl, "absent"), self._deadline
        )
        if not put.applied:
            return False
        self.token = put.version
        if time.monotonic() - self._renewed_at < self._ttl / 3:
            return True
        self._renewed_at = time.monotonic()
        return (yield from self._renew(self._ttl)) and self._validity() > 0

    def _await_deletion(self, left: float) -> Steps[bool]:
        """Waits for a short time. False: the key may be absent now."""
        if left < _AWAIT_DELETION:
            yield Sleep(max(0, min(left, _POLL_INTERVAL)))
            return False
        attempts = Attempts(self._core, "read_only", self._deadline + _AWAIT_DELETION, self._table, self.key)
        attempts.attempt_timeout += _AWAIT_DELETION
        request = _ExistsRequest(table=self._table, key=self.key, await_deletion=True)
        return bool((yield from attempts.send(METHODS["exists"], request)).exists)

    def _renew(self, deadline: float) -> Steps[bool]:
        attempts = Attempts(self._core, "sequenced", deadline, self._table, self.key)
        # If a node hangs, there must be time left for another one.
        attempts.attempt_timeout = min(attempts.attempt_timeout, self._ttl / 3)
        renew = {"lifetime": {"ttl_ms": to_ms(self._ttl)}, "keep_version": True}
        request = _ModifyRequest(
            table=self._table, key=self.key, renew=renew, condition={"version": self.token}
        )
        try:
            yield from attempts.send(METHODS["modify"], request)
        except errors.ConditionNotMet:
            return False
        return True


def acquire(
    core: Core, table: str, deadline: float, name: Data, ttl: Duration, value: Data, wait: Duration
) -> Steps[LockState | None]:
    """Acquires a lock. None: the time to wait is over."""
    ttl, wait = to_seconds(ttl), to_seconds(wait)
    if not ttl >= _MIN_TTL:
        raise errors.InvalidArgument("the TTL of a lock must be at least one second")
    if not wait >= 0:
        raise errors.InvalidArgument("the time to wait must not be negative")
    state = LockState(core, table, deadline, to_bytes(name), ttl)
    return state if (yield from state.acquire(to_bytes(value), wait)) else None


class BaseLock:
    """What the locks of both kinds of client have in common."""

    def __init__(self, state: LockState) -> None:
        self._state = state

    @property
    def token(self) -> int:
        """The fencing token. Each later holder of the lock has a higher one."""
        return self._state.token

    @property
    def held(self) -> bool:
        """Whether the lock is still held. It reads the clock, so it is right at once after a pause."""
        return self._state.is_held

    @property
    def guard(self) -> tuple[bytes, Version]:
        """The condition "this lock is still held", for a transaction in the lock's table and slot."""
        return (self._state.key, Version(self._state.token))


@dataclass(frozen=True)
class Leader:
    """The winner of an election."""

    # The value of its campaign, such as its address.
    value: bytes
    # The fencing token. Each later leader has a higher one.
    token: int


def leader(core: Core, table: str, deadline: float, key: bytes) -> Steps[Leader | None]:
    """The current leader."""
    item = yield from core.call(table, Get(key), deadline)
    return None if item is None else Leader(item.value, item.version)


class Observer:
    """The leaders of an election."""

    def __init__(self, core: Core, table: str, deadline: float, key: bytes) -> None:
        self.changes = Changes(core, table, deadline, key=key, with_items=True, restart_if_compacted=True)
        self._slot = slot(key)
        self._leader: Leader | None = None
        self._is_complete = False
        # At first it differs from every leader, and from None.
        self._reported: Any = object()

    def next(self) -> Steps[Leader | None]:
        """The current leader at first, then each change."""
        while not self._is_complete or self._leader == self._reported:
            change = yield from self.changes.next()
            assert change is not None, "the watch is closed only after the last call"
            if change.kind in ("complete", "restart"):
                self._is_complete = change.kind == "complete"
            if change.item is not None:
                self._leader = Leader(change.item.value, change.item.version)
            elif change.kind in ("delete", "expire", "restart") or self._slot in change.slots:
                self._leader = None
        self._reported = self._leader
        return self._leader
