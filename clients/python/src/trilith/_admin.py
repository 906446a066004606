"""Tables and indexes without I/O."""

from typing import Any, Literal, get_args

from . import _wire, errors
from ._core import Attempts, Core, Steps, method
from ._options import table_name
from ._retry import Effect
from .operations import Duration, to_ms

# The type of the indexed values. Values of other types are not in the index.
IndexType = Literal["string", "number", "bool", "timestamp"]


def create_table(
    core: Core,
    deadline: float,
    name: str,
    partitions: int,
    default_ttl: Duration | None,
    json_only: bool,
    if_absent: bool,
) -> Steps[None]:
    """Creates a table, and waits until its partitions have leaders."""
    options: dict[str, Any] = {}
    if default_ttl is not None:
        options["default_ttl_ms"] = to_ms(default_ttl)
    if json_only:
        options["values"] = {"constraint": "CONSTRAINT_JSON_ONLY"}
    fields = {"name": table_name(name), "partitions": partitions, "options": options, "wait": True}
    try:
        yield from _call(core, deadline, "CreateTable", "not_idempotent", **fields)
    except errors.AlreadyExists:
        if not if_absent:
            raise
    core.cluster.map_is_stale()


def list_tables(core: Core, deadline: float) -> Steps[list[str]]:
    """The names of all tables."""
    response = yield from _call(core, deadline, "ListTables", "read_only")
    return sorted(table.name for table in response.tables)


def delete_table(core: Core, deadline: float, name: str) -> Steps[None]:
    """Deletes a table."""
    yield from _call(core, deadline, "DropTable", "not_idempotent", name=table_name(name))


def create_index(
    core: Core, deadline: float, table: str, name: str, path: str, type: IndexType, unique: bool
) -> Steps[None]:
    """Creates an index."""
    if type not in get_args(IndexType):
        raise errors.InvalidArgument('the type of an index must be "string", "number", "bool" or "timestamp"')
    index = {"name": name, "path": path, "type": f"INDEX_TYPE_{type.upper()}", "unique": unique}
    yield from _call(core, deadline, "AlterTable", "idempotent", name=table or "default", add_indexes=[index])


def delete_index(core: Core, deadline: float, table: str, name: str) -> Steps[None]:
    """Deletes an index. A repeated call could delete a new one with the same name."""
    fields = {"name": table or "default", "drop_indexes": [name]}
    yield from _call(core, deadline, "AlterTable", "not_idempotent", **fields)


def _call(core: Core, deadline: float, call: str, effect: Effect, /, **fields: Any) -> Steps[Any]:
    request = _wire.message(f"{call}Request")(**fields)
    return Attempts(core, effect, deadline).send(method(call, "Admin"), request)
