"""Batches and transactions without I/O."""

import operator
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any, Literal

from . import _wire, errors
from ._core import BATCH, METHODS, Attempts, Core, Steps, effect_of
from ._retry import Failure, History, final_error
from ._streams import scan
from .operations import Data, Delete, Operation, to_bytes

# The node's limit for the operations in a batch. That for the size is higher, but one request should
# not delay the others on its connection for long.
_MAX_OPERATIONS = 1000
_MAX_BYTES = 4 * 1024 * 1024
# The highest limit that nodes allow for the keys and values in a response.
_MAX_READ_BYTES = 16 * 1024 * 1024

_BatchRequest = _wire.message("BatchRequest")
_Compare = _wire.message("Compare")
_TxnRequest = _wire.message("TxnRequest")


@dataclass(frozen=True)
class Matches:
    """A condition of a transaction: the value is JSON that matches a filter, such as `$.balance >= 10`.

    A missing key matches no filter.
    """

    filter: str


@dataclass(frozen=True)
class Version:
    """A condition of a transaction: the key has this version. 0: it does not exist."""

    version: int


@dataclass(frozen=True)
class VersionBelow:
    """A condition of a transaction: the version of the key is lower than this one, or the key is absent."""

    version: int


Operations = Sequence[Operation[Any]]
# What a transaction requires of a key. Bytes are its value.
Comparison = Literal["absent", "exists"] | bytes | Matches | Version | VersionBelow
Conditions = Sequence[tuple[Data, Comparison]]


@dataclass(frozen=True)
class TxnResult:
    """The result of a transaction. It is true if all conditions held."""

    succeeded: bool
    # The results of the list that was run.
    results: list[Any]

    def __bool__(self) -> bool:
        return self.succeeded


def batch(core: Core, table: str, operations: Operations, deadline: float) -> Steps[list[Any]]:
    """Runs independent operations. Errors are results."""
    operations = list(operations)
    ends = time.monotonic() + deadline
    results: list[Any] = [None] * len(operations)
    written = {to_bytes(operation.key) for operation in operations if operation._is_write}
    pending = list(enumerate(operations))
    while pending:
        missing = []
        # Splitting encodes all operations, so an invalid one raises before any is sent.
        for part in list(_split(pending)):
            left = ends - time.monotonic()
            part_results = yield from _request(core, table, [each for _, each in part], left)
            for (index, operation), result in zip(part, part_results, strict=True):
                results[index] = result
                did_not_fit = isinstance(result, errors.OverLimit) and result.what == "READ_BYTES"
                # After a write of its key, the operation would read another value.
                if did_not_fit and to_bytes(operation.key) not in written:
                    missing.append((index, operation))
        pending = missing if len(missing) < len(pending) else []
    return results


def atomic_batch(core: Core, table: str, operations: Operations, deadline: float) -> Steps[list[Any]]:
    """Runs all operations or none."""
    operations = list(operations)
    if any(operation._name == "txn" for operation in operations):
        raise errors.InvalidArgument("an atomic batch cannot have an add with a TTL: use a transaction")
    request = _BatchRequest(
        table=table, operations=_wire_list(operations), atomic=True, max_read_bytes=_MAX_READ_BYTES
    )
    response = yield from _attempts(core, table, operations, deadline).send(BATCH, request)
    return list(_results(operations, response, History()))


def txn(
    core: Core,
    table: str,
    when: Conditions,
    then: Operations,
    otherwise: Operations,
    deadline: float,
) -> Steps[TxnResult]:
    """Runs one of two lists of operations, atomically."""
    # An iterator would be empty at the second look, and its writes would be retried like reads.
    when, then, otherwise = list(when), list(then), list(otherwise)
    request = _TxnRequest(
        table=table,
        compares=[_compare(to_bytes(key), condition) for key, condition in when],
        then=_wire_list(then),
        otherwise=_wire_list(otherwise),
        max_read_bytes=_MAX_READ_BYTES,
    )
    operations = [*then, *otherwise]
    key = to_bytes(when[0][0]) if when else None
    response = yield from _attempts(core, table, operations, deadline, key).send(METHODS["txn"], request)
    run = then if response.succeeded else otherwise
    return TxnResult(response.succeeded, list(_results(run, response, History())))


def delete_prefix(core: Core, table: str, prefix: Data, deadline: float) -> Steps[int]:
    """Deletes the keys with a prefix, page by page."""
    if not to_bytes(prefix):
        raise errors.InvalidArgument("the prefix must not be empty")
    pages = scan(core, table, deadline, prefix=prefix, keys_only=True)
    deleted = 0
    try:
        while (items := (yield from pages.next())) is not None:
            results = yield from batch(core, table, [Delete(item.key) for item in items], deadline)
            deleted += sum(each.deleted for each in checked(results))
    finally:
        pages.close()
    return deleted


