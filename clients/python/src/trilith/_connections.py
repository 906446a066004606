"""The gRPC channels to nodes, for both kinds of client."""

import operator
import os
from pathlib import Path
from types import ModuleType
from typing import Any, Protocol
from weakref import WeakSet

import grpc

from ._core import Core, Method, Stream
from ._options import File, Settings
from ._retry import Failure

# The maximum size of a response: a batch of 16 MiB and its overhead.
_MAX_RESPONSE = 20 * 1024 * 1024
_KEEPALIVE_INTERVAL_MS = 10_000
_KEEPALIVE_TIMEOUT_MS = 3_000

# How gRPC reports that there is no connection, so that the request was not sent. It considers a
# connection open after the node's first HTTP/2 frame. Other texts only cause more caution.
_NOT_CONNECTED = (
    "failed to connect to all addresses",
    "errors resolving ",
    "DNS resolution failed",
)


class Connection:
    """The channel to a node."""

    def __init__(self, node: str, channel: Any) -> None:
        self.node = node
        self.channel = channel
        self._stubs: dict[str, Any] = {}

    def stub(self, method: Method) -> Any:
        """The function that sends a request."""
        stub = self._stubs.get(method.path)
        if stub is None:
            create = self.channel.unary_stream if method.is_stream else self.channel.unary_unary
            stub = self._stubs[method.path] = create(
                method.path,
                request_serializer=operator.methodcaller("SerializeToString"),
                response_deserializer=method.response.FromString,
            )
        return stub


class HeldLock(Protocol):
    """A lock that is being renewed."""

    def _lose(self) -> None:
        """Stops the renewal, and signals the loss."""

    def _disown(self) -> None:
        """Replaces the signal of the loss in a forked process, where no renewal runs."""


class Connections:
    """The state of a client, with its channels. `library` is `grpc` or `grpc.aio`."""

    def __init__(self, settings: Settings, library: ModuleType) -> None:
        self.core = Core(settings)
        self._settings = settings
        self._library = library
        self._connections: dict[str, Connection] = {}
        self.locks: set[HeldLock] = set()
        _ALL.add(self)

    def get(self, node: str, timeout: float | None) -> Connection:
        """The connection for a request with this timeout. It is opened by the first request."""
        connection = self._connections.get(node)
        if connection is None:
            # It must fail before the request does, which would otherwise count as sent.
            limits = [self._settings.connect_timeout, *([] if timeout is None else [timeout * 0.8])]
            connection = Connection(node, self._open(node, min(limits)))
            connection = self._connections.setdefault(node, connection)
        return connection

    def open_stream(self, stream: Stream) -> Any:
        """Sends the request of a stream, unless it was sent before."""
        if stream.call is None:
            stream.connection = self.get(stream.node, stream.timeout)
            stub = stream.connection.stub(stream.method)
            stream.call = stub(stream.request, timeout=stream.timeout, metadata=self.metadata())
        return stream.call

    def metadata(self) -> Any:
        """The metadata of a request."""
        return self._settings.metadata()

    def failure(self, connection: Connection, error: Any, stream: Stream | None = None) -> Failure:
        """Interprets the error of a request, or of a stream."""
        code, message = error.code().value[0], error.details() or ""
        for key, value in error.trailing_metadata() or ():
            if key == "grpc-status-details-bin":
                return Failure.from_status(code, message, value)
        failure = Failure.rejected(code, message)
        # gRPC also reports a broken connection as an internal error, but without metadata.
        is_local = not error.trailing_metadata() and not error.initial_metadata()
        if failure.is_without_result or (is_local and failure.is_ambiguous):
            # The next request opens a new connection. It reaches another pod if the address belongs
            # to a Kubernetes Service. The old one is closed when its last request has ended.
            is_broken = stream is None or not stream.is_expected_end(code)
            if is_broken and self._connections.get(connection.node) is connection:
                del self._connections[connection.node]
            kind: Any = "not_sent" if message.startswith(_NOT_CONNECTED) else "no_response"
            return Failure(kind, f"{connection.node}: {message}", code)
        return failure

    def lose_locks(self) -> None:
        """Ends all locks and the waits for them. The keys stay until they expire."""
        self.core.generation += 1
        for lock in self.locks.copy():
            lock._lose()

    def take_all(self) -> list[Any]:
        """Forgets all channels, and returns them."""
        connections, self._connections = self._connections, {}
        return [connection.channel for connection in connections.values()]

    def _open(self, node: str, connect_timeout: float) -> Any:
        options: list[tuple[str, int | str]] = [
            ("grpc.max_receive_message_length", _MAX_RESPONSE),
            ("grpc.max_send_message_length", -1),
            # The client decides on retries.
            ("grpc.enable_retries", 0),
            ("grpc.service_config_disable_resolution", 1),
            ("grpc.enable_http_proxy", 0),
            # The timeout of a connection is the larger one. The second one varies by a fifth.
            ("grpc.min_reconnect_backoff_ms", int(connect_timeout * 1000)),
            ("grpc.initial_reconnect_backoff_ms", int(connect_timeout * 800)),
            # A new channel opens a new connection.
            ("grpc.use_local_subchannel_pool", 1),
            # Detects that the machine of a watch has disappeared.
            ("grpc.keepalive_time_ms", _KEEPALIVE_INTERVAL_MS),
            ("grpc.keepalive_timeout_ms", _KEEPALIVE_TIMEOUT_MS),
            ("grpc.http2.max_pings_without_data", 0),
        ]
        settings = self._settings
        if node.startswith("unix:"):
            # The default is the path, which nodes reject as a host name.
            options.append(("grpc.default_authority", "localhost"))
            return self._library.insecure_channel(node, options)
        if settings.ca_file is None:
            return self._library.insecure_channel(node, options)
        # Read for each connection, so the files can be replaced while the client runs.
        credentials = grpc.ssl_channel_credentials(
            _read(settings.ca_file), _read(settings.key_file), _read(settings.certificate_file)
        )
        return self._library.secure_channel(node, credentials, options)


_ALL: WeakSet[Connections] = WeakSet()


def _after_fork() -> None:
    """Makes the clients of a forked process independent of those of its parent."""
    for connections in _ALL:
        connections.core.reset()
        connections.core.generation += 1
        while connections.locks:
            connections.locks.pop()._disown()
        connections.take_all()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)


def _read(file: File | None) -> bytes | None:
    return None if file is None else Path(file).read_bytes()
