"""Tests Dramatiq with a worker process: see application.sh."""

import os
import sys
import threading
import time

import dramatiq
from dramatiq.brokers.redis import RedisBroker

from checks import TIMEOUT, check, start_module, until

JOBS_PER_ROUND = 50

# The worker imports this file.
broker = RedisBroker(url=sys.argv[1] if __name__ == "__main__" else os.environ["WORKER_URL"])
dramatiq.set_broker(broker)
redis = broker.client


@dramatiq.actor
def record(number):
    redis.rpush("runs", number)


@dramatiq.actor
def record_time():
    redis.set("time", time.time())


@dramatiq.actor(max_retries=2, min_backoff=50, max_backoff=100)
def succeed_at_attempt(counter, number):
    if redis.incr(counter) < number:
        raise ValueError("this attempt fails")


def await_acknowledgements():
    queues = ["dramatiq:default.msgs", "dramatiq:default.DQ.msgs"]
    until("queues with unacknowledged jobs", lambda: redis.exists(*queues), 0)


def retries():
    succeed_at_attempt.send("flaky", 2)
    failing = succeed_at_attempt.send("failing", 4)
    until("attempts", lambda: redis.mget("flaky", "failing"), [b"2", b"3"])
    await_acknowledgements()
    dead_letters = [dramatiq.Message.decode(data) for data in redis.hvals("dramatiq:default.XQ.msgs")]
    check("dead letters", [message.message_id for message in dead_letters], [failing.message_id])


def delays():
    # Dramatiq counts whole milliseconds.
    due = time.time() + 1.999
    record_time.send_with_options(delay=2000)
    until("a delayed job has run", lambda: redis.exists("time"), 1)
    check("a delayed job waits", float(redis.get("time")) >= due, True)


def send_round(jobs):
    for _ in range(JOBS_PER_ROUND):
        jobs.append(record.send(len(jobs)))


def failover():
    jobs = []
    send_round(jobs)
    until("the first job has run", lambda: redis.exists("runs"), 1)
    election = threading.Thread(target=sys.stdin.read, daemon=True)
    election.start()
    print("ready for the failover", flush=True)
    while election.is_alive():
        send_round(jobs)
    send_round(jobs)
    await_acknowledgements()
    check("jobs that have run", sorted(map(int, redis.lrange("runs", 0, -1))), list(range(len(jobs))))


def main():
    os.environ["WORKER_URL"] = sys.argv[2]
    worker = start_module("dramatiq", "dramatiq_jobs", "--processes", "1")
    retries()
    delays()
    failover()
    worker.terminate()
    check("exit status of the worker", worker.wait(TIMEOUT), 0)


if __name__ == "__main__":
    main()
