"""Decides what to do after a failed attempt, without a clock, randomness or I/O.

The decision depends on three things: the effect of the call, the failure of this attempt, and
whether an earlier attempt may have been applied. If a retried write is rejected, its first attempt may
still have been applied. So an ambiguous outcome stays ambiguous until a node returns the result.

`clients/contract/retry.json` has the decisions as a table, which all clients are tested with.
"""

from dataclasses import dataclass
from enum import Enum, auto
from typing import Any, Literal

from . import _wire, errors
from ._reasons import LIMITS, ROWS, Reason

# The delays between attempts in seconds, before jitter.
_MIN_BACKOFF = 0.02
_MAX_BACKOFF = 1.0
# Later redirects are delayed, because nodes that redirect in circles are still electing a leader.
_MAX_IMMEDIATE_REDIRECTS = 3
# A new table is not known to all nodes immediately.
_MAX_UNKNOWN_TABLE_RETRIES = 4

_Status = _wire.message("Status", "google.rpc")
_ErrorDetail = _wire.message("ErrorDetail")
_DETAIL_TYPE = "type.googleapis.com/trilith.v1.ErrorDetail"

# What it means to run a call twice. Writes of keys are `sequenced`: their sequence number prevents it.
Effect = Literal["read_only", "idempotent", "sequenced", "not_idempotent"]
# Retry immediately, after `backoff`, or after at least this number of milliseconds. Or raise the
# error.
Decision = Literal["immediately", "backoff"] | int | errors.Error


class _Verdict(Enum):
    """What a failure says about whether the attempt was applied."""

    # Not applied. Every node would reject it again, whatever its state and its settings.
    INVALID = auto()
    # Not applied, because of the state, the settings or the version of this node. An earlier attempt
    # at another node may have been applied.
    REJECTED = auto()
    # Not applied. Retry it later or at another node.
    BUSY = auto()
    # Not applied. Another node is responsible.
    REDIRECTED = auto()
    # Not applied. Another node may know the table.
    UNKNOWN_TABLE = auto()
    # It may have been applied.
    AMBIGUOUS = auto()
    # An internal error. It may have been applied, but a retry is only of use for a write.
    FAILED = auto()


# For each gRPC code, what it says without a reason, and its error.
_CODES: dict[int, tuple[_Verdict, type[errors.Error]]] = {
    1: (_Verdict.AMBIGUOUS, errors.Unavailable),  # CANCELLED
    3: (_Verdict.REJECTED, errors.InvalidArgument),
    4: (_Verdict.AMBIGUOUS, errors.DeadlineExceeded),
    5: (_Verdict.REJECTED, errors.NotFound),
    6: (_Verdict.REJECTED, errors.AlreadyExists),
    7: (_Verdict.REJECTED, errors.PermissionDenied),
    8: (_Verdict.REJECTED, errors.ResourceExhausted),
    9: (_Verdict.REJECTED, errors.FailedPrecondition),
    10: (_Verdict.AMBIGUOUS, errors.Unavailable),  # ABORTED
    11: (_Verdict.REJECTED, errors.InvalidArgument),  # OUT_OF_RANGE
    12: (_Verdict.REJECTED, errors.InvalidArgument),  # UNIMPLEMENTED
    14: (_Verdict.AMBIGUOUS, errors.Unavailable),
    16: (_Verdict.REJECTED, errors.PermissionDenied),  # UNAUTHENTICATED
}
# Also for codes without a meaning.
_INTERNAL = (_Verdict.FAILED, errors.Internal)


