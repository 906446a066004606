"""The client for asyncio. It has the same calls as `trilith.Client`."""

import asyncio
from collections.abc import AsyncIterator, Sequence
from typing import TYPE_CHECKING, Any, TypeVar

import grpc
import grpc.aio

from . import _lists, _streams
from ._command import Argument, command
from ._connections import Connection, Connections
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

    _loop: asyncio.AbstractEventLoop | None = None

    def get(self, node: str, timeout: float | None) -> Connection:
        """The connection for a request. Connections belong to an event loop."""
        loop = asyncio.get_running_loop()
        if loop is not self._loop:
            self.take_all()
            self._loop = loop
        return super().get(node, timeout)

    async def run(self, steps: Steps[T]) -> T:
        """Runs a call."""
        try:
            step = next(steps)
            while True:
                step = steps.send(await self._outcome(step))
        except StopIteration as end:
            result: T = end.value
            return result
        finally:
            steps.close()

    async def _outcome(self, step: Step) -> Any:
        if isinstance(step, Sleep):
            return await asyncio.sleep(step.seconds)
        if isinstance(step, Send):
            connection = self.get(step.node, step.timeout)
            send = connection.stub(step.method)
            try:
                return await send(step.request, timeout=step.timeout, metadata=self.metadata())
            except grpc.aio.AioRpcError as error:
                return self.failure(connection, error)
        assert isinstance(step, Read)
        try:
            response = await self.open_stream(step.stream).read()
            return None if response is grpc.aio.EOF else response
        except grpc.aio.AioRpcError as error:
            return self.failure(step.stream.connection, error, step.stream)
        except asyncio.CancelledError:
            if not step.stream.is_closed:
                raise
            return None  # The stream was cancelled, not the task.


class Table:
    """The keys of a table. `trilith.Table` explains the arguments of the calls."""

    def __init__(self, io: _Io, name: str, deadline: float) -> None:
        self._io = io
        self._deadline = deadline
        self.name = name

    async def get(self, key: Data, *, stale: bool = False, paths: Sequence[str] = ()) -> Item | None:
        """Reads an item. The read sees every write that was acknowledged before."""
        return await self._call(Get(key, stale, tuple(paths)))

    async def put(
        self,
        key: Data,
        value: Data,
        *,
        ttl: float | None = None,
        condition: Condition | None = None,
        content: Content = "bytes",
    ) -> Written:
        """Writes a key. The result is false if the condition did not hold."""
        return await self._call(Put(key, value, ttl, condition, content))

    async def delete(self, key: Data, *, condition: Condition | None = None) -> Deleted:
        """Deletes a key. The result is false if the key did not exist or the condition did not hold."""
        return await self._call(Delete(key, condition))

    async def exists(self, key: Data) -> bool:
        """Checks whether a key exists."""
        return await self._call(Exists(key))

    async def add(self, key: Data, by: int = 1, *, condition: Condition | None = None) -> Added:
        """Adds to an integer, which is stored as text. A missing key counts as 0."""
        return await self._call(Add(key, by, condition))

    async def patch(
        self,
        key: Data,
        merge: Any = None,
        *,
        json_patch: Any = None,
        condition: Condition | None = None,
    ) -> Written:
        """Changes parts of a JSON value, with a JSON Merge Patch or a JSON Patch."""
        return await self._call(Patch(key, merge, json_patch, condition))

    async def batch(
        self, operations: Operations, *, atomic: bool = False, return_exceptions: bool = False
    ) -> BatchResult:
        """Runs many operations in few requests."""
        run = _lists.atomic_batch if atomic else _lists.batch
        result = await self._io.run(run(self._io.core, self.name, operations, self._deadline))
        return result if return_exceptions else _lists.checked(result)

    async def txn(self, when: Conditions, then: Operations = (), otherwise: Operations = ()) -> TxnResult:
        """Runs `then` if all conditions hold, else `otherwise`, atomically."""
        return await self._io.run(_lists.txn(self._io.core, self.name, when, then, otherwise, self._deadline))

    async def command(self, name: Data, *arguments: Argument) -> Any:
        """Runs a Redis command on keys, or a script, atomically. Like every write it is applied once."""
        return await self._io.run(command(self._io.core, self.name, name, arguments, self._deadline))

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
    ) -> AsyncIterator[Item]:
        """Reads items of the whole table in key order, from `start` on and before `end`."""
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
    ) -> AsyncIterator[Item]:
        """Reads the items that an index selects, in index order."""
        core, name = self._io.core, self.name
        return self._items(
            _streams.query(core, name, self._deadline, index, equals, prefix, start, end, limit, reverse)
        )

    def watch(self, *, prefix: Data = b"", with_items: bool = False, token: bytes = b"") -> "Watch":
        """Watches changes as they happen."""
        core, start = self._io.core, to_bytes(prefix)
        changes = Changes(core, self.name, start, with_items, token, self._deadline)
        return Watch(self._io, changes)

    async def _call(self, operation: Operation[T]) -> T:
        return await self._io.run(self._io.core.call(self.name, operation, self._deadline))

    async def _items(self, pages: Pages) -> AsyncIterator[Item]:
        try:
            while (page := await self._io.run(pages.next())) is not None:
                for item in page:
                    yield item
        finally:
            pages.close()


class Watch:
    """The changes of a table, as an iterator. It continues on another node after a failure.

    If it is entered with `async with`, all changes after that are certainly included.
    """

    def __init__(self, io: _Io, changes: Changes) -> None:
        self._io = io
        self._changes = changes

    @property
    def token(self) -> bytes:
        """The position, with which a later watch can continue. Some changes may then be repeated."""
        return self._changes.token

    def close(self) -> None:
        """Stops the watch, also while another task waits for a change."""
        self._changes.close()

    async def __aenter__(self) -> "Self":
        await self._io.run(self._changes.start())
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()

    def __aiter__(self) -> "Self":
        return self

    async def __anext__(self) -> Change:
        change = await self._io.run(self._changes.next())
        if change is None:
            raise StopAsyncIteration
        return change


class Client(Table):
    """A client of a cluster, and the keys of its table `default`.

        async with trilith.aio.Client("127.0.0.1:7400") as client:
            await client.put("greeting", "hello")

    The options are those of `trilith.Client`. gRPC does not support a fork after the first call.
    """

    def __init__(self, *endpoints: str, **options: "Unpack[Options]") -> None:
        settings = Settings(endpoints, options)
        super().__init__(_Io(settings, grpc.aio), "", settings.deadline)

    def table(self, name: str, *, deadline: float | None = None) -> Table:
        """The keys of a table. `deadline` replaces that of the client."""
        return Table(self._io, table_name(name), self._deadline if deadline is None else deadline)

    async def close(self) -> None:
        """Closes all connections."""
        for channel in self._io.take_all():
            await channel.close()

    async def __aenter__(self) -> "Self":
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()
