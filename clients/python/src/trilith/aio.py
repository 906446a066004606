"""The client for asyncio. It has the same calls as `trilith.Client`."""

import asyncio
import math
from collections.abc import AsyncGenerator, AsyncIterator, Sequence
from contextlib import suppress
from typing import Any, Self, Unpack

import grpc
import grpc.aio

from . import _admin, _lists, _locks, _streams
from ._admin import IndexType
from ._command import Argument, command
from ._connections import Connection, Connections
from ._core import Read, Send, Sleep, Step, Steps
from ._lists import Conditions, Operations, TxnResult
from ._locks import DEFAULT_TTL, DEFAULT_VALUE, BaseLock, Leader, LockState, Observer
from ._options import Options, Settings, table_name
from ._streams import Change, Changes, Page, Pages, QueryCondition, QueryOptions, ScanOptions, WatchOptions
from .operations import (
    Add,
    Added,
    Condition,
    Content,
    Data,
    Delete,
    Deleted,
    Duration,
    Exists,
    Get,
    Item,
    Operation,
    Patch,
    Put,
    PutJson,
    Written,
    to_bytes,
    to_seconds,
)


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

    async def run[T](self, steps: Steps[T]) -> T:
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

    async def get(
        self, key: Data, *, stale: bool = False, paths: Sequence[str] = (), touch: Duration | None = None
    ) -> Item | None:
        """Reads an item. The read sees every write that was acknowledged before."""
        return await self._call(Get(key, stale, paths, touch))

    async def put(
        self,
        key: Data,
        value: Data,
        *,
        ttl: Duration | None = None,
        condition: Condition | None = None,
        content: Content = "bytes",
    ) -> Written:
        """Writes a key. The result is false if the condition did not hold."""
        return await self._call(Put(key, value, ttl, condition, content))

    async def put_json(
        self, key: Data, value: Any, *, ttl: Duration | None = None, condition: Condition | None = None
    ) -> Written:
        """Writes a Python value as JSON. `Item.json` decodes it."""
        return await self._call(PutJson(key, value, ttl, condition))

    async def delete(self, key: Data, *, condition: Condition | None = None) -> Deleted:
        """Deletes a key. The result is false if the key did not exist or the condition did not hold."""
        return await self._call(Delete(key, condition))

    async def exists(self, key: Data) -> bool:
        """Checks whether a key exists."""
        return await self._call(Exists(key))

    async def add(
        self, key: Data, by: int = 1, *, ttl: Duration | None = None, condition: Condition | None = None
    ) -> Added:
        """Adds to an integer, which is stored as text. A missing key counts as 0."""
        return await self._call(Add(key, by, condition, ttl))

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
    ) -> list[Any]:
        """Runs many operations in few requests, and returns a result for each."""
        run = _lists.atomic_batch if atomic else _lists.batch
        results = await self._io.run(run(self._io.core, self.name, operations, self._deadline))
        return results if return_exceptions else _lists.checked(results)

    async def txn(self, when: Conditions, then: Operations = (), otherwise: Operations = ()) -> TxnResult:
        """Runs `then` if all conditions hold, else `otherwise`, atomically."""
        return await self._io.run(_lists.txn(self._io.core, self.name, when, then, otherwise, self._deadline))

    async def command(self, name: Data, *arguments: Argument) -> Any:
        """Runs a Redis command on keys, or a script, atomically. Like every write it is applied once."""
        return await self._io.run(command(self._io.core, self.name, name, arguments, self._deadline))

    async def delete_prefix(self, prefix: Data) -> int:
        """Deletes all keys with a prefix, and returns their number."""
        return await self._io.run(_lists.delete_prefix(self._io.core, self.name, prefix, self._deadline))

    def scan(self, **options: Unpack[ScanOptions]) -> AsyncIterator[Item]:
        """Reads items of the whole table in key order."""
        return self._items(_streams.scan(self._io.core, self.name, self._deadline, **options))

    async def scan_page(self, **options: Unpack[ScanOptions]) -> Page:
        """Reads one page of a scan, with at most `limit` items. Its `cursor` continues the scan."""
        return await self._io.run(_streams.scan(self._io.core, self.name, self._deadline, **options).first())

    def query(self, index: str, **options: Unpack[QueryOptions]) -> AsyncIterator[Item]:
        """Reads the items that an index selects, in index order."""
        return self._items(self._query(index, **options))

    async def query_page(self, index: str, **options: Unpack[QueryOptions]) -> Page:
        """Reads one page of a query, with at most `limit` items. Its `cursor` continues the query."""
        return await self._io.run(self._query(index, **options).first())

    async def count(self, index: str, *, stale: bool = False, **condition: Unpack[QueryCondition]) -> int:
        """Counts the items that an index selects."""
        return await self._io.run(self._query(index, stale=stale, **condition).count())

    def watch(self, **options: Unpack[WatchOptions]) -> Watch:
        """Watches changes as they happen."""
        return Watch(self._io, Changes(self._io.core, self.name, self._deadline, **options))

    async def lock(self, name: Data, *, ttl: Duration = DEFAULT_TTL, value: Data = DEFAULT_VALUE) -> Lock:
        """Waits for a lock, also during an outage: `async with await table.lock(name) as lock`."""
        lock = await self.try_lock(name, ttl=ttl, value=value, wait=math.inf)
        assert lock is not None, "the wait has no end"
        return lock

    async def try_lock(
        self, name: Data, *, ttl: Duration = DEFAULT_TTL, value: Data = DEFAULT_VALUE, wait: Duration = 0
    ) -> Lock | None:
        """Acquires a lock, or returns None if another client still holds it after the time to `wait`."""
        state = await self._io.run(
            _locks.acquire(self._io.core, self.name, self._deadline, name, ttl, value, wait)
        )
        return None if state is None else Lock(self._io, state)

    def election(self, name: Data) -> Election:
        """The election whose leader holds the lock `name`."""
        return Election(self, to_bytes(name))

    async def create_index(
        self, name: str, path: str, *, type: IndexType = "string", unique: bool = False
    ) -> None:
        """Creates an index on a JSON path, such as `$.address.city`."""
        await self._io.run(
            _admin.create_index(self._io.core, self._deadline, self.name, name, path, type, unique)
        )

    async def delete_index(self, name: str) -> None:
        """Deletes an index."""
        await self._io.run(_admin.delete_index(self._io.core, self._deadline, self.name, name))

    def _query(self, index: str, **options: Any) -> Pages:
        return _streams.query(self._io.core, self.name, self._deadline, index, **options)

    async def _call[T](self, operation: Operation[T]) -> T:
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

    async def __aenter__(self) -> Self:
        await self._io.run(self._changes.start())
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Change:
        change = await self._io.run(self._changes.next())
        if change is None:
            raise StopAsyncIteration
        return change


