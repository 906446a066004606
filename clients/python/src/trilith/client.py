"""The client for code that blocks."""

import math
import threading
from collections.abc import Generator, Iterator, Sequence
from contextlib import suppress
from typing import Any, Self, Unpack

import grpc

from . import _admin, _lists, _locks, _streams
from ._admin import IndexType
from ._blocking import Io
from ._command import Argument, command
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


class Table:
    """The keys of a table. All calls can be made from several threads.

    Times are numbers of seconds, or a `timedelta`.
    """

    def __init__(self, io: Io, name: str, deadline: float) -> None:
        self._io = io
        self._deadline = deadline
        self.name = name

    def get(
        self, key: Data, *, stale: bool = False, paths: Sequence[str] = (), touch: Duration | None = None
    ) -> Item | None:
        """Reads an item. The read sees every write that was acknowledged before.

        `stale` reads from any replica. `paths` are JSON paths to return instead of the whole value.
        `touch` extends a shorter time to live of the item to this time.
        """
        return self._call(Get(key, stale, paths, touch))

    def put(
        self,
        key: Data,
        value: Data,
        *,
        ttl: Duration | None = None,
        condition: Condition | None = None,
        content: Content = "bytes",
    ) -> Written:
        """Writes a key. The result is false if the condition did not hold.

        `ttl` is the time to live (default: that of the table). `condition` is `"absent"`,
        `"exists"`, or the version that the key must have.
        """
        return self._call(Put(key, value, ttl, condition, content))

    def put_json(
        self, key: Data, value: Any, *, ttl: Duration | None = None, condition: Condition | None = None
    ) -> Written:
        """Writes a Python value as JSON. `Item.json` decodes it."""
        return self._call(PutJson(key, value, ttl, condition))

    def delete(self, key: Data, *, condition: Condition | None = None) -> Deleted:
        """Deletes a key. The result is false if the key did not exist or the condition did not hold."""
        return self._call(Delete(key, condition))

    def exists(self, key: Data) -> bool:
        """Checks whether a key exists."""
        return self._call(Exists(key))

    def add(
        self, key: Data, by: int = 1, *, ttl: Duration | None = None, condition: Condition | None = None
    ) -> Added:
        """Adds to an integer, which is stored as text. A missing key counts as 0.

        `ttl` applies only if this creates the key. It cannot be combined with a `condition`.
        """
        return self._call(Add(key, by, condition, ttl))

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
    ) -> list[Any]:
        """Runs many operations in few requests, and returns a result for each.

        With `atomic`, all keys must be in one slot, unless the table allows any keys. If an operation fails
        or its condition does not hold, nothing is applied, and the error that is raised names the
        `operation`. Otherwise the operations are independent, and the list may have any length. If some of
        them fail, the first error is raised. With `return_exceptions`, their errors are results.
        """
        run = _lists.atomic_batch if atomic else _lists.batch
        results = self._io.run(run(self._io.core, self.name, operations, self._deadline))
        return results if return_exceptions else _lists.checked(results)

    def txn(self, when: Conditions, then: Operations = (), otherwise: Operations = ()) -> TxnResult:
        """Runs `then` if all conditions hold, else `otherwise`, atomically.

        All keys must be in one slot, unless the table allows any keys. A condition is a pair of a key
        and `"absent"`, `"exists"`, the value as bytes, `Version`, `VersionBelow` or `Matches`. The `guard`
        of a lock is one too. If an operation fails or its own condition does not hold, nothing is applied,
        and the error names the `operation`.
        """
        return self._io.run(_lists.txn(self._io.core, self.name, when, then, otherwise, self._deadline))

    def command(self, name: Data, *arguments: Argument) -> Any:
        """Runs a Redis command on keys, or a script, atomically. Like every write it is applied once.

        The reply is `None`, `bytes`, a `str` such as `"OK"`, `int`, `float`, `bool`, `list` or `dict`. An
        error of the command raises `CommandError`. Scripts can also return one as an element, and a map
        whose keys are not strings, which becomes a list of pairs.
        """
        return self._io.run(command(self._io.core, self.name, name, arguments, self._deadline))

    def delete_prefix(self, prefix: Data) -> int:
        """Deletes all keys with a prefix, and returns their number.

        It is not atomic, and the first error ends it. The deadline applies to each page of keys.
        """
        return self._io.run(_lists.delete_prefix(self._io.core, self.name, prefix, self._deadline))

    def scan(self, **options: Unpack[ScanOptions]) -> Iterator[Item]:
        """Reads items of the whole table in key order.

        `trilith.ScanOptions` has the options. The deadline applies to each page.
        """
        return self._items(_streams.scan(self._io.core, self.name, self._deadline, **options))

    def scan_page(self, **options: Unpack[ScanOptions]) -> Page:
        """Reads one page of a scan, with at most `limit` items. Its `cursor` continues the scan."""
        return self._io.run(_streams.scan(self._io.core, self.name, self._deadline, **options).first())

    def query(self, index: str, **options: Unpack[QueryOptions]) -> Iterator[Item]:
        """Reads the items that an index selects, in index order.

        `trilith.QueryOptions` has the options. The deadline applies to each page.
        """
        return self._items(self._query(index, **options))

    def query_page(self, index: str, **options: Unpack[QueryOptions]) -> Page:
        """Reads one page of a query, with at most `limit` items. Its `cursor` continues the query."""
        return self._io.run(self._query(index, **options).first())

    def count(self, index: str, *, stale: bool = False, **condition: Unpack[QueryCondition]) -> int:
        """Counts the items that an index selects."""
        return self._io.run(self._query(index, stale=stale, **condition).count())

    def watch(self, **options: Unpack[WatchOptions]) -> Watch:
        """Watches changes as they happen.

            with table.watch(prefix="user/") as changes:
                for change in changes: ...

        `trilith.WatchOptions` has the options.
        """
        return Watch(self._io, Changes(self._io.core, self.name, self._deadline, **options))

    def lock(self, name: Data, *, ttl: Duration = DEFAULT_TTL, value: Data = DEFAULT_VALUE) -> Lock:
        """Waits for a lock, also during an outage.

            with table.lock("{report}/lock") as lock:
                table.txn([lock.guard], [trilith.Put("{report}/result", result)])

        The lock is the key `name` with this `value`. If its holder dies, it expires after the `ttl`, which
        is at least one second.
        """
        lock = self.try_lock(name, ttl=ttl, value=value, wait=math.inf)
        assert lock is not None, "the wait has no end"
        return lock

    def try_lock(
        self, name: Data, *, ttl: Duration = DEFAULT_TTL, value: Data = DEFAULT_VALUE, wait: Duration = 0
    ) -> Lock | None:
        """Acquires a lock, or returns None if another client still holds it after the time to `wait`.

        A request that is in flight at the end of that time is finished. Its error is raised.
        """
        state = self._io.run(_locks.acquire(self._io.core, self.name, self._deadline, name, ttl, value, wait))
        return None if state is None else Lock(self._io, state)

    def election(self, name: Data) -> Election:
        """The election whose leader holds the lock `name`."""
        return Election(self, to_bytes(name))

    def create_index(self, name: str, path: str, *, type: IndexType = "string", unique: bool = False) -> None:
        """Creates an index on a JSON path, such as `$.address.city`.

        Until the existing items are indexed, queries raise `FailedPrecondition`. With `unique`, keys with
        the same `{tag}` must have different values.
        """
        self._io.run(_admin.create_index(self._io.core, self._deadline, self.name, name, path, type, unique))

    def delete_index(self, name: str) -> None:
        """Deletes an index."""
        self._io.run(_admin.delete_index(self._io.core, self._deadline, self.name, name))

    def _query(self, index: str, **options: Any) -> Pages:
        return _streams.query(self._io.core, self.name, self._deadline, index, **options)

    def _call[T](self, operation: Operation[T]) -> T:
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

    def __init__(self, io: Io, changes: Changes) -> None:
        self._io = io
        self._changes = changes

    @property
    def token(self) -> bytes:
        """The position, with which a later watch can continue. Some changes may then be repeated."""
        return self._changes.token

    def close(self) -> None:
        """Stops the watch, also while another thread waits for a change."""
        self._changes.close()

    def __enter__(self) -> Self:
        self._io.run(self._changes.start())
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Change:
        change = self._io.run(self._changes.next())
        if change is None:
            raise StopIteration
        return change


