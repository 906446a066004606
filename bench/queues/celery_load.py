"""Measures the jobs per second of Celery, with results: see jobs.sh."""

import os
import subprocess
import sys
import time
from collections import deque

from celery import Celery

IN_FLIGHT = 64
WARM_UP_SECONDS = 0.5
TIMEOUT_SECONDS = 60
DATA = "v" * 256

app = Celery("celery_load")


@app.task
def length(data):
    return len(data)


def rate(pending, seconds):
    """Replaces each finished job with a new one for this time."""
    start, finished = time.monotonic(), 0
    while (elapsed := time.monotonic() - start) < seconds:
        pending.popleft().get(TIMEOUT_SECONDS)
        pending.append(length.delay(DATA))
        finished += 1
    return finished / elapsed


def main():
    url, seconds = sys.argv[1:]
    app.conf.update(broker_url=url, result_backend=url)
    addresses = ["--broker", url, "--result-backend", url]
    # Mingling only delays the start: there are no other workers.
    options = ["--concurrency=2", "--without-mingle"]
    command = [sys.executable, "-B", "-m", "celery", "--app", "celery_load", *addresses, "worker", *options]
    with subprocess.Popen(command, cwd=os.path.dirname(__file__), stdout=sys.stderr) as worker:
        try:
            length.delay(DATA).get(TIMEOUT_SECONDS)
            pending = deque(length.delay(DATA) for _ in range(IN_FLIGHT))
            rate(pending, WARM_UP_SECONDS)
            print(rate(pending, float(seconds)))
            for result in pending:
                result.get(TIMEOUT_SECONDS)
        finally:
            worker.terminate()


if __name__ == "__main__":
    main()
