"""Tests each strategy of Flask-Limiter with two servers that share their limits: see application.sh."""

import sys
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

from flask import Flask, request
from flask_limiter import Limiter

from checks import check, until


def create_server(url, strategy):
    app = Flask("shop")
    limiter = Limiter(lambda: request.args["user"], app=app, storage_uri=url, strategy=strategy)

    # A window may begin at a multiple of its length. This one does not end during the test.
    @app.get("/orders")
    @limiter.limit("10 per 100 years")
    def orders():
        return str(limiter.current_limit.remaining)

    @app.get("/search")
    @limiter.limit("2 per second")
    def search():
        return ""

    return app, limiter


def rate_limits(strategy):
    apps, limiters = zip(*(create_server(url, strategy) for url in sys.argv[1:]))

    def get(path, server=0):
        return apps[server % 2].test_client().get(path)

    with ThreadPoolExecutor(8) as pool:
        statuses = Counter(pool.map(lambda number: get("/orders?user=ada", number).status_code, range(30)))
    check(f"{strategy}: statuses", statuses, {200: 10, 429: 20})
    remaining = [get("/orders?user=bob", number).text for number in range(3)]
    check(f"{strategy}: remaining requests of another user", remaining, ["9", "8", "7"])
    until(f"{strategy}: status at the limit", lambda: get("/search?user=ada").status_code, 429)
    until(f"{strategy}: status in a later window", lambda: get("/search?user=ada", 1).status_code, 200)
    limiters[0].reset()
    check(f"{strategy}: remaining requests after a reset", get("/orders?user=ada", 1).text, "9")
    limiters[1].reset()


for name in ("fixed-window", "moving-window", "sliding-window-counter"):
    rate_limits(name)
