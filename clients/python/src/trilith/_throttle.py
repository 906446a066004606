"""Limits the calls to an overloaded node.

A rejection costs a node processor time too. So after one, the client repeats it for further calls,
without sending them.
"""

import time
from threading import Lock

from ._retry import Failure

# An overloaded node still gets this many calls at a time.
_MAX_CALLS_IN_OVERLOAD = 8


class Throttle:
    """The calls for keys that are in flight to each node."""

    def __init__(self) -> None:
        self._mutex = Lock()
        self._calls: dict[str, int] = {}
        # The last rejection of each overloaded node, and the end of its retry delay.
        self._rejections: dict[str, tuple[Failure, float]] = {}

    def begin(self, node: str) -> Failure | None:
        """Counts a call until its `end`, or returns the node's last rejection."""
        with self._mutex:
            calls = self._calls.get(node, 0)
            rejection, until = self._rejections.get(node, (None, 0.0))
            if calls >= _MAX_CALLS_IN_OVERLOAD and time.monotonic() < until:
                return rejection
            self._calls[node] = calls + 1
            return None

    def end(self, node: str, outcome: object) -> None:
        """Records the outcome of a call."""
        with self._mutex:
            self._calls[node] -= 1
            if isinstance(outcome, Failure) and (delay := outcome.overload_delay):
                self._rejections[node] = (outcome, time.monotonic() + delay)
