"""The client of Trilith, a replicated key-value store.

    import trilith

    with trilith.Client("127.0.0.1:7400") as db:
        db.put("a", b"1")
        print(db.get("a").value)

`trilith.aio.Client` has the same calls for asyncio.
"""

from ._lists import Matches, TxnResult, Version, VersionBelow
from ._locks import Leader
from ._options import Options
from ._reasons import Limit, Reason
from ._slot import slot
from ._streams import Change, Page, QueryOptions, ScanOptions, WatchOptions
from .client import Client, Election, Lock, Table, Watch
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
    WrongType,
)
from .operations import (
    Add,
    Added,
    Delete,
    Deleted,
    Exists,
    Get,
    Item,
    Operation,
    Patch,
    Put,
    PutJson,
    Written,
)

__version__ = "0.1.0"

__all__ = [
    "Add",
    "Added",
    "AlreadyExists",
    "BadCursor",
    "BadToken",
    "Change",
    "Client",
    "CommandError",
    "Compacted",
    "ConditionNotMet",
    "CrossSlot",
    "DeadlineExceeded",
    "Delete",
    "Deleted",
    "Election",
    "Error",
    "Exists",
    "FailedPrecondition",
    "Get",
    "Internal",
    "InvalidArgument",
    "Item",
    "Leader",
    "Limit",
    "Lock",
    "Matches",
    "NotFound",
    "Operation",
    "Options",
    "OutcomeUnknown",
    "OverLimit",
    "Page",
    "Patch",
    "PermissionDenied",
    "Put",
    "PutJson",
    "QueryOptions",
    "Reason",
    "ResourceExhausted",
    "ScanOptions",
    "SequenceReused",
    "SnapshotExpired",
    "Table",
    "TxnResult",
    "Unavailable",
    "UniqueViolation",
    "UnknownTable",
    "Unsuitable",
    "Version",
    "VersionBelow",
    "Watch",
    "WatchOptions",
    "Written",
    "WrongType",
    "slot",
]
