"""Runs a node's command, and keeps together what the command starts: a script of its own, for `node`.

    keeper ─┬─ command ── ...
            └─ whatever has lost its parent, such as a daemon that forked twice

The keeper is a child subreaper (prctl(2)): the kernel makes it the parent of each descendant whose own parent has
ended. So no process leaves the tree, whatever its session, its environment or its name. It ends when the tree is empty.

It reads what to run from stdin, and answers on stdout that it runs, or why it does not. When the command ends, it adds
to a file how, since the agent may be another one by then. Orphans that a signal ends earlier go to a second file.

It also bounds the node's log, which would otherwise fill the disk, above all after the harness was killed.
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

MOST_LOG_BYTES = 8 << 20
_HEAD_BYTES = 1 << 20
_TAIL_BYTES = 4 << 20
_GAP = b"\n[splitbrain: the middle of this log was removed]\n"
_LOG_PERIOD_S = 0.1


def read_log(path: str | os.PathLike[str]) -> bytes:
    """Return a log, or the beginning and the end of a long one. Raises OSError."""
    with open(path, "rb") as log:
        fcntl.flock(log, fcntl.LOCK_SH)
        if (size := os.fstat(log.fileno()).st_size) <= MOST_LOG_BYTES:
            return log.read(size)
        return log.read(_HEAD_BYTES) + _GAP + os.pread(log.fileno(), _TAIL_BYTES, size - _TAIL_BYTES)


def shorten_log(path: str | os.PathLike[str]) -> None:
    """Remove the middle of a long log, if possible. That happens in place, since its writers go on appending."""
    with suppress(OSError), open(path, "r+b", buffering=0) as log:
        fcntl.flock(log, fcntl.LOCK_EX)
        if (size := os.fstat(log.fileno()).st_size) > MOST_LOG_BYTES:
            log.seek(_HEAD_BYTES)
            log.write(_GAP + os.pread(log.fileno(), _TAIL_BYTES, size - _TAIL_BYTES))
            # What was appended meanwhile may be the node's last words.
            late = max(size, os.fstat(log.fileno()).st_size - _HEAD_BYTES)
            log.write(os.pread(log.fileno(), _HEAD_BYTES, late))
            log.truncate()


def _bound_log(path: str) -> None:
    while True:
        shorten_log(path)
        time.sleep(_LOG_PERIOD_S)


def keep(record: str, orphans: str, command: list[str], variables: dict[str, str], output: str) -> None:
    """Run the command, print its pid or the error, and return when nothing of it is left."""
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
    threading.Thread(target=_bound_log, args=(output,), daemon=True).start()
    while True:
        try:
            pid, status = os.wait()
        except ChildProcessError:
            shorten_log(output)
            return
        if pid == child.pid:
            child.returncode = os.waitstatus_to_exitcode(status)
        if pid == child.pid or (os.WIFSIGNALED(status) and child.returncode is None):
            with open(record if pid == child.pid else orphans, "a", encoding="ascii") as ends:
                ends.write(f"{pid} {os.waitstatus_to_exitcode(status)}\n")


if __name__ == "__main__":
    keep(**json.loads(sys.stdin.readline()))
