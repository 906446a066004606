"""A producer or worker of Celery: see e2e/harness/tests/processes/redis_outages.rs."""

import os
import sys
import time

from celery import Celery
from kombu.exceptions import OperationalError

MAX_JOBS = 20_000
INTERVAL_SECONDS = 0.1

url, role = sys.argv[1:]
app = Celery("celery_outages", broker=url)


def report(event):
    # A worker redirects sys.stdout to its logger.
    os.write(1, f"{event}\n".encode())


@app.task
def run(job):
    report(f"ran {job}")


def produce():
    for number in range(MAX_JOBS):
        job = f"job-{number};"
        try:
            run.delay(job)
            report(f"acknowledged {job}")
        except OperationalError as error:
            report(f"failed {job} {error}")
        except AttributeError as error:
            # Kombu uses a closed channel if its connection breaks while it declares the queue, also with
            # Redis itself. The job was not sent, and the next call works.
            if error.name != "client":
                raise
            report(f"failed {job} {error}")
        time.sleep(INTERVAL_SECONDS)


if role == "worker":
    # The default is one process for each core.
    sys.exit(app.worker_main(["worker", "--concurrency=2"]))
else:
    produce()
