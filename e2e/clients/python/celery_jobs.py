"""Tests Celery with Redis as its broker and its result backend: see application.sh."""

import sys
from datetime import datetime, timedelta, timezone

from celery import Celery, chain, chord, group

from checks import TIMEOUT, check, check_raises, start_module, until

WORKER = "worker@test"

app = Celery("celery_jobs")


@app.task
def add(left, right):
    return left + right


@app.task
def total(numbers):
    return sum(numbers)


@app.task
def now():
    return datetime.now(timezone.utc)


@app.task
def fail():
    raise ValueError("this task always fails")


@app.task(bind=True)
def succeed_on_retry(task):
    if task.request.retries < 2:
        raise task.retry(countdown=0.1)
    return task.request.retries


def priorities():
    """Each range of priorities has a list of its own. A smaller number is more urgent."""
    with app.connection_for_read() as connection, connection.SimpleQueue("priorities") as queue:
        for priority in (9, 0, 6, 3):
            queue.put(priority, priority=priority)
        check("length of the queue", queue.qsize(), 4)
        for priority in (0, 3, 6, 9):
            message = queue.get(timeout=TIMEOUT)
            check("next priority", message.payload, priority)
            message.ack()


def tasks():
    check("task with a priority", add.apply_async((1, 1), priority=9).get(TIMEOUT), 2)
    check("retries", succeed_on_retry.delay().get(TIMEOUT), 2)
    with check_raises("failed task", ValueError):
        fail.delay().get(TIMEOUT)
    due = datetime.now(timezone.utc) + timedelta(seconds=1)
    check("a delayed task waits", now.apply_async(eta=due).get(TIMEOUT) >= due, True)


def workflows():
    check("chain", chain(add.s(1, 2), add.s(3), add.s(4))().get(TIMEOUT), 10)
    doubles = group(add.s(number, number) for number in range(20))
    check("group", doubles().get(TIMEOUT), list(range(0, 40, 2)))
    check("chord", chord(add.s(number, 1) for number in range(20))(total.s()).get(TIMEOUT), 210)


def remote_control():
    inspector = app.control.inspect([WORKER], timeout=TIMEOUT)
    check("ping", inspector.ping(), {WORKER: {"ok": "pong"}})
    result = add.apply_async((2, 3), queue="other")
    app.control.add_consumer("other", destination=[WORKER], reply=True, timeout=TIMEOUT)
    check("task of an added queue", result.get(TIMEOUT), 5)
    later = add.apply_async((0, 0), countdown=1000)
    until("scheduled tasks", lambda: len(inspector.scheduled()[WORKER]), 1)
    later.revoke()
    until("state of a revoked task", lambda: later.state, "REVOKED")


def main():
    url, worker_url = sys.argv[1:]
    app.conf.update(broker_url=url, result_backend=url)
    priorities()
    waiting = add.delay(40, 2)
    addresses = ["--broker", worker_url, "--result-backend", worker_url]
    # The default is one process for each core.
    options = ["--hostname", WORKER, "--concurrency=2"]
    worker = start_module("celery", "--app", "celery_jobs", *addresses, "worker", *options)
    check("task from before the start of the worker", waiting.get(TIMEOUT), 42)
    waiting.forget()
    check("state of a forgotten task", app.AsyncResult(waiting.id).state, "PENDING")
    tasks()
    workflows()
    remote_control()
    app.control.shutdown()
    check("exit status of the worker", worker.wait(TIMEOUT), 0)


if __name__ == "__main__":
    main()
