"""Redirects connections to port 6379, which many tests have hard-coded, to the server under test.

Python imports this module when it starts, so it also applies to the workers that tests spawn.
"""

import os
import socket

PORT = int(os.environ["SUITE_PORT"])


def connect(self, address, connect=socket.socket.connect):
    if isinstance(address, tuple) and address[1] == 6379:
        address = (address[0], PORT, *address[2:])
    return connect(self, address)


socket.socket.connect = connect
