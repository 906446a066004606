"""Tests RQ with a worker and its scheduler: see application.sh."""

import signal
import sys
from datetime import datetime, timedelta, timezone

from redis import Redis
from rq import Queue, Retry, Worker, get_current_job
from rq.command import send_shutdown_command, send_stop_job_command
from rq.group import Group

from checks import TIMEOUT, check, start_module, until


def append(word):
    return get_current_job().connection.rpush("order", word)


def add_dependencies():
    return sum(job.return_value() for job in get_current_job().fetch_dependencies())


def succeed_at_attempt(number):
    job = get_current_job()
    job.meta["attempts"] = job.meta.get("attempts", 0) + 1
    job.save_meta()
    if job.meta["attempts"] < number:
        raise ValueError("this attempt fails")
    return job.meta["attempts"]


def hang():
    append("hanging")
    signal.pause()


def await_value(description, job, expected):
    until(f"status of {description}", job.get_status, "finished")
    check(description, job.return_value(refresh=True), expected)


def results(queue):
    result = queue.enqueue("math.factorial", 5).latest_result(timeout=TIMEOUT)
    check("result of a blocking read", result and result.return_value, 120)
    await_value("a job with retries", queue.enqueue("rq_jobs.succeed_at_attempt", 3, retry=Retry(max=2)), 3)
    failing = queue.enqueue("rq_jobs.succeed_at_attempt", 2)
    until("failed jobs", queue.failed_job_registry.get_job_ids, [failing.id])
    check("error of a job", "this attempt fails" in failing.latest_result().exc_string, True)
    queue.failed_job_registry.requeue(failing.id)
    await_value("a requeued job", failing, 2)
    check("history", [result.type.name for result in failing.results()], ["SUCCESSFUL", "FAILED"])


def schedules(queue):
    # The scheduler counts whole seconds.
    due = datetime.now(timezone.utc).replace(microsecond=0) + timedelta(seconds=2)
    job = queue.enqueue_at(due, "time.time")
    until("status of a delayed job", job.get_status, "finished")
    check("a delayed job waits", job.return_value() >= due.timestamp(), True)


def remote_control(queue):
    (worker,) = Worker.all(queue=queue)
    check("queues of the worker", worker.queue_names(), ["high", "default"])
    # RQ finds the address with CLIENT LIST.
    check("address of the worker", worker.ip_address.rpartition(":")[0], "127.0.0.1")
    job = queue.enqueue("rq_jobs.hang")
    until("the job runs", lambda: queue.connection.lindex("order", -1), b"hanging")
    send_stop_job_command(queue.connection, job.id)
    until("status of a stopped job", job.get_status, "stopped")
    send_shutdown_command(queue.connection, worker.name)


def main():
    url, worker_url = sys.argv[1:]
    redis = Redis.from_url(url)
    high, queue = Queue("high", connection=redis), Queue(connection=redis)
    last = queue.enqueue("rq_jobs.append", "last")
    queue.enqueue("rq_jobs.append", "cancelled").cancel()
    queue.enqueue("rq_jobs.append", "front", at_front=True)
    high.enqueue("rq_jobs.append", "high")
    group = Group.create(connection=redis)
    factorials = [Queue.prepare_data("math.factorial", (number,)) for number in range(5)]
    parts = group.enqueue_many(queue, factorials)
    dependent = queue.enqueue("rq_jobs.add_dependencies", depends_on=parts)
    check("status of a dependent job", dependent.get_status(), "deferred")
    check("jobs of the group", {job.id for job in group.get_jobs()}, {job.id for job in parts})

    worker = start_module("rq.cli", "worker", "--url", worker_url, "--with-scheduler", "high", "default")
    await_value("the last job", last, 3)
    check("order of the jobs", redis.lrange("order", 0, -1), [b"high", b"front", b"last"])
    await_value("a dependent job", dependent, 34)
    results(queue)
    schedules(queue)
    remote_control(queue)
    check("exit status of the worker", worker.wait(TIMEOUT), 0)
    check("workers after the shutdown", Worker.all(connection=redis), [])


if __name__ == "__main__":
    main()
