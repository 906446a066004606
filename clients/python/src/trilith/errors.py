"""The errors of calls.

Results such as "no such key" or "the condition did not hold" are values, not errors.
"""

from ._reasons import Limit, Reason


class Error(Exception):
    """The base class of all errors of this package."""

    # Such as `DISK_FULL`. None: the error is not from a node, or this client does not know its reason.
    reason: Reason | None = None
    # The operation at which a transaction or an atomic batch was rolled back, such as `then[1]`,
    # `otherwise[0]` or `operations[2]`.
    operation: str | None = None

    def __str__(self) -> str:
        return str(self.args[0]) if self.args else ""


class InvalidArgument(Error):
    """The request is invalid, independent of the cluster's state."""


class OverLimit(Error):
    """A limit was exceeded."""

    def __init__(self, message: str, what: Limit, limit: int, actual: int) -> None:
        super().__init__(message, what, limit, actual)
        self.what, self.limit, self.actual = what, limit, actual


class CrossSlot(Error):
    """Keys that change together are in different slots: give them a common `{tag}`."""


class UnknownTable(Error):
    """The table does not exist."""

    def __init__(self, message: str, table: str) -> None:
        super().__init__(message, table)
        self.table = table


class NotFound(Error):
    """The object, such as an index, does not exist."""


class AlreadyExists(Error):
    """The object to create exists already."""


class Unsuitable(Error):
    """The new or the stored value has the wrong type, or violates a constraint of the table."""


class WrongType(Unsuitable):
    """The key holds a collection. Only Redis commands read and change its elements."""


class UniqueViolation(Error):
    """The value is in a unique index, and another key with the same `{tag}` already has it."""

    def __init__(self, message: str, index: str, key: bytes) -> None:
        super().__init__(message, index, key)
        self.index, self.key = index, key


class ConditionNotMet(Error):
    """The condition of an operation in a transaction or an atomic batch does not hold. Nothing was done."""

    def __init__(self, message: str, current_version: int) -> None:
        super().__init__(message, current_version)
        # The version of the operation's key. 0: it does not exist.
        self.current_version = current_version


class CommandError(Error):
    """A Redis command has replied with an error. A script keeps the writes before its error."""

    def __init__(self, message: str) -> None:
        super().__init__(message)
        # The first word of the message, such as `WRONGTYPE`.
        self.code = message.partition(" ")[0]


class FailedPrecondition(Error):
    """The cluster's state does not allow the operation."""


class ResourceExhausted(Error):
    """A quota or the capacity of the cluster is reached. Nothing was done."""


class PermissionDenied(Error):
    """The user is not allowed to do this, or could not be authenticated."""


class SnapshotExpired(Error):
    """The read snapshot of the scan or query has expired. Start again."""


class BadCursor(Error):
    """The cursor is invalid or belongs to another request."""


class BadToken(Error):
    """The resume token is invalid or belongs to another table."""


class Compacted(Error):
    """The changes after the resume token are no longer available. Watch again `with_items`."""

    def __init__(self, message: str, partition: int, requested: int, oldest: int) -> None:
        super().__init__(message, partition, requested, oldest)
        self.partition, self.requested, self.oldest = partition, requested, oldest


class SequenceReused(Error):
    """The write was not applied, because two processes share one client."""


class Unavailable(Error):
    """No node could run the operation within the deadline. Nothing was done."""


class DeadlineExceeded(Error):
    """There was no response within the deadline. Only reads end this way."""


class OutcomeUnknown(Error):
    """It is unknown whether the write was applied. It may still be applied later.

    A new call is another write: read first, or make it conditional.
    """

    reason = "OUTCOME_UNKNOWN"


class Internal(Error):
    """An unexpected error of the node."""
