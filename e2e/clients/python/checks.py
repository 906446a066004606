"""Checks for the programs that test applications: see application.sh."""

import contextlib
import os
import subprocess
import sys
import time

# In seconds. It only ends hangs.
TIMEOUT = 60


def check(description, actual, expected):
    if actual != expected:
        sys.exit(f"{description}: {actual!r}, expected {expected!r}")


def until(description, probe, expected):
    """Calls `probe` until it returns the expected value."""
    deadline = time.monotonic() + TIMEOUT
    while (actual := probe()) != expected and time.monotonic() < deadline:
        time.sleep(0.05)
    check(description, actual, expected)


@contextlib.contextmanager
def check_raises(description, expected):
    try:
        yield
    except expected:
        return
    sys.exit(f"{description}: no error, expected {expected.__name__}")


def start_module(*arguments):
    """Runs a module of Python, which can import the programs in this folder."""
    return subprocess.Popen([sys.executable, "-B", "-m", *arguments], cwd=os.path.dirname(__file__))
