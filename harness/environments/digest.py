"""The digest of a run, which is equal for two runs that behaved identically."""

from __future__ import annotations

from collections.abc import Callable
from hashlib import sha256

_DIGITS = 32


class Digest:
    """A running hash of a sequence of lines. It takes 0.2 us per line of a trace.

    Only lines of the run's files are hashed, so state that differs between processes, such as the order of a set,
    affects the digest only if it also affects the files.
    """

    def __init__(self) -> None:
        self._state = sha256()  # hardware-accelerated on most CPUs
        self.add: Callable[[bytes], None] = self._state.update
        """Add a line, including its newline, which keeps sequences of lines distinct."""

    def text(self) -> str:
        """Return the digest of all lines so far, in hexadecimal."""
        return self._state.hexdigest()[:_DIGITS]
