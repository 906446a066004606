"""The client of Trilith, a replicated key-value store.

    import trilith

    with trilith.Client("127.0.0.1:7400") as db:
        db.put("a", b"1")
        print(db.get("a").value)

`trilith.aio.Client` has the same calls for asyncio.
"""

from ._lists import BatchResult, TxnResult
from ._options import Options
from ._slot import slot
from ._streams import Change
from .client import Client, Table, Watch
from .errors import (
    AlreadyExists,
    BadCursor,
    BadToken,
    CommandError,
    Compacted,
    ConditionNotMet,
    CrossSlot,
    DeadlineExceeded,
    Error,
    FailedPrecondition,
    Internal,
    InvalidArgument,
    NotFound,
    OutcomeUnknown,
    OverLimit,
    PermissionDenied,
    ResourceExhausted,
    SequenceReused,
    SnapshotExpired,
    Unavailable,
    UniqueViolation,
    UnknownTable,
    Unsuitable,
)
from .operations import Add, Added, Delete, Deleted, Exists, Get, Item, Operation, Patch, Put, Written

__version__ = "0.1.0"

__all__ = [
    "Add",
    "Added",
    "AlreadyExists",
    "BadCursor",
    "BadToken",
    "BatchResult",
    "Change",
    "Client",
    "CommandError",
    "Compacted",
    "ConditionNotMet",
    "CrossSlot",
    "DeadlineExceeded",
    "Delete",
    "Deleted",
    "Error",
    "Exists",
    "FailedPrecondition",
    "Get",
    "Internal",
    "InvalidArgument",
    "Item",
    "NotFound",
    "Operation",
    "Options",
    "OutcomeUnknown",
    "OverLimit",
    "Patch",
    "PermissionDenied",
    "Put",
    "ResourceExhausted",
    "SequenceReused",
    "SnapshotExpired",
    "Table",
    "TxnResult",
    "Unavailable",
    "UniqueViolation",
    "UnknownTable",
    "Unsuitable",
    "Watch",
    "Written",
    "slot",
]
