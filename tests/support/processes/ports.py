"""Ports for servers that a test starts later."""

import atexit
import socket


def reserve_port() -> int:
    """Return a port of 127.0.0.1 that refuses connections until a server with SO_REUSEADDR listens on it.

    The port stays bound until this process ends. If it were released, the kernel could give it to another test.
    """
    holder = socket.socket()
    atexit.register(holder.close)
    holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    holder.bind(("127.0.0.1", 0))
    return holder.getsockname()[1]
