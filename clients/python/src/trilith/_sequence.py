"""Sequence numbers of writes, so that a write is applied only once even if it is sent several times."""

import os
from threading import RLock
from typing import NamedTuple

# A partition stores this many responses for each client id.
_MAX_SESSION_RESPONSES = 1024
# If this many sessions have writes in flight, the current one overflows.
_MAX_SESSIONS = 32


class Session:
    """The sequence numbers of one client id."""

    def __init__(self) -> None:
        # From the operating system, because a generator in this process would return the same id in
        # a fork.
        self.client = os.urandom(16)
        self.next = 1
        # Writes that may still be retried, in ascending order.
        self.in_flight: dict[int, None] = {}


class Ticket(NamedTuple):
    """The sequence number of one write."""

    session: Session
    sequence: int


class Sequences:
    """The sessions of a client. Writes that would push out the response to a slow one use another session."""

    def __init__(self) -> None:
        self._lock = RLock()
        self._current = Session()
        self._sessions = [self._current]

    def begin(self, responses: int) -> Ticket:
        """Reserves a sequence number for each response of a write. The write has the first one."""
        with self._lock:
            stored = self._current.next - self.lowest_unacknowledged(self._current)
            if stored + responses > _MAX_SESSION_RESPONSES:
                self._switch_session()
            session = self._current
            sequence = session.next
            session.next += responses
            session.in_flight[sequence] = None
        return Ticket(session, sequence)

    def end(self, ticket: Ticket) -> None:
        """Records that a write will not be retried."""
        with self._lock:
            del ticket.session.in_flight[ticket.sequence]

    def lowest_unacknowledged(self, session: Session) -> int:
        """The lowest sequence number that may still be retried."""
        with self._lock:
            return next(iter(session.in_flight), session.next)

    def _switch_session(self) -> None:
        idle = [session for session in self._sessions if not session.in_flight]
        if idle:
            self._current = idle[0]
        elif len(self._sessions) < _MAX_SESSIONS:
            self._current = Session()
            self._sessions.append(self._current)
