"""A standalone script that runs a node's command and keeps all its descendants in one tree; see `node_process`.

    supervisor ─┬─ command ── ...
                └─ orphans, such as a daemon that forked twice

The supervisor is a child subreaper (prctl(2)): the kernel makes it the parent of every orphaned descendant. So no
process leaves the tree, whatever its session, environment or name. The supervisor exits when the tree is empty.

It reads the command from stdin, and prints the pid or an error to stdout. It appends the command's exit status to a
file, because the agent may have been replaced by then. Orphans that a signal kills before that are recorded in a second
file.

It also limits the size of the node's log, which could otherwise fill the disk, especially after the harness was killed.
"""

import ctypes
import fcntl
import json
import os
import subprocess
import sys
import threading
import time
from contextlib import suppress

_PR_SET_CHILD_SUBREAPER = 36

MAX_LOG_BYTES = 8 << 20
_HEAD_BYTES = 1 << 20
_TAIL_BYTES = 4 << 20
_GAP_MARKER = b"\n[splitbrain: the middle of this log was removed]\n"
_LOG_PERIOD_S = 0.1


def read_log(path: str | os.PathLike[str]) -> bytes:
    """Return a log, or the beginning and the end of a long one. Raises OSError."""
    with open(path, "rb") as log:
        fcntl.flock(log, fcntl.LOCK_SH)
        if (size := os.fstat(log.fileno()).st_size) <= MAX_LOG_BYTES:
            return log.read(size)
        return log.read(_HEAD_BYTES) + _GAP_MARKER + os.pread(log.fileno(), _TAIL_BYTES, size - _TAIL_BYTES)


def shorten_log(path: str | os.PathLike[str]) -> None:
    """Remove the middle of a long log, if possible. The file is edited in place, since its writers keep appending."""
    with suppress(OSError), open(path, "r+b", buffering=0) as log:
        fcntl.flock(log, fcntl.LOCK_EX)
        if (size := os.fstat(log.fileno()).st_size) > MAX_LOG_BYTES:
            log.seek(_HEAD_BYTES)
            log.write(_GAP_MARKER + os.pread(log.fileno(), _TAIL_BYTES, size - _TAIL_BYTES))
            # Keep what was appended meanwhile: it may explain why the node exited.
            appended_from = max(size, os.fstat(log.fileno()).st_size - _HEAD_BYTES)
            log.write(os.pread(log.fileno(), _HEAD_BYTES, appended_from))
            log.truncate()


def _shorten_log_periodically(path: str) -> None:
    while True:
        shorten_log(path)
        time.sleep(_LOG_PERIOD_S)


def supervise(record: str, orphans: str, command: list[str], variables: dict[str, str], output: str) -> None:
    """Run the command, print its pid or the error, and return when all its descendants have exited.

    `record` and `orphans` are the files for exit statuses, and `output` is the log.
    """
    ctypes.CDLL(None).prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    try:
        with open(output, "ab") as log:
            child = subprocess.Popen(
                command,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                env=variables,
                start_new_session=True,
            )
    except OSError as error:
        print(json.dumps({"error": [error.errno, error.strerror, error.filename]}), flush=True)
        return
    print(json.dumps({"pid": child.pid}), flush=True)
    threading.Thread(target=_shorten_log_periodically, args=(output,), daemon=True).start()
    while True:
        try:
            pid, status = os.wait()
        except ChildProcessError:
            shorten_log(output)
            return
        if pid == child.pid:
            child.returncode = os.waitstatus_to_exitcode(status)
        if pid == child.pid or (os.WIFSIGNALED(status) and child.returncode is None):
            with open(record if pid == child.pid else orphans, "a", encoding="ascii") as file:
                file.write(f"{pid} {os.waitstatus_to_exitcode(status)}\n")


if __name__ == "__main__":
    supervise(**json.loads(sys.stdin.readline()))