@dataclass(frozen=True)
class Failure:
    """The failure of an attempt."""

    # `not_sent`: there was no connection. `no_response`: the request may have been sent. `rejected`:
    # a node responded with an error.
    kind: Literal["not_sent", "no_response", "rejected"]
    message: str
    code: int = 0
    # The `ErrorDetail`, if a node has sent one.
    detail: Any = None

    @classmethod
    def rejected(cls, code: int, message: str, detail: Any = None) -> Failure:
        """An error from a node."""
        return cls("rejected", message, code, detail)

    @classmethod
    def from_wire(cls, failure: Any) -> Failure:
        """The failure of an operation in a batch."""
        detail = failure.detail if failure.HasField("detail") else None
        return cls.rejected(failure.code, failure.message, detail)

    @classmethod
    def from_status(cls, code: int, message: str, details: bytes) -> Failure:
        """An error from a node. `details` is the value of `grpc-status-details-bin`."""
        for any_detail in _Status.FromString(details).details:
            if any_detail.type_url == _DETAIL_TYPE:
                return cls.rejected(code, message, _ErrorDetail.FromString(any_detail.value))
        return cls.rejected(code, message)

    @property
    def reason(self) -> Reason | None:
        """None: the failure is not from a node, or has a newer reason."""
        return self._row()[0]

    @property
    def operation(self) -> str | None:
        """The operation at which a transaction or an atomic batch was rolled back."""
        return None if self.detail is None else self.detail.failed_operation or None

    @property
    def is_busy(self) -> bool:
        """Whether a node has asked for a later retry."""
        return self._row()[1] is _Verdict.BUSY

    @property
    def is_ambiguous(self) -> bool:
        """Whether the attempt may have been applied."""
        return self._verdict() in (_Verdict.AMBIGUOUS, _Verdict.FAILED)

    @property
    def is_temporary(self) -> bool:
        """Whether a later attempt, or one at another node, may succeed."""
        return self._verdict() not in (_Verdict.INVALID, _Verdict.REJECTED, _Verdict.FAILED)

    @property
    def is_without_result(self) -> bool:
        """Whether the node did not get a result in time, so that another one should be tried."""
        is_late = self.reason == "DEADLINE_EXCEEDED"
        return self.kind != "rejected" or is_late or self._verdict() is _Verdict.AMBIGUOUS

    @property
    def overload_delay(self) -> float | None:
        """The retry delay in seconds, if the node says that it is overloaded."""
        return self.detail.retry_after_ms / 1000 if self.reason == "OVERLOADED" else None

    def error(self) -> errors.Error:
        """The error, without the history of the call."""
        error = self._error_of_reason()
        error.reason = self.reason
        error.operation = self.operation
        return error

    def _error_of_reason(self) -> errors.Error:
        message, detail = self.message, self.detail
        if self.kind != "rejected":
            return errors.Unavailable(message)
        if self.reason == "OVER_LIMIT":
            over = detail.over_limit
            return errors.OverLimit(message, LIMITS.get(over.what, "UNSPECIFIED"), over.limit, over.actual)
        if self.reason == "UNKNOWN_TABLE":
            return errors.UnknownTable(message, detail.unknown_table.table)
        if self.reason == "CONDITION_NOT_MET":
            return errors.ConditionNotMet(message, detail.condition_not_met.current_version)
        if self.reason == "UNIQUE_VIOLATION":
            clash = detail.unique_violation
            return errors.UniqueViolation(message, clash.index, clash.key)
        if self.reason == "COMPACTED":
            gone = detail.compacted
            return errors.Compacted(message, gone.partition, gone.requested, gone.oldest)
        return self._row()[2](message)

    def _row(self) -> tuple[Reason | None, _Verdict, type[errors.Error]]:
        if self.detail is None or self.detail.reason not in ROWS:
            return (None, *_CODES.get(self.code, _INTERNAL))
        reason, verdict, error = ROWS[self.detail.reason]
        return reason, _Verdict[verdict], getattr(errors, error)

    def _verdict(self) -> _Verdict:
        if self.kind == "not_sent":
            return _Verdict.BUSY
        if self.kind == "no_response":
            return _Verdict.AMBIGUOUS
        if self.operation is not None:
            # The partition gives this answer to every attempt.
            return _Verdict.INVALID
        return self._row()[1]

    def _delay(self) -> Literal["immediately", "backoff"] | int:
        """The delay before another attempt, if this one was certainly not applied."""
        if self.is_busy:
            return int(self.detail.retry_after_ms) or "backoff"
        if self.reason == "NOT_LEADER":
            hint = self.detail.not_leader
            return "immediately" if hint.leader_address or hint.leader_node else "backoff"
        return "immediately" if self._verdict() is _Verdict.REDIRECTED else "backoff"


@dataclass
class History:
    """The failures of the attempts at a call."""

    # Attempts that may have been applied. The next attempt sends this number.
    ambiguous: int = 0
    failed: int = 0
    # Responses that named another leader or returned newer map entries.
    redirects: int = 0
    unknown_table: int = 0

    def record(self, failure: Failure) -> None:
        """Records a failed attempt."""
        self.failed += 1
        self.ambiguous += failure.is_ambiguous
        self.redirects += failure._verdict() is _Verdict.REDIRECTED
        self.unknown_table += failure.reason == "UNKNOWN_TABLE"


def decide(effect: Effect, history: History, failure: Failure) -> Decision:
    """Decides what to do after a failed attempt. `history` includes it."""
    match failure._verdict():
        case _Verdict.INVALID:
            return failure.error()
        case _Verdict.BUSY | _Verdict.REDIRECTED:
            delay = failure._delay()
            if delay == "immediately" and history.redirects > _MAX_IMMEDIATE_REDIRECTS:
                return "backoff"
            if failure.kind == "not_sent" and history.failed == 1:
                return "immediately"  # Another endpoint may accept the connection.
            return delay
        case _Verdict.UNKNOWN_TABLE if history.unknown_table <= _MAX_UNKNOWN_TABLE_RETRIES:
            return "backoff"
        case _Verdict.AMBIGUOUS if effect != "not_idempotent":
            return "backoff"
        case _Verdict.FAILED if effect == "sequenced":
            return "backoff"
    return final_error(effect, history, failure)


def final_error(effect: Effect, history: History, failure: Failure) -> errors.Error:
    """The error if there is no time for another attempt. `history` includes the last one."""
    verdict = failure._verdict()
    is_answer = effect == "read_only" or verdict is _Verdict.INVALID
    if effect == "idempotent":
        # If its repetition is rejected, it has certainly not had its effect.
        is_answer = verdict not in (_Verdict.BUSY, _Verdict.REDIRECTED, _Verdict.AMBIGUOUS)
    if history.ambiguous and not is_answer:
        earlier = "an earlier attempt may have been applied; the last attempt failed: "
        prefix = "" if verdict is _Verdict.AMBIGUOUS else earlier
        return errors.OutcomeUnknown(prefix + failure.message)
    if failure.kind == "no_response":
        return errors.DeadlineExceeded(failure.message)
    error = failure.error()
    # A read has no unknown outcome.
    return errors.Unavailable(failure.message) if isinstance(error, errors.OutcomeUnknown) else error


def backoff(failed: int, jitter: float) -> float:
    """The delay in seconds after this number of failed attempts.

    It grows exponentially. `jitter` (from 0 to 1) spreads it, so that callers that failed together
    do not retry together.
    """
    return float(min(_MIN_BACKOFF * 2 ** min(failed - 1, 10), _MAX_BACKOFF) * (0.5 + jitter))
