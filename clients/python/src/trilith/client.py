"""The client for code that blocks."""

import time
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Any, TypeVar

import grpc

from . import _lists, _streams
from ._command import Argument, command
from ._connections import Connections
from ._core import Read, Send, Sleep, Step, Steps
from ._lists import BatchResult, Conditions, Operations, TxnResult
from ._options import Options, Settings, table_name
from ._streams import Change, Changes, Pages
from .operations import (
    Add,
    Added,
    Condition,
    Content,
    Data,
    Delete,
    Deleted,
    Exists,
    Get,
    Item,
    Operation,
    Patch,
    Put,
    Written,
    to_bytes,
)

if TYPE_CHECKING:
    from typing_extensions import Self, Unpack

T = TypeVar("T")


class _Io(Connections):
    """Runs the steps of calls."""

    def run(self, steps: Steps[T]) -> T:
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


class Table:
    """The keys of a table. All calls can be made from several threads."""

    def __init__(self, io: _Io, name: str, deadline: float) -> None:
        self._io = io
        self._deadline = deadline
        self.name = name

    def get(self, key: Data, *, stale: bool = False, paths: Sequence[str] = ()) -> Item | None:
        """Reads an item. The read sees every write that was acknowledged before.

        `stale` reads from any replica. `paths` are JSON paths to return instead of the whole value.
        """
        return self._call(Get(key, stale, tuple(paths)))

    def put(
        self,
        key: Data,
        value: Data,
        *,
        ttl: float | None = None,
        condition: Condition | None = None,
        content: Content = "bytes",
    ) -> Written:
        """Writes a key. The result is false if the condition did not hold.

        `ttl` is the time to live in seconds (default: that of the table). `condition` is `"absent"`,
        `"exists"`, or the version that the key must have.
        """
        return self._call(Put(key, value, ttl, condition, content))

    def delete(self, key: Data, *, condition: Condition | None = None) -> Deleted:
        """Deletes a key. The result is false if the key did not exist or the condition did not hold."""
        return self._call(Delete(key, condition))

    def exists(self, key: Data) -> bool:
        """Checks whether a key exists."""
        return self._call(Exists(key))

    def add(self, key: Data, by: int = 1, *, condition: Condition | None = None) -> Added:
        """Adds to an integer, which is stored as text. A missing key counts as 0."""
        return self._call(Add(key, by, condition))

    def patch(
        self,
        key: Data,
        merge: Any = None,
        *,
        json_patch: Any = None,
        condition: Condition | None = None,
    ) -> Written:
        """Changes parts of a JSON value, with a JSON Merge Patch or a JSON Patch.

        Patches are Python values or JSON text.
        """
        return self._call(Patch(key, merge, json_patch, condition))

    def batch(
        self, operations: Operations, *, atomic: bool = False, return_exceptions: bool = False
    ) -> BatchResult:
        """Runs many operations in few requests.

        With `atomic`, all keys must be in one slot, unless the table allows any keys. If a condition
        does not hold, nothing is written and the result is false. Otherwise the operations are
        independent, and the list may have any length. If some fail, the first error is raised. With
        `return_exceptions`, errors are results.
        """
        run = _lists.atomic_batch if atomic else _lists.batch
        result = self._io.run(run(self._io.core, self.name, operations, self._deadline))
        return result if return_exceptions else _lists.checked(result)

    def txn(self, when: Conditions, then: Operations = (), otherwise: Operations = ()) -> TxnResult:
        """Runs `then` if all conditions hold, else `otherwise`, atomically.

        All keys must be in one slot, unless the table allows any keys. A condition is a pair of a key
        and `"absent"`, `"exists"`, a version, or the value as bytes. If an operation fails or its own
        condition does not hold, nothing is applied, and the error names the `operation`.
        """
        return self._io.run(_lists.txn(self._io.core, self.name, when, then, otherwise, self._deadline))

    def command(self, name: Data, *arguments: Argument) -> Any:
        """Runs a Redis command on keys, or a script, atomically. Like every write it is applied once.

        The reply is `None`, `bytes`, a `str` such as `"OK"`, `int`, `float`, `bool`, `list` or `dict`. An
        error of the command raises `CommandError`. Scripts can also return one as an element, and a map
        whose keys are not strings, which becomes a list of pairs.
        """
        return self._io.run(command(self._io.core, self.name, name, arguments, self._deadline))

    def scan(
        self,
        *,
        prefix: Data = b"",
        start: Data = b"",
        end: Data = b"",
        limit: int | None = None,
        reverse: bool = False,
        keys_only: bool = False,
        filter: str = "",
    ) -> Iterator[Item]:
        """Reads items of the whole table in key order, from `start` on and before `end`.

        `filter` selects JSON values, such as `$.age >= 18`. The deadline applies to each page.
        """
        pages = _streams.scan(
            self._io.core,
            self.name,
            self._deadline,
            limit,
            prefix=to_bytes(prefix),
            start=to_bytes(start),
            end=to_bytes(end),
            reverse=reverse,
            keys_only=keys_only,
            filter=filter,
        )
        return self._items(pages)

    def query(
        self,
        index: str,
        *,
        equals: str | None = None,
        prefix: str | None = None,
        start: str | None = None,
        end: str | None = None,
        limit: int | None = None,
        reverse: bool = False,
    ) -> Iterator[Item]:
        """Reads the items that an index selects, in index order.

        Values are text, which is parsed as the type of the index: the value `equals`, those with a
        `prefix`, or those from `start` on and before `end`. The deadline applies to each page.
        """
        core, name = self._io.core, self.name
        return self._items(
            _streams.query(core, name, self._deadline, index, equals, prefix, start, end, limit, reverse)
        )

    def watch(self, *, prefix: Data = b"", with_items: bool = False, token: bytes = b"") -> "Watch":
        """Watches changes as they happen.

            with table.watch(prefix="user/") as changes:
                for change in changes: ...

        With `with_items`, the current items come first. `token` is that of an earlier watch, which
        continues.
        """
        core, start = self._io.core, to_bytes(prefix)
        changes = Changes(core, self.name, start, with_items, token, self._deadline)
        return Watch(self._io, changes)

    def _call(self, operation: Operation[T]) -> T:
        return self._io.run(self._io.core.call(self.name, operation, self._deadline))

    def _items(self, pages: Pages) -> Iterator[Item]:
        try:
            while (page := self._io.run(pages.next())) is not None:
                yield from page
        finally:
            pages.close()


