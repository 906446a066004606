"""The driver of the Python client, with which the tests use it: see `clients/contract/README.md`.

    driver.py ENDPOINT[,ENDPOINT...]

Every second call uses the client for asyncio.
"""

import asyncio
import base64
import inspect
import json
import os
import subprocess
import sys
import threading
from collections.abc import AsyncIterator, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import aclosing, closing
from datetime import timedelta
from typing import Any

import trilith
import trilith.aio
from trilith import _retry

# The calls that can block at the same time. Threads start on demand.
THREADS = 512
WRITES = {"put", "delete", "add", "patch", "command", "delete_prefix"}
# The locks, by their handles.
LOCKS: dict[str, Any] = {}


def to_bytes(value: Any) -> bytes:
    return bytes.fromhex(value["hex"]) if isinstance(value, dict) else value.encode()


def from_bytes(value: bytes) -> Any:
    try:
        return value.decode()
    except UnicodeDecodeError:
        return {"hex": value.hex()}


def given(call: dict[str, Any], *names: str) -> dict[str, Any]:
    """The fields with these names that a call has."""
    return {name: call[name] for name in names if name in call}


def given_bytes(call: dict[str, Any], *names: str) -> dict[str, Any]:
    return {name: to_bytes(value) for name, value in given(call, *names).items()}


def given_times(call: dict[str, Any], *names: str) -> dict[str, Any]:
    return {name: timedelta(milliseconds=call[f"{name}_ms"]) for name in names if f"{name}_ms" in call}


def condition(call: dict[str, Any]) -> Any:
    """The condition of a write, or of a key in a transaction."""
    for name in ("absent", "exists"):
        if name in call:
            return name if call[name] else {"absent": "exists", "exists": "absent"}[name]
    if "matches" in call:
        return trilith.Matches(call["matches"])
    if "version_below" in call:
        return trilith.VersionBelow(call["version_below"])
    return to_bytes(call["value"]) if "value" in call else call.get("version")


def compare(call: dict[str, Any]) -> Any:
    if "guard" in call:
        return LOCKS[call["guard"]].guard
    return to_bytes(call["key"]), trilith.Version(call["version"]) if "version" in call else condition(call)


def key_call(call: dict[str, Any]) -> tuple[str, dict[str, Any]]:
    """The name of a call for one key, and its arguments, which are also those of its operation."""
    arguments = given_bytes(call, "key") | given_times(call, "ttl", "touch")
    if call["op"] == "put":
        arguments |= given_bytes(call, "value")
    arguments |= given(call, "stale", "paths", "content", "by", "merge", "json_patch")
    if "if" in call:
        arguments["condition"] = condition(call["if"])
    if call["op"] == "put" and "json" in call:
        return "put_json", {**arguments, "value": call["json"]}
    return call["op"], arguments


def operations(calls: list[dict[str, Any]]) -> list[Any]:
    """The operations of a batch or a transaction."""
    named = map(key_call, calls)
    return [getattr(trilith, name.title().replace("_", ""))(**arguments) for name, arguments in named]


def page_options(call: dict[str, Any]) -> dict[str, Any]:
    options = given(call, "limit", "reverse", "keys_only", "stale")
    return options | given_times(call, "snapshot") | given_bytes(call, "cursor")


def query_options(call: dict[str, Any]) -> dict[str, Any]:
    names = {"in": "one_of", "from": "start", "to": "end"}
    which = given(call, "equals", "prefix", "missing", *names)
    return {names.get(name, name): value for name, value in which.items()} | page_options(call)


