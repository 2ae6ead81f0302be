"""Replacements for stdout and stderr that pass on no command of a CI system, and whose write errors abort nothing.

A pipe may be closed by its reader, a disk may be full, or a descriptor may not be open. Output that cannot be written
is dropped, so that a run still finishes and saves its results. The error affects the exit code only if the command has
no verdict to report.
"""

from __future__ import annotations

import errno
import io
import os
import select
import sys
from typing import TYPE_CHECKING

from splitbrain.harness.errors import CRASH, PIPE_CLOSED
from splitbrain.harness.safety.escape import ci_log

if TYPE_CHECKING:
    from _typeshed import ReadableBuffer


class _TolerantWriter(io.RawIOBase):
    """A writer for a file descriptor that never raises. It keeps the first error in `failure`, and drops the rest."""

    def __init__(self, descriptor: int) -> None:
        super().__init__()
        self._descriptor = descriptor
        self.failure: OSError | None = None

    def writable(self) -> bool:
        return True

    def fileno(self) -> int:
        return self._descriptor

    def isatty(self) -> bool:
        return os.isatty(self._descriptor)

    def write(self, data: ReadableBuffer, /) -> int:
        """Write the data and return its length. An error is stored in `failure`, and later output is discarded."""
        view = memoryview(data).cast("B")
        written = 0
        while written < len(view) and self.failure is None:
            try:
                written += os.write(self._descriptor, view[written:])
            except BlockingIOError:  # another process that shares it has made it non-blocking
                select.select([], [self._descriptor], [])
            except OSError as error:
                self.failure = error
        return len(view)


class _LogStream(io.TextIOWrapper):
    """A text stream that may end in the log of a CI job. An adapter or its libraries may print what a node has said."""

    def write(self, text: str, /) -> int:
        super().write(ci_log(text))
        return len(text)


class Streams:
    """The tolerant streams that replace `sys.stdout` and `sys.stderr`. A closed descriptor fails on its first write."""

    def __init__(self) -> None:
        _reserve_standard_descriptors()
        self._output = _TolerantWriter(1)
        self._errors = _TolerantWriter(2)
        sys.stdout = _open_text_stream(self._output, line_buffering=self._output.isatty())
        sys.stderr = _open_text_stream(self._errors, line_buffering=True)

    def finish(self, code: int, decided: bool) -> int:
        """Flush all output and return the final exit code.

        This is `code` if the command reached a verdict (`decided`) or failed. Otherwise, lost output is reported as an
        error.
        """
        sys.stdout.flush()
        failure = self._output.failure
        is_pipe_closed = failure is not None and failure.errno == errno.EPIPE
        if failure is not None and not is_pipe_closed:
            print(f"splitbrain: standard output cannot be written: {failure.strerror}", file=sys.stderr)
        sys.stderr.flush()
        if failure is None or decided or code != 0:
            return code
        return PIPE_CLOSED if is_pipe_closed else CRASH


def _reserve_standard_descriptors() -> None:
    """Open /dev/null on any closed descriptor from 0 to 2, so that no other file gets that number and the output.

    Each is opened in the wrong direction, so reading and writing still fail with `Bad file descriptor`.
    """
    for descriptor, mode in ((0, os.O_WRONLY), (1, os.O_RDONLY), (2, os.O_RDONLY)):
        try:
            os.fstat(descriptor)
        except OSError:
            opened = os.open(os.devnull, mode)
            if opened != descriptor:
                os.dup2(opened, descriptor)
                os.close(opened)
            os.set_inheritable(descriptor, True)


def _open_text_stream(descriptor: _TolerantWriter, line_buffering: bool) -> io.TextIOWrapper:
    """Return a text stream in the encoding of the locale; characters that it lacks are escaped."""
    encoding = getattr(sys.__stdout__ or sys.__stderr__, "encoding", None)
    binary = io.BufferedWriter(descriptor)
    return _LogStream(binary, encoding=encoding, errors="backslashreplace", line_buffering=line_buffering)