class Lock(BaseLock):
    """A lock that was acquired. A daemon thread renews it."""

    def __init__(self, io: Io, state: LockState) -> None:
        super().__init__(state)
        self._io = io
        self._lost = threading.Event()
        io.locks.add(self)
        threading.Thread(target=self._renew, name="trilith-lock", daemon=True).start()

    @property
    def lost(self) -> threading.Event:
        """Set when the lock is lost or released, or its client is closed."""
        return self._lost

    def release(self) -> bool:
        """Releases the lock. False: it had expired, or was released before."""
        self._lose()
        return self._io.run(self._state.release())

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        # The key expires by itself. An error here would hide the outcome of the work.
        with suppress(*_locks.TRANSIENT):
            self.release()

    def _renew(self) -> None:
        try:
            self._io.run_in_background(self._state.keep(), self._lost)
        finally:
            self._lose()

    def _lose(self) -> None:
        self._state.is_lost = True
        self._io.locks.discard(self)
        self._lost.set()

    def _disown(self) -> None:
        self._lost = threading.Event()
        self._lost.set()


class Election:
    """An election among processes. The leader is the holder of a lock, and resigns by releasing it."""

    def __init__(self, table: Table, key: bytes) -> None:
        self._table = table
        self._key = key

    def campaign(self, value: Data, *, ttl: Duration = DEFAULT_TTL) -> Lock:
        """Waits until this process is the leader. The others see the `value`, such as its address."""
        return self._table.lock(self._key, ttl=ttl, value=value)

    def try_campaign(self, value: Data, *, ttl: Duration = DEFAULT_TTL, wait: Duration = 0) -> Lock | None:
        """Becomes the leader, or returns None if there still is another one after the time to `wait`."""
        return self._table.try_lock(self._key, ttl=ttl, value=value, wait=wait)

    def leader(self) -> Leader | None:
        """The current leader."""
        table = self._table
        return table._io.run(_locks.leader(table._io.core, table.name, table._deadline, self._key))

    def observe(self) -> Generator[Leader | None]:
        """The current leader or None, and then each change."""
        table = self._table
        observer = Observer(table._io.core, table.name, table._deadline, self._key)
        try:
            while True:
                yield table._io.run(observer.next())
        finally:
            observer.changes.close()


