"""What the harness and a simulated process agree on: the time, descriptor numbers, and how messages are framed.

In each step, the harness sends `(monotonic_ns, wall_offset_ns, inputs)`. The process runs until all of its threads are
blocked, and replies `(monotonic_ns, next_timer_ns, wall_reads, monotonic_reads, ending)`. An input or an output is a
tuple that begins with its kind. `ending` is None, or the output that ends the process. All other outputs are written to
`OUTPUTS_FD` at once, so that the harness also finds them while C code waits for a sync in the middle of a step.
"""

from __future__ import annotations

import marshal
from collections.abc import Callable
from typing import Any, Final

SUPPORTED_VERSIONS: Final = ((3, 11), (3, 12), (3, 13))
"""The kernel replaces private parts of CPython, so each new version must be tested before it is listed here."""

EPOCH_NS: Final = 1_735_689_600 * 10**9
"""The wall time at which every run begins: 1 January 2025, UTC."""
BOOT_NS: Final = 1000 * 10**9
"""The monotonic time at which every run begins."""

# These numbers are high, so that a program gets the same low descriptors as it would elsewhere.
PLACEHOLDER_FD: Final = 296
"""A real socket without a peer. Each virtual socket has a copy of it, which reserves its number."""
CHANNEL_FD: Final = 297
TRACEBACK_FD: Final = 298
ENVIRON_FD: Final = 299
"""A file with the inherited environment variables."""
OUTPUTS_FD: Final = 300
FIRST_DIRECTORY_FD: Final = 301
"""The directory of each node is open in every process, at consecutive numbers."""
FIRST_VIRTUAL_FD: Final = 512
"""A power of two, so that the seccomp filter can tell when C code uses a virtual socket."""

DIRECTORY_PREFIX: Final = "/proc/self/fd/"
"""Programs reach their directories through the descriptors, so that the paths are the same in every run."""

TRACEBACK_SIGNAL: Final = 64
"""The real signal that makes a process write its Python stack to `TRACEBACK_FD`."""

HARNESS_SOCKET_ID: Final = 0
"""The datagram socket at `FIRST_VIRTUAL_FD` that connects the adapter's process to the harness."""

ANY_HOST: Final = "0.0.0.0"

_LENGTH_BYTES: Final = 4
_CHUNK_BYTES: Final = 60_000
_MARSHAL_VERSION: Final = 2
"""Later versions depend on reference counts, and so on the state of the sender."""


def send_message(write: Callable[[bytes], object], message: Any) -> None:
    """Send a message over a socket that keeps message boundaries. A short chunk marks its end."""
    data = marshal.dumps(message, _MARSHAL_VERSION)
    for start in range(0, len(data) + 1, _CHUNK_BYTES):
        write(b"." + data[start : start + _CHUNK_BYTES])


def receive_message(read: Callable[[int], bytes]) -> Any:
    """Return the next message. Raises EOFError if the other process has ended."""
    chunks = []
    while chunk := read(_CHUNK_BYTES + 1):
        chunks.append(chunk[1:])
        if len(chunk) <= _CHUNK_BYTES:
            return marshal.loads(b"".join(chunks))
    raise EOFError


def encode_output(monotonic_ns: int, output: tuple[Any, ...]) -> bytes:
    data = marshal.dumps((monotonic_ns, *output), _MARSHAL_VERSION)
    return len(data).to_bytes(_LENGTH_BYTES) + data


def decode_outputs(data: bytes) -> list[tuple[Any, ...]]:
    outputs = []
    end = 0
    while end < len(data):
        start = end + _LENGTH_BYTES
        end = start + int.from_bytes(data[end:start])
        outputs.append(marshal.loads(data[start:end]))
    return outputs


def is_loopback(host: str) -> bool:
    return host.startswith("127.") or host == ANY_HOST
