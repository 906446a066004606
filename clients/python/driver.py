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
from typing import Any

import trilith
import trilith.aio
from trilith import _retry

# The calls that can block at the same time.
THREADS = 64
WRITES = {"put", "delete", "add", "patch", "command"}
# The kinds of changes that the contract knows.
KINDS = {"put", "delete", "expire", "clear", "item"}


def to_bytes(value: Any) -> bytes:
    return bytes.fromhex(value["hex"]) if isinstance(value, dict) else value.encode()


def from_bytes(value: bytes) -> Any:
    try:
        return value.decode()
    except UnicodeDecodeError:
        return {"hex": value.hex()}


def condition(call: dict[str, Any]) -> Any:
    """The condition of a write, or of a key in a transaction."""
    for name in ("absent", "exists"):
        if name in call:
            return name if call[name] else {"absent": "exists", "exists": "absent"}[name]
    return to_bytes(call["value"]) if "value" in call else call.get("version")


def operation(call: dict[str, Any]) -> Any:
    """An operation of a batch or a transaction."""
    key, when = to_bytes(call["key"]), condition(call.get("if", {}))
    match call["op"]:
        case "get":
            return trilith.Get(key)
        case "exists":
            return trilith.Exists(key)
        case "delete":
            return trilith.Delete(key, when)
        case "put":
            ttl = call["ttl_ms"] / 1000 if "ttl_ms" in call else None
            return trilith.Put(key, to_bytes(call["value"]), ttl, when, call.get("content", "bytes"))
    raise trilith.InvalidArgument(f"not possible in a batch: {call['op']}")


def start(table: Any, call: dict[str, Any]) -> Any:
    """Starts a call with one of the clients. With that for asyncio, the result must be awaited."""
    fields = {name: call[name] for name in ("limit", "reverse", "keys_only", "filter") if name in call}
    match call["op"]:
        case "get":
            return table.get(
                to_bytes(call["key"]), stale=call.get("stale", False), paths=call.get("paths", ())
            )
        case "put":
            put = operation(call)
            return table.put(put.key, put.value, ttl=put.ttl, condition=put.condition, content=put.content)
        case "delete":
            return table.delete(to_bytes(call["key"]), condition=condition(call.get("if", {})))
        case "exists":
            return table.exists(to_bytes(call["key"]))
        case "add":
            return table.add(to_bytes(call["key"]), call["by"])
        case "patch":
            patches = call.get("merge"), call.get("json_patch")
            when = condition(call.get("if", {}))
            return table.patch(to_bytes(call["key"]), patches[0], json_patch=patches[1], condition=when)
        case "batch":
            operations = [operation(each) for each in call["operations"]]
            return table.batch(operations, atomic=call.get("atomic", False), return_exceptions=True)
        case "txn":
            when = [(to_bytes(each["key"]), condition(each)) for each in call["if"]]
            lists = ([operation(each) for each in call.get(name, [])] for name in ("then", "else"))
            return table.txn(when, *lists)
        case "command":
            arguments = (to_bytes(each) if isinstance(each, dict) else each for each in call["arguments"])
            return table.command(*arguments)
        case "scan":
            keys = {name: to_bytes(call[name]) for name in ("start", "end", "prefix") if name in call}
            return table.scan(**keys, **fields)
        case "query":
            names = {"equals": "equals", "prefix": "prefix", "from": "start", "to": "end"}
            values = {names[name]: call[name] for name in names if name in call}
            return table.query(call["index"], **values, **fields)
        case "watch":
            prefix = to_bytes(call.get("prefix", ""))
            return table.watch(prefix=prefix, with_items=call.get("with_items", False))
    raise NotImplementedError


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
            return {"number": result.number, "version": result.version}
        case trilith.BatchResult():
            return {"applied": result.applied, "results": results_json(result.results)}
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
    return {"value": from_bytes(item.value), "content": item.content}


def item_json(item: trilith.Item) -> Any:
    return {"key": from_bytes(item.key), "version": item.version, **value_json(item)}


def change_json(change: trilith.Change) -> Any:
    value = {} if change.item is None else value_json(change.item)
    return {"kind": change.kind, "key": from_bytes(change.key), **value}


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
    decision = function(row["effect"] == "sequenced", history, failure(row["failure"]))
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
    """Writes keys in this process and in a forked one, which share a client."""
    client = trilith.Client(endpoints)
    client.get(key)
    child = os.fork()
    for number in range(count):
        client.put(f"{key}{'parent' if child else 'child'}{number}", "v")
    if not child:
        os._exit(0)
    sys.exit(os.waitpid(child, 0)[1] != 0)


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
        except (TimeoutError, asyncio.TimeoutError):
            operations = [call, *call.get("operations", []), *call.get("then", []), *call.get("else", [])]
            is_write = any(each["op"] in WRITES for each in operations)
            self.print(number, error="OutcomeUnknown" if is_write else "Cancelled", message="cancelled")
        except NotImplementedError:
            self.print(number, error="Unsupported", message=call["op"])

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
        if call["id"] % 2 or "cancel_after_ms" in call:
            return await self.run_asyncio(call)
        return await asyncio.get_running_loop().run_in_executor(self.threads, self.run_blocking, call)

    def run_blocking(self, call: dict[str, Any]) -> Any:
        result = start(self.blocking.table(call.get("table", "")), call)
        if isinstance(result, trilith.Watch):
            with result as changes:
                self.print(call["id"], watching=True)
                found: list[Any] = []
                while len(found) < call["events"]:
                    found += [change_json(each) for each in [next(changes)] if each.kind in KINDS]
                return found
        if call["op"] == "command":
            return reply_json(result)
        return [item_json(item) for item in result] if isinstance(result, Iterator) else result_json(result)

    async def run_asyncio(self, call: dict[str, Any]) -> Any:
        result = start(self.asyncio.table(call.get("table", "")), call)
        if isinstance(result, trilith.aio.Watch):
            async with result as changes:
                self.print(call["id"], watching=True)
                found: list[Any] = []
                while len(found) < call["events"]:
                    found += [change_json(each) for each in [await anext(changes)] if each.kind in KINDS]
                return found
        if isinstance(result, AsyncIterator):
            return [item_json(item) async for item in result]
        return (reply_json if call["op"] == "command" else result_json)(await result)


if __name__ == "__main__":
    if len(sys.argv) > 2:
        write_forked(sys.argv[1], sys.argv[2], int(sys.argv[3]))
    asyncio.run(Driver(sys.argv[1]).run())