class Client(Table):
    """A client of a cluster, and the keys of its table `default`.

        with trilith.Client("127.0.0.1:7400") as client:
            client.put("greeting", "hello")

    Without endpoints, it uses those in `TRILITH_ENDPOINT`, or the node on this machine. Without a user, it
    uses that in `TRILITH_USER_FOLDER`, if it is set. `trilith.Options` has all options.

    One client per process is enough. It connects with the first call, and can be used after a fork. Its
    only threads are those that renew locks.
    """

    def __init__(self, *endpoints: str, **options: Unpack[Options]) -> None:
        settings = Settings(endpoints, options)
        super().__init__(Io(settings, grpc), "", settings.deadline)

    def table(self, name: str, *, deadline: Duration | None = None) -> Table:
        """The keys of a table. `deadline` replaces that of the client."""
        return Table(self._io, table_name(name), self._deadline if deadline is None else to_seconds(deadline))

    def create_table(
        self,
        name: str,
        *,
        partitions: int = 0,
        default_ttl: Duration | None = None,
        json_only: bool = False,
        if_absent: bool = False,
    ) -> Table:
        """Creates a table, and returns it when it is ready.

        `partitions` is their number at first (default: one). With `json_only`, all values must be JSON. If
        the table exists, `AlreadyExists` is raised. With `if_absent` it is returned instead, and its options
        do not change.
        """
        self._io.run(
            _admin.create_table(
                self._io.core, self._deadline, name, partitions, default_ttl, json_only, if_absent
            )
        )
        return self.table(name)

    def list_tables(self) -> list[str]:
        """The names of all tables, sorted."""
        return self._io.run(_admin.list_tables(self._io.core, self._deadline))

    def delete_table(self, name: str) -> None:
        """Deletes a table with all its items."""
        self._io.run(_admin.delete_table(self._io.core, self._deadline, name))

    def close(self) -> None:
        """Closes all connections. Locks are lost, and their keys stay until they expire."""
        self._io.lose_locks()
        for channel in self._io.take_all():
            channel.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