class Lock(BaseLock):
    """A lock that was acquired. A task renews it, so the event loop must not be blocked for long."""

    def __init__(self, io: _Io, state: LockState) -> None:
        super().__init__(state)
        self._io = io
        self._lost = asyncio.Event()
        io.locks.add(self)
        self._renewal = asyncio.create_task(io.run(state.keep()), name="trilith-lock")
        self._renewal.add_done_callback(lambda _: self._lose())

    @property
    def lost(self) -> asyncio.Event:
        """Set when the lock is lost or released, or its client is closed."""
        return self._lost

    async def release(self) -> bool:
        """Releases the lock. False: it had expired, or was released before."""
        self._lose()
        return await self._io.run(self._state.release())

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        # The key expires by itself. An error here would hide the outcome of the work.
        with suppress(*_locks.TRANSIENT):
            await self.release()

    def _lose(self) -> None:
        self._state.is_lost = True
        self._io.locks.discard(self)
        self._renewal.cancel()
        self._lost.set()

    def _disown(self) -> None:
        self._lost = asyncio.Event()
        self._lost.set()


class Election:
    """An election among processes. The leader is the holder of a lock, and resigns by releasing it."""

    def __init__(self, table: Table, key: bytes) -> None:
        self._table = table
        self._key = key

    async def campaign(self, value: Data, *, ttl: Duration = DEFAULT_TTL) -> Lock:
        """Waits until this process is the leader. The others see the `value`, such as its address."""
        return await self._table.lock(self._key, ttl=ttl, value=value)

    async def try_campaign(
        self, value: Data, *, ttl: Duration = DEFAULT_TTL, wait: Duration = 0
    ) -> Lock | None:
        """Becomes the leader, or returns None if there still is another one after the time to `wait`."""
        return await self._table.try_lock(self._key, ttl=ttl, value=value, wait=wait)

    async def leader(self) -> Leader | None:
        """The current leader."""
        table = self._table
        return await table._io.run(_locks.leader(table._io.core, table.name, table._deadline, self._key))

    async def observe(self) -> AsyncGenerator[Leader | None]:
        """The current leader or None, and then each change."""
        table = self._table
        observer = Observer(table._io.core, table.name, table._deadline, self._key)
        try:
            while True:
                yield await table._io.run(observer.next())
        finally:
            observer.changes.close()


class Client(Table):
    """A client of a cluster, and the keys of its table `default`.

        async with trilith.aio.Client("127.0.0.1:7400") as client:
            await client.put("greeting", "hello")

    The options are those of `trilith.Client`. gRPC does not support a fork after the first call.
    """

    def __init__(self, *endpoints: str, **options: Unpack[Options]) -> None:
        settings = Settings(endpoints, options)
        super().__init__(_Io(settings, grpc.aio), "", settings.deadline)

    def table(self, name: str, *, deadline: Duration | None = None) -> Table:
        """The keys of a table. `deadline` replaces that of the client."""
        return Table(self._io, table_name(name), self._deadline if deadline is None else to_seconds(deadline))

    async def create_table(
        self,
        name: str,
        *,
        partitions: int = 0,
        default_ttl: Duration | None = None,
        json_only: bool = False,
        if_absent: bool = False,
    ) -> Table:
        """Creates a table, and returns it when it is ready."""
        await self._io.run(
            _admin.create_table(
                self._io.core, self._deadline, name, partitions, default_ttl, json_only, if_absent
            )
        )
        return self.table(name)

    async def list_tables(self) -> list[str]:
        """The names of all tables, sorted."""
        return await self._io.run(_admin.list_tables(self._io.core, self._deadline))

    async def delete_table(self, name: str) -> None:
        """Deletes a table with all its items."""
        await self._io.run(_admin.delete_table(self._io.core, self._deadline, name))

    async def close(self) -> None:
        """Closes all connections. Locks are lost, and their keys stay until they expire."""
        self._io.lose_locks()
        for channel in self._io.take_all():
            await channel.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()