def start(client: Any, call: dict[str, Any]) -> Any:
    """Starts a call with one of the clients. With that for asyncio, the result must be awaited."""
    table = client.table(call.get("table", ""), **given_times(call, "deadline"))
    key = to_bytes(call.get("key", ""))
    match call["op"]:
        case "get" | "put" | "delete" | "exists" | "add" | "patch":
            name, arguments = key_call(call)
            return getattr(table, name)(**arguments)
        case "batch":
            return table.batch(
                operations(call["operations"]), **given(call, "atomic"), return_exceptions=True
            )
        case "txn":
            when = [compare(each) for each in call["if"]]
            return table.txn(when, operations(call.get("then", [])), operations(call.get("else", [])))
        case "command":
            return table.command(
                *(to_bytes(each) if isinstance(each, dict) else each for each in call["arguments"])
            )
        case "delete_prefix":
            return table.delete_prefix(to_bytes(call["prefix"]))
        case "scan":
            options = given_bytes(call, "start", "end", "prefix") | given(call, "filter", "paths")
            return (table.scan_page if call.get("page") else table.scan)(**options, **page_options(call))
        case "query":
            return (table.query_page if call.get("page") else table.query)(
                call["index"], **query_options(call)
            )
        case "count":
            return table.count(call["index"], **query_options(call))
        case "watch":
            options = given(call, "with_items", "restart_if_compacted", "keys_only", "before")
            return table.watch(**given_bytes(call, "key", "prefix", "start", "end", "token"), **options)
        case "lock" | "lock_scope":
            options = given_bytes(call, "value") | given_times(call, "ttl", "wait")
            return (table.try_lock if "wait" in options else table.lock)(key, **options)
        case "campaign":
            election, options = (
                table.election(key),
                given_bytes(call, "value") | given_times(call, "ttl", "wait"),
            )
            return (election.try_campaign if "wait" in options else election.campaign)(**options)
        case "release":
            return LOCKS[call["handle"]].release()
        case "lost":
            return LOCKS[call["handle"]].lost.wait()
        case "leader":
            return table.election(key).leader()
        case "observe":
            return table.election(key).observe()
        case "create_table":
            options = given(call, "partitions", "json_only", "if_absent") | given_times(call, "default_ttl")
            return client.create_table(call["table"], **options)
        case "list_tables":
            return client.list_tables()
        case "delete_table":
            return client.delete_table(call["table"])
        case "create_index":
            return table.create_index(call["index"], call["path"], **given(call, "type", "unique"))
        case "delete_index":
            return table.delete_index(call["index"])
    raise NotImplementedError


def call_json(call: dict[str, Any], result: Any) -> Any:
    """The result of a whole call as in the contract."""
    match call["op"]:
        case "command":
            return reply_json(result)
        case "batch":
            return {"results": results_json(result)}
        case "get" if call.get("json") and result is not None:
            return {**result_json(result), "json": result.json()}
        case "lock" | "campaign" if result is not None:
            LOCKS[call["handle"]] = result
            return result.token
        case "create_table":
            return None
    return result_json(result)


def result_json(result: Any) -> Any:
    """The result of a call as in the contract."""
    match result:
        case trilith.CommandError():
            return {"error": "Command", "code": result.code, "message": str(result)}
        case trilith.Error():
            return {"error": type(result).__name__, "message": str(result)}
        case trilith.Item():
            ttl = {} if result.ttl is None else {"ttl_ms": round(result.ttl * 1000)}
            return {"value": from_bytes(result.value), "version": result.version, **ttl}
        case trilith.Written():
            return {"applied": result.applied, "version": result.version}
        case trilith.Deleted():
            return {"deleted": result.deleted, "version": result.version}
        case trilith.Added():
            return {"applied": result.applied, "number": result.number, "version": result.version}
        case trilith.Leader():
            return {"value": from_bytes(result.value), "token": result.token}
        case trilith.Page():
            return {"items": [item_json(item) for item in result.items], "cursor": from_bytes(result.cursor)}
        case trilith.TxnResult():
            return {"succeeded": result.succeeded, "results": results_json(result.results)}
    return result


def results_json(results: list[Any]) -> list[Any]:
    return [
        result_json(each) if isinstance(each, trilith.Error) else {"ok": result_json(each)}
        for each in results
    ]


