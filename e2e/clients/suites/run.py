#!/usr/bin/env python3
"""Runs the test suite of a third party, and fails unless it passes wherever it passes on Valkey.

    run.py redis-py|rq|asynq PORT [TEST...]

PORT is the Redis port of a node on this machine. The tests delete its data.

A test that fails or is skipped must be listed in exceptions/SUITE.txt. Otherwise it is repeated on
Valkey, and must not pass there. In that file, a comment is the reason for the lines below it. Each
line is the name of a test, in which `*` stands for any text. It must match a test, and none that passes.
`?` before a name marks a test with a tight limit on real time. It must pass only with E2E_LIMITS=yes.
`RESP3` before a name marks a test that must still pass with RESP2.
"""

import contextlib
import ctypes
import os
import re
import socket
import subprocess
import sys
import tempfile
import time
from pathlib import Path

HERE = Path(__file__).resolve().parent
# From linux/prctl.h.
PR_SET_CHILD_SUBREAPER = 36
# It only ends hangs.
TEST_TIMEOUT_SECONDS = 120
# Fewer passed tests mean that a run has ended early, or that the exceptions match too much.
MIN_PASSED = {"redis-py": 1500, "rq": 800, "asynq": 215}
# The other files test modules, Redis Cluster, Sentinel, TLS and administration, or need no server.
REDIS_PY_FILES = [
    f"tests/{folder}test_{name}.py"
    for folder in ["", "test_asyncio/"]
    for name in ["commands", "connection_pool", "encoding", "hash", "lock", "pipeline", "pubsub", "scripting"]
]


def main(suite, port, *selected):
    run = {"redis-py": run_redis_py, "rq": run_rq, "asynq": run_asynq}[suite]
    results = run(port, selected)
    passed = {test for test, has_passed in results.items() if has_passed}
    errors, listed = [], set()
    uses_resp2 = "--protocol=2" in os.environ.get("PYTEST_ADDOPTS", "")
    for line in (HERE / "exceptions" / f"{suite}.txt").read_text().splitlines():
        if not line or line.startswith("#") or uses_resp2 and line.startswith("RESP3 "):
            continue
        line = line.removeprefix("RESP3 ")
        pattern = re.compile(".*".join(map(re.escape, line.removeprefix("?").split("*"))))
        matches = set(filter(pattern.fullmatch, results))
        if not matches and not selected:
            errors.append(f"the exception {line} matches no test")
        if not line.startswith("?"):
            listed |= matches
            errors += [f"{test} passes, but is listed as an exception" for test in sorted(matches & passed)]
        elif os.environ.get("E2E_LIMITS") != "yes":
            listed |= matches - passed
    others = [test for test in results if test not in passed | listed]
    if others:
        print(f"==== Repeating {len(others)} tests on Valkey", flush=True)
        with valkey() as valkey_port:
            reference = run(valkey_port, others)
        errors += [f"{test} has not run on Valkey" for test in others if test not in reference]
        errors += [f"{test} passes only on Valkey" for test in others if reference.get(test)]
    if len(passed) < (1 if selected else MIN_PASSED[suite]):
        errors.append("too few tests have passed")
    print(f"==== {suite}: {len(passed)} passed, {len(listed)} exceptions, {len(others)} repeated on Valkey")
    sys.exit("\n".join(errors) or 0)


def run_redis_py(port, tests):
    # These tests would connect to other servers.
    options = ["-m", "not onlycluster and not redismod and not replica and not ssl", "--capture=fd"]
    return run_pytest("redis", port, [*options, *(tests or REDIS_PY_FILES)])


def run_rq(port, tests):
    return run_pytest("rq", port, tests or ["tests"])


