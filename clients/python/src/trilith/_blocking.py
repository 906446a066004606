"""The I/O of the client for code that blocks."""

import os
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import grpc

from ._connections import Connections
from ._core import Read, Send, Sleep, Step, Steps


class Io(Connections):
    """Runs the steps of calls."""

    def run[T](self, steps: Steps[T]) -> T:
        """Runs a call."""
        try:
            step = next(steps)
            while True:
                step = steps.send(self._outcome(step))
        except StopIteration as end:
            result: T = end.value
            return result
        finally:
            steps.close()

    def run_in_background(self, steps: Steps[None], stop: threading.Event) -> None:
        """Runs steps in a thread of the client until they end, or `stop` is set."""
        try:
            step = next(steps)
            while not stop.is_set():
                if isinstance(step, Sleep):
                    outcome: Any = stop.wait(min(step.seconds, threading.TIMEOUT_MAX))
                else:
                    with _FORKS.delayed():
                        outcome = self._outcome(step)
                step = steps.send(outcome)
        except StopIteration:
            pass
        finally:
            steps.close()

    def _outcome(self, step: Step) -> Any:
        if isinstance(step, Sleep):
            return time.sleep(step.seconds)
        if isinstance(step, Send):
            connection = self.get(step.node, step.timeout)
            send = connection.stub(step.method)
            try:
                return send(step.request, timeout=step.timeout, metadata=self.metadata())
            except grpc.RpcError as error:
                return self.failure(connection, error)
        assert isinstance(step, Read)
        try:
            return next(self.open_stream(step.stream), None)
        except grpc.RpcError as error:
            return self.failure(step.stream.connection, error, step.stream)


class _Forks:
    """gRPC does not support a fork during a call, and a program cannot know when a lock is renewed."""

    def __init__(self) -> None:
        self._reset()
        if hasattr(os, "register_at_fork"):
            os.register_at_fork(before=self._begin, after_in_parent=self._end, after_in_child=self._reset)

    @contextmanager
    def delayed(self) -> Iterator[None]:
        """A fork waits until the end of this scope."""
        with self._changed:
            self._calls += 1
        try:
            yield
        finally:
            with self._changed:
                self._calls -= 1
                self._changed.notify_all()

    def _begin(self) -> None:
        self._changed.acquire()
        self._changed.wait_for(lambda: self._calls == 0)

    def _end(self) -> None:
        self._changed.release()

    def _reset(self) -> None:
        self._changed = threading.Condition()
        self._calls = 0


_FORKS = _Forks()