def reply_json(reply: Any) -> Any:
    """The reply of a command as in the contract."""
    match reply:
        case None | bool():
            return reply
        case bytes():
            return from_bytes(reply)
        case dict():
            return [reply_json(list(pair)) for pair in reply.items()]
        case list():
            return [reply_json(element) for element in reply]
    names = {str: "status", int: "integer", float: "number", trilith.CommandError: "error"}
    return {names[type(reply)]: str(reply)}


def value_json(item: trilith.Item) -> Any:
    return {"value": from_bytes(item.value), "content": item.content, "size": item.size}


def item_json(item: trilith.Item) -> Any:
    return {"key": from_bytes(item.key), "version": item.version, **value_json(item)}


def change_json(change: trilith.Change) -> Any:
    match change.kind:
        case "complete":
            return {"kind": "synced"}
        case "restart":
            return {"kind": "restart"}
        case "clear":
            return {"kind": "clear", "first_slot": change.slots[0], "last_slot": change.slots[-1]}
    value = {} if change.item is None else value_json(change.item)
    before = {} if change.before is None else {"before": from_bytes(change.before.value)}
    return {
        "kind": change.kind,
        "key": from_bytes(change.key),
        "revision": change.revision,
        **value,
        **before,
    }


def failure(row: Any) -> _retry.Failure:
    """A failure in `retry.json`."""
    if row in ("not_sent", "no_response"):
        return _retry.Failure(row, "why")
    return _retry.Failure.from_status(row["code"], row["message"], base64.b64decode(row.get("details", "")))


def decide(row: dict[str, Any]) -> str:
    history = _retry.History()
    for each in [*row["earlier"], row["failure"]]:
        history.record(failure(each))
    function = _retry.final_error if row.get("at_deadline") else _retry.decide
    decision = function(row["effect"], history, failure(row["failure"]))
    if isinstance(decision, int):
        return f"{decision} ms"
    return decision if isinstance(decision, str) else type(decision).__name__


def error_fields(row: dict[str, Any]) -> Any:
    error = failure(row["status"]).error()
    fields = {
        name: from_bytes(value) if isinstance(value, bytes) else value for name, value in vars(error).items()
    }
    return {"error": type(error).__name__, **fields}


def write_forked(endpoints: str, key: str, count: int) -> None:
    """Writes keys in this process and in a forked one, which share a client but not its lock."""
    client = trilith.Client(endpoints)
    lock = client.lock(f"lock/{key}")
    child = os.fork()
    for number in range(count):
        client.put(f"{key}{'parent' if child else 'child'}{number}", "v")
    if not child:
        os._exit(lock.held or not lock.lost.is_set() or lock.release())
    sys.exit(os.waitpid(child, 0)[1] != 0 or not lock.release())


def client_activity(own: set[Any]) -> int:
    """The number of threads and tasks that run code of the client."""
    folder = os.path.dirname(trilith.__file__)
    frames = [frame for thread, frame in sys._current_frames().items() if thread != threading.get_ident()]
    frames += [frame for task in asyncio.all_tasks() - own for frame in task.get_stack()]
    return sum(any(folder in each.filename for each in inspect.getouterframes(frame, 0)) for frame in frames)


