"""The options of a client."""

import base64
import os
import re
import time
from collections.abc import Sequence
from pathlib import Path
from typing import TypedDict

from .errors import InvalidArgument
from .operations import Duration, to_seconds

File = str | os.PathLike[str]
Metadata = tuple[tuple[str, str], ...]

# How often the file of a password is read again, in seconds.
_FILE_INTERVAL = 10.0
_ENDPOINT = re.compile(r"unix:.+|(\[[0-9a-fA-F:.]+\]|[^\s:/\[\]]+):\d+")
_THIS_MACHINE = re.compile(r"unix:.+|(localhost|127(\.\d+){3}|\[::1\]):\d+")


class Options(TypedDict, total=False):
    """The options of a client. Times are numbers of seconds, or a `timedelta`."""

    # The deadline of a call, with all its attempts. Default: 10.
    deadline: Duration
    # The timeout of one attempt. After it another node is tried. Default: 3.
    attempt_timeout: Duration
    # The timeout for opening a connection. Default: 1.
    connect_timeout: Duration
    # The user, who authenticates with a password. It is sent to other machines only over TLS.
    user: str
    password: str
    # A file with the password. It is read again after a change.
    password_file: File
    # The folder of a user's `username`, `password` and `ca.crt`, as Kubernetes mounts it from the
    # Secret of a `KVUser`, instead of the options above and `ca_file`.
    user_folder: File
    # The certificate authorities of the nodes. Without them, connections are not encrypted.
    ca_file: File
    # The certificate of the client and its key, instead of a password.
    certificate_file: File
    key_file: File
    # Whether to send requests directly to the leader of their key. Disable it where the nodes' own
    # addresses cannot be reached, as through a load balancer or a forwarded port. Default: True.
    use_map: bool


class Settings:
    """The validated options, with their defaults."""

    def __init__(self, endpoints: Sequence[str], options: Options) -> None:
        unknown = options.keys() - Options.__annotations__.keys()
        if unknown:
            raise TypeError(f"unknown options: {', '.join(sorted(unknown))}")
        if not endpoints:
            endpoints = [os.environ.get("TRILITH_ENDPOINT") or "127.0.0.1:7400"]
        if re.search("[@?]", ",".join(each for each in endpoints if not each.startswith("unix:"))):
            raise InvalidArgument("an endpoint must be HOST:PORT, without a user, a password or options")
        folder = os.environ.get("TRILITH_USER_FOLDER")
        if folder and "user" not in options and "certificate_file" not in options:
            options = {"user_folder": folder, **options}
        if "user_folder" in options:
            options = {**options, **_user(Path(options["user_folder"]))}
        self.endpoints = [endpoint.strip() for endpoint in ",".join(endpoints).split(",")]
        self.deadline = to_seconds(options.get("deadline", 10.0))
        self.attempt_timeout = to_seconds(options.get("attempt_timeout", 3.0))
        self.connect_timeout = to_seconds(options.get("connect_timeout", 1.0))
        self.ca_file = options.get("ca_file")
        self.certificate_file, self.key_file = options.get("certificate_file"), options.get("key_file")
        self._user, self._password = options.get("user"), options.get("password")
        self._password_file = options.get("password_file")
        if (self._user is None) != (self._password is None and self._password_file is None):
            raise InvalidArgument("`user` and `password` or `password_file` belong together")
        if self.ca_file is None and (self.certificate_file or self.key_file):
            raise InvalidArgument("a certificate needs `ca_file`, which enables TLS")
        self._authorization: Metadata | None = None
        self._read_at = 0.0
        # Without TLS, other machines must not be called, because they would get the password.
        is_local_only = self._user is not None and self.ca_file is None
        for endpoint in self.endpoints:
            if not _ENDPOINT.fullmatch(endpoint):
                raise InvalidArgument(f"invalid endpoint {endpoint!r}: use HOST:PORT")
            if is_local_only and not _THIS_MACHINE.fullmatch(endpoint):
                message = "a password is sent to other machines only over TLS: set `ca_file`"
                raise InvalidArgument(f"{endpoint}: {message}")
        uses_socket = any(endpoint.startswith("unix:") for endpoint in self.endpoints)
        self.use_map = options.get("use_map", True) and not uses_socket and not is_local_only

    def metadata(self) -> Metadata | None:
        """The metadata of each request, which authenticates the user."""
        if self._user is None:
            return None
        now = time.monotonic()
        is_old = self._password_file is not None and now - self._read_at > _FILE_INTERVAL
        if self._authorization is None or is_old:
            self._read_at = now
            try:
                self._authorization = self._authorize(self._user)
            except OSError:
                # The file is being replaced. The previous password stays valid for some time.
                if self._authorization is None:
                    raise
        return self._authorization

    def _authorize(self, user: str) -> Metadata:
        password = self._password
        if self._password_file is not None:
            password = Path(self._password_file).read_text().rstrip()
        encoded = base64.b64encode(f"{user}:{password}".encode()).decode()
        return (("authorization", f"Basic {encoded}"),)


def table_name(name: str) -> str:
    """Checks the name of a table. Protobuf would take None for the table `default`."""
    if not isinstance(name, str):
        raise TypeError(f"the name of a table must be str, not {type(name).__name__}")
    return name


def _user(folder: Path) -> Options:
    """The options of the user in a folder.

    Without a `ca.crt`, the cluster has no certificates and is open. Then the client is anonymous.
    """
    try:
        user = (folder / "username").read_text().rstrip()
        (folder / "password").read_bytes()
    except OSError as error:
        raise InvalidArgument(
            f"the user folder needs the files `username` and `password`: {error}"
        ) from error
    if not (folder / "ca.crt").exists():
        return {}
    return {"user": user, "password_file": folder / "password", "ca_file": folder / "ca.crt"}