def run_pytest(package, port, arguments):
    """Returns for each test whether it has passed."""
    programs = prepare("python-suites") / "bin"
    with tempfile.NamedTemporaryFile("r", encoding="utf-8") as outcomes:
        environment = os.environ | {
            "PATH": f"{programs}:{os.environ['PATH']}",
            "PYTHONPATH": str(HERE),
            "PYTHONPYCACHEPREFIX": str(programs.parent / "bytecode"),
            "RUN_SLOW_TESTS_TOO": "1",
            "SUITE_OUTCOMES": outcomes.name,
            "SUITE_PORT": str(port),
        }
        options = ["-q", "-p", "outcomes", "-p", "no:cacheprovider", "--tb=line", "--disable-warnings"]
        command = [programs / "pytest", *options, f"--timeout={TEST_TIMEOUT_SECONDS}", *arguments]
        # On an overloaded machine, a worker of RQ can kill its own process group instead of that of its job.
        folder = prepare("suites") / package
        status = run_and_reap_orphans(command, cwd=folder, env=environment, start_new_session=True)
        if status not in (0, 1):
            sys.exit(f"pytest has ended early, with status {status}")
        results = {}
        for outcome, test in (line.rstrip("\n").split(" ", 1) for line in outcomes):
            results[test] = results.get(test, True) and outcome == "passed"
        return results


def run_and_reap_orphans(command, **options):
    """Returns the status of a command.

    RQ checks that a killed orphan is gone at once. Process 1 of a container may reap it late, or never.
    """
    if sys.platform == "linux" and ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, ctypes.c_ulong(1)) != 0:
        sys.exit("this process cannot become a subreaper")
    process = subprocess.Popen(command, **options)
    try:
        while True:
            child, status = os.wait()
            if child == process.pid:
                return os.waitstatus_to_exitcode(status)
    finally:
        process.kill()


def run_asynq(port, tests):
    """Runs the two packages that use a server. A name is `PACKAGE::TEST`."""
    results = {}
    for package in ["asynq", "rdb"]:
        names = [test.split("::")[1] for test in tests if test.startswith(f"{package}::")]
        pattern = f"^({'|'.join(names)})$" if tests else "^Test"
        options = ["-test.v", f"-test.run={pattern}", f"-redis_addr=127.0.0.1:{port}"]
        command = [prepare("suites") / f"{package}.test", *options]
        output = subprocess.run(command, stdout=subprocess.PIPE, text=True, errors="replace").stdout
        print(output, flush=True)
        if not re.search("^(PASS|FAIL)$", output, re.MULTILINE):
            sys.exit(f"the tests of {package} have ended early")
        for outcome, name in re.findall(r"^--- (\w+): (\w+)", output, re.MULTILINE):
            results[f"{package}::{name}"] = outcome == "PASS"
    return results


def prepare(name):
    output = subprocess.check_output([HERE.parent / "prepare.sh", name], text=True)
    return Path(output.rstrip("\n").split(" ", 1)[1])


@contextlib.contextmanager
def valkey():
    """Runs an empty Valkey, and yields its port."""
    programs = subprocess.check_output([HERE.parents[2] / "bench/valkey.sh"], text=True).rstrip("\n")
    with socket.create_server(("127.0.0.1", 0)) as unused:
        port = unused.getsockname()[1]
    with tempfile.TemporaryDirectory() as folder:
        options = ["--bind", "127.0.0.1", "--port", str(port), "--save", "", "--loglevel", "warning"]
        server = subprocess.Popen([f"{programs}/valkey-server", *options], cwd=folder)
        try:
            await_listener(port)
            yield port
            # Otherwise every later test has failed, and would excuse a failure on Trilith.
            await_listener(port)
        finally:
            server.kill()
            server.wait()


def await_listener(port):
    deadline = time.monotonic() + TEST_TIMEOUT_SECONDS
    while time.monotonic() < deadline:
        with contextlib.suppress(ConnectionError), socket.create_connection(("127.0.0.1", port)):
            return
        time.sleep(0.05)
    sys.exit("Valkey does not accept connections")


if __name__ == "__main__":
    if len(sys.argv) < 3 or sys.argv[1] not in MIN_PASSED:
        sys.exit(__doc__)
    main(*sys.argv[1:])
