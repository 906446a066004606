"""What most programs need: a connection, request ids, and a watch that resumes."""

import base64
import os
import time
import uuid
from pathlib import Path

import grpc
from trilith.v1 import kv_pb2 as pb


# [connect]
def connect():
    options = [
        ("grpc.service_config", Path(__file__).with_name("retry-all.json").read_text()),
        ("grpc.keepalive_time_ms", 10_000),
        ("grpc.keepalive_timeout_ms", 5_000),
        ("grpc.http2.ping_timeout_ms", 5_000),
        ("grpc.dns_min_time_between_resolutions_ms", 1_000),
    ]
    if "TRILITH_USER_FOLDER" not in os.environ:
        endpoint = os.environ.get("TRILITH_ENDPOINT", "localhost:7400")
        # A list such as ipv4:10.0.0.1:7400,10.0.0.2:7400 is no valid authority.
        return grpc.insecure_channel(endpoint, [*options, ("grpc.default_authority", "trilith")])

    def read(key):
        return Path(os.environ["TRILITH_USER_FOLDER"], key).read_bytes().strip()

    login = base64.b64encode(read("username") + b":" + read("password")).decode()
    header = [("authorization", f"Basic {login}")]
    credentials = grpc.composite_channel_credentials(
        grpc.ssl_channel_credentials(read("ca.crt")),
        grpc.metadata_call_credentials(lambda _, send: send(header, None)),
    )
    return grpc.secure_channel(read("grpc-target").decode(), credentials, options)


def new_id():
    return str(uuid.uuid4())


TRANSIENT = (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.UNKNOWN)


# [watch]
def follow(kv, prefix, reset):
    """Yields responses with the items of a prefix, then with their changes. Calls `reset` before the items."""
    token = b""
    while True:
        if not token:
            reset()
        begin = pb.BeginWatch(interests=[pb.Interest(prefix=prefix)], token=token, with_items=not token)
        try:
            for response in kv.Watch(iter([pb.WatchRequest(begin=begin)])):
                if any(event.kind == pb.Event.KIND_CLEAR for event in response.events):
                    token = b""
                    break
                yield response
                token = response.token
        except grpc.RpcError as error:
            if error.code() == grpc.StatusCode.OUT_OF_RANGE:  # The changes since the token are gone.
                token = b""
            elif error.code() not in TRANSIENT:
                raise
        time.sleep(0.2)