class Driver:
    def __init__(self, endpoints: str) -> None:
        options: trilith.Options = {}
        if "TRILITH_DRIVER_DEADLINE_MS" in os.environ:
            options["deadline"] = int(os.environ["TRILITH_DRIVER_DEADLINE_MS"]) / 1000
        if "TRILITH_DRIVER_ATTEMPT_MS" in os.environ:
            options["attempt_timeout"] = int(os.environ["TRILITH_DRIVER_ATTEMPT_MS"]) / 1000
        self.endpoints = endpoints
        self.blocking = trilith.Client(endpoints, **options)
        self.asyncio = trilith.aio.Client(endpoints, **options)
        self.output = threading.Lock()
        self.threads = ThreadPoolExecutor(THREADS)

    def print(self, number: int, **result: Any) -> None:
        with self.output:
            print(json.dumps({"id": number, **result}), flush=True)

    async def run(self) -> None:
        loop = asyncio.get_running_loop()
        calls: set[asyncio.Task[None]] = set()
        while line := await loop.run_in_executor(self.threads, sys.stdin.readline):
            call = asyncio.create_task(self.answer(json.loads(line)))
            calls.add(call)
            call.add_done_callback(calls.discard)
        await asyncio.gather(*calls)
        await self.asyncio.close()
        self.blocking.close()

    async def answer(self, call: dict[str, Any]) -> None:
        number = call["id"]
        after = call.get("cancel_after_ms")
        try:
            result = await asyncio.wait_for(self.result(call), None if after is None else after / 1000)
            self.print(number, ok=result)
        except trilith.Error as error:
            self.print(number, **result_json(error))
        except TimeoutError:
            parts = [call, *call.get("operations", []), *call.get("then", []), *call.get("else", [])]
            is_write = any(each["op"] in WRITES for each in parts)
            self.print(number, error="OutcomeUnknown" if is_write else "Cancelled", message="cancelled")
        except NotImplementedError:
            self.print(number, error="Unsupported", message=call["op"])
        except Exception as error:
            # Without a result, the test would wait for its timeout.
            self.print(number, error=type(error).__name__, message=str(error))

    async def result(self, call: dict[str, Any]) -> Any:
        match call["op"]:
            case "slot":
                return trilith.slot(to_bytes(call["key"]))
            case "decide":
                return decide(call)
            case "error":
                return error_fields(call)
            case "memory":
                return client_activity({asyncio.current_task()})
            case "fork":
                # In its own process, because gRPC does not support a fork while other calls run.
                arguments = [sys.executable, __file__, self.endpoints, call["key"], str(call["n"])]
                await asyncio.to_thread(subprocess.run, arguments, check=True, stdout=sys.stderr)
                return None
            case "held":
                return LOCKS[call["handle"]].held
        if self.uses_asyncio(call):
            return await self.run_asyncio(call)
        return await asyncio.get_running_loop().run_in_executor(self.threads, self.run_blocking, call)

    def uses_asyncio(self, call: dict[str, Any]) -> bool:
        if call["op"] in ("lost", "release"):
            return isinstance(LOCKS[call["handle"]], trilith.aio.Lock)
        # A blocking call cannot be cancelled.
        return bool(call.get("async", call["id"] % 2)) or "cancel_after_ms" in call

    def run_blocking(self, call: dict[str, Any]) -> Any:
        result = start(self.blocking, call)
        match call["op"]:
            case "watch":
                with result:
                    self.print(call["id"], watching=True)
                    events = [change_json(next(result)) for _ in range(call["events"])]
                    return {"events": events, "token": from_bytes(result.token)}
            case "observe":
                with closing(result):
                    leaders = [next(result)]
                    self.print(call["id"], watching=True)
                    leaders += [next(result) for _ in range(1, call["events"])]
                    return [result_json(leader) for leader in leaders]
            case "lock_scope":
                with result as lock:
                    return lock.token
        return (
            [item_json(item) for item in result] if isinstance(result, Iterator) else call_json(call, result)
        )

    async def run_asyncio(self, call: dict[str, Any]) -> Any:
        result = start(self.asyncio, call)
        match call["op"]:
            case "watch":
                async with result:
                    self.print(call["id"], watching=True)
                    events = [change_json(await anext(result)) for _ in range(call["events"])]
                    return {"events": events, "token": from_bytes(result.token)}
            case "observe":
                async with aclosing(result):
                    leaders = [await anext(result)]
                    self.print(call["id"], watching=True)
                    leaders += [await anext(result) for _ in range(1, call["events"])]
                    return [result_json(leader) for leader in leaders]
            case "lock_scope":
                async with await result as lock:
                    return lock.token
        if isinstance(result, AsyncIterator):
            return [item_json(item) async for item in result]
        return call_json(call, await result)


if __name__ == "__main__":
    if len(sys.argv) > 2:
        write_forked(sys.argv[1], sys.argv[2], int(sys.argv[3]))
    asyncio.run(Driver(sys.argv[1]).run())