class Watch:
    """The changes of a table, as an iterator. It continues on another node after a failure.

    If it is entered with `with`, all changes after that are certainly included.
    """

    def __init__(self, io: _Io, changes: Changes) -> None:
        self._io = io
        self._changes = changes

    @property
    def token(self) -> bytes:
        """The position, with which a later watch can continue. Some changes may then be repeated."""
        return self._changes.token

    def close(self) -> None:
        """Stops the watch, also while another thread waits for a change."""
        self._changes.close()

    def __enter__(self) -> "Self":
        self._io.run(self._changes.start())
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __iter__(self) -> "Self":
        return self

    def __next__(self) -> Change:
        change = self._io.run(self._changes.next())
        if change is None:
            raise StopIteration
        return change


class Client(Table):
    """A client of a cluster, and the keys of its table `default`.

        with trilith.Client("127.0.0.1:7400") as client:
            client.put("greeting", "hello")

    Without endpoints, it uses those in `TRILITH_ENDPOINT`, or the node on this machine. Without a user, it
    uses that in `TRILITH_USER_FOLDER`, if it is set. `trilith.Options` has all options.

    One client per process is enough. It connects with the first call, has no threads of its own, and
    can be used after a fork.
    """

    def __init__(self, *endpoints: str, **options: "Unpack[Options]") -> None:
        settings = Settings(endpoints, options)
        super().__init__(_Io(settings, grpc), "", settings.deadline)

    def table(self, name: str, *, deadline: float | None = None) -> Table:
        """The keys of a table. `deadline` replaces that of the client."""
        return Table(self._io, table_name(name), self._deadline if deadline is None else deadline)

    def close(self) -> None:
        """Closes all connections."""
        for channel in self._io.take_all():
            channel.close()

    def __enter__(self) -> "Self":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
