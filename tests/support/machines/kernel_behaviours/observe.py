"""The registry of behaviours, and the helpers that they share."""

import errno
import os
import select
import socket
import struct
import tempfile
import threading
import time
from contextlib import ExitStack

HOST = "127.0.0.1"
ANY_PORT = HOST, 0
SHORT_S = 0.02
"""For a wait that is meant to expire."""
LONG_S = 20
"""For a wait that is not."""

BEHAVIOURS = {}
cleanup = ExitStack()
"""Unwound after each behaviour."""
own = cleanup.enter_context


def behaviour(function):
    """Register a function under the name `module.function`."""
    BEHAVIOURS[f"{function.__module__}.{function.__name__}"] = function
    return function


def errno_name(number):
    return errno.errorcode.get(number, number)


def outcome(function, *arguments, **options):
    """Return the result of a call, or the type and errno of its exception."""
    try:
        return function(*arguments, **options)
    except Exception as error:  # noqa: BLE001 - the exception is the observation
        return describe(error)


def describe(error):
    if isinstance(error, socket.gaierror):
        name = next(name for name in dir(socket) if name.startswith("EAI_") and getattr(socket, name) == error.errno)
    else:
        name = errno_name(getattr(error, "errno", None))
    return {"raises": type(error).__name__, "errno": name}


def waits(function, *arguments, **options):
    """Return the outcome of a call, and whether it took at least `SHORT_S`."""
    start = time.monotonic()
    result = outcome(function, *arguments, **options)
    return result, time.monotonic() - start >= SHORT_S - 1e-6  # clock readings are rounded


def in_thread(function, *arguments, delay_s=0):
    """Start a call in a new thread. Return a function that waits for its outcome."""
    outcomes = []

    def run():
        if delay_s:
            time.sleep(delay_s)
        outcomes.append(outcome(function, *arguments))

    def join():
        thread.join(LONG_S)
        return outcomes[0] if outcomes else "still blocked"

    thread = threading.Thread(target=run, daemon=True)
    thread.start()
    cleanup.callback(join)
    return join


def soon(function, *arguments):
    """Make a call in another thread, once the caller has had time to block."""
    return in_thread(function, *arguments, delay_s=SHORT_S / 4)


def own_descriptor(descriptor):
    cleanup.callback(os.close, descriptor)
    return descriptor


def regular_file():
    return cleanup.enter_context(tempfile.TemporaryFile(dir="."))


def tcp_socket():
    return own(socket.socket())


def bound(kind=socket.SOCK_STREAM):
    sock = own(socket.socket(type=kind))
    sock.bind(ANY_PORT)
    return sock


def listening():
    listener = bound()
    listener.listen()
    return listener


def accept(listener):
    return own(listener.accept()[0])


def connected():
    """Return the client's and the server's end of a TCP connection."""
    listener, client = listening(), tcp_socket()
    client.connect(listener.getsockname())
    return client, accept(listener)


def refusing_address():
    """Return an address at which nothing listens, and which no other process can take."""
    return bound().getsockname()


def readable(source):
    return bool(select.select([source], [], [], LONG_S)[0])


def wait_for_hang_up(sock):
    poll = select.poll()
    poll.register(sock, 0)  # errors and hang-ups are always reported
    if not poll.poll(LONG_S * 1000):
        raise TimeoutError


def reset(sock):
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    sock.close()


def pending_error(sock):
    return errno_name(sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR))


def read_to_end(sock):
    return b"".join(iter(lambda: sock.recv(65536), b""))
