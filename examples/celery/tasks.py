"""A Celery application with Trilith as its broker and its result backend.

`python tasks.py 2 3` sends a job to the workers, and prints its result.
"""

import os
import socket
import ssl
import sys
from pathlib import Path

from celery import Celery

# [settings]
# The mounted Secret of the KVUser.
user = Path(os.environ["TRILITH_USER_FOLDER"])
uri = (user / "redis-uri").read_text()
tls = {"ssl_ca_certs": str(user / "ca.crt"), "ssl_cert_reqs": ssl.CERT_REQUIRED}

app = Celery("tasks", broker=uri, backend=uri)
app.conf.update(
    broker_use_ssl=tls,
    redis_backend_use_ssl=tls,
    # A lost machine does not close its connections. Without timeouts, Celery keeps waiting for it.
    redis_socket_timeout=10,
    redis_socket_connect_timeout=10,
    redis_retry_on_timeout=True,
    broker_transport_options={
        "socket_timeout": 10,
        "socket_connect_timeout": 10,
        # These timeouts do not apply while a worker waits for jobs, so Linux must detect the loss.
        "socket_keepalive": True,
        "socket_keepalive_options": {
            socket.TCP_KEEPIDLE: 5,
            socket.TCP_KEEPINTVL: 1,
            socket.TCP_USER_TIMEOUT: 10_000,
        },
    },
)


# [tasks]
@app.task
def add(left, right):
    return left + right


if __name__ == "__main__":
    job = add.delay(int(sys.argv[1]), int(sys.argv[2]))
    print(job.get(timeout=120))