def checked(results: list[Any]) -> list[Any]:
    """Raises the first error among the results."""
    for each in results:
        if isinstance(each, errors.Error):
            raise each
    return results


def _request(core: Core, table: str, operations: Operations, deadline: float) -> Steps[list[Any]]:
    """Runs one request of an independent batch."""
    request = _BatchRequest(table=table, operations=_wire_list(operations), max_read_bytes=_MAX_READ_BYTES)
    attempts = _attempts(core, table, operations, deadline)
    try:
        response = yield from attempts.send(BATCH, request, _common_failure)
    except errors.Error as error:
        is_unknown = isinstance(error, errors.OutcomeUnknown)
        of_read = errors.Unavailable(str(error)) if is_unknown else error
        return [error if operation._is_write else of_read for operation in operations]
    results = list(_results(operations, response, attempts.history))
    if attempts.history.ambiguous:
        _mark_late_reads(operations, results)
    return results


def _common_failure(response: Any) -> Failure | None:
    """A failure, if all operations failed and may succeed later."""
    failures = [Failure.from_wire(each.failure) for each in response.results if each.HasField("failure")]
    if len(failures) < len(response.results) or not all(each.is_temporary for each in failures):
        return None
    return max(failures, key=lambda failure: failure.is_ambiguous, default=None)


def _mark_late_reads(operations: Operations, results: list[Any]) -> None:
    """Replaces the results of reads that a later write of the batch may have preceded.

    An earlier attempt may have applied the write. Then the read of this attempt came after it.
    """
    written = set()
    for index in reversed(range(len(operations))):
        key = to_bytes(operations[index].key)
        if operations[index]._is_write:
            written.add(key)
        elif key in written:
            message = "the key could only be read after a later write of the batch"
            results[index] = errors.Unavailable(message)


def _attempts(
    core: Core, table: str, operations: Operations, deadline: float, key: bytes | None = None
) -> Attempts:
    if key is None and operations:
        key = to_bytes(operations[0].key)
    is_write = any(operation._is_write for operation in operations)
    return Attempts(core, effect_of(is_write), deadline, table, key)


def _wire_list(operations: Operations) -> list[Any]:
    return [operation._in_list() for operation in operations]


def _results(operations: Operations, response: Any, history: History) -> Iterator[Any]:
    """The results in a response. Only a batch that is not atomic has failures."""
    for operation, result in zip(operations, response.results, strict=True):
        kind = result.WhichOneof("result")
        if kind != "failure":
            yield operation._result(getattr(result, kind))
            continue
        failure = Failure.from_wire(result.failure)
        if failure.reason == "CONDITION_NOT_MET":
            yield operation._not_applied(failure.detail.condition_not_met.current_version)
            continue
        own = History(ambiguous=history.ambiguous + failure.is_ambiguous)
        yield final_error(effect_of(operation._is_write), own, failure)


def _split(operations: list[tuple[int, Operation[Any]]]) -> Iterator[list[tuple[int, Operation[Any]]]]:
    """Splits a batch into requests within the limits."""
    part: list[tuple[int, Operation[Any]]] = []
    size = 0
    for index, operation in operations:
        operation_size = operation._in_list().ByteSize()
        if part and (len(part) == _MAX_OPERATIONS or size + operation_size > _MAX_BYTES):
            yield part
            part, size = [], 0
        part.append((index, operation))
        size += operation_size
    if part:
        yield part


def _compare(key: bytes, condition: Comparison) -> Any:
    if isinstance(condition, Matches):
        return _Compare(key=key, matches=to_bytes(condition.filter))
    if isinstance(condition, Version):
        return _Compare(key=key, version_equals=operator.index(condition.version))
    if isinstance(condition, VersionBelow):
        return _Compare(key=key, version_below=operator.index(condition.version))
    if isinstance(condition, bytes):
        return _Compare(key=key, value_equals=condition)
    if condition in ("absent", "exists"):
        return _Compare(key=key, exists=condition == "exists")
    # A number could mean the value or the version, and text could be a misspelt condition.
    raise TypeError(
        f"a transaction cannot compare a key with this {type(condition).__name__}: "
        'give a value as bytes, such as b"5" or text.encode(), a version as trilith.Version(5) or '
        'trilith.VersionBelow(5), a filter as trilith.Matches("$ >= 5"), or "absent" or "exists"'
    )
