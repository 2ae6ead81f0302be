"""The connection of a process to the harness: the outputs of a step, and the ways in which a process ends."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable
from functools import partial
from typing import Any, Final, NoReturn

from .protocol import CHANNEL_FD, OUTPUTS_FD, encode_output, receive_message, send_message

_MAX_NUMBER_BYTES: Final = 16

# Bound before `os` is patched.
_write = partial(os.write, CHANNEL_FD)
_read = partial(os.read, CHANNEL_FD)
_write_output = partial(os.write, OUTPUTS_FD)
exit_for_real = os._exit
get_real_pid = os.getpid

get_monotonic_ns: Callable[[], int] = int
"""The scheduler replaces it."""
real_pid = 0
"""The process that the harness runs steps in. It is 0 in the fork server."""
is_forked_child = False
is_preloading = False
"""Whether the fork server is importing a module on behalf of all nodes."""


def send(message: object) -> None:
    send_message(_write, message)


def receive_number() -> Any:
    """Receive into a buffer so small that Python does not call `malloc`, whose free lists would change."""
    return receive(_read_number)


def _read_number(size: int) -> bytes:
    return _read(_MAX_NUMBER_BYTES)


def receive(read: Callable[[int], bytes] = _read) -> Any:
    """Wait for the next message. Exit if the harness is gone."""
    try:
        return receive_message(read)
    except (EOFError, ConnectionError):
        exit_for_real(0)


def emit(*output: object) -> None:
    """Add an output to the current step."""
    if is_forked_child:
        refuse("a forked process uses a socket")
    _write_output(encode_output(get_monotonic_ns(), output))


def require_node() -> None:
    """Give up on preloading the current module, since it does something that depends on the node or on the time."""
    if is_preloading:
        exit_for_real(0)


def exit_process(status: int) -> NoReturn:
    """End the process with an exit code, or with -N as if by signal N."""
    require_node()
    if is_forked_child:
        exit_for_real(status if status >= 0 else 128 - status)
    _end_with("exit", status)


def refuse(reason: str, stack: list[tuple[str, int]] | None = None) -> NoReturn:
    """End the run, because the program does something that cannot be simulated.

    An exception would not do: the program could catch it and produce a false result.
    """
    require_node()
    import threading
    import traceback

    frames = traceback.walk_stack(sys._getframe())
    stack = stack or [(frame.f_code.co_filename, line) for frame, line in frames]
    _end_with("refuse", reason, stack, threading.current_thread().name)


def _end_with(*output: object) -> NoReturn:
    send((get_monotonic_ns(), None, 0, 0, output))
    exit_for_real(0)
