"""Runs a node's command, and keeps together what the command starts: a script of its own, for `node`.

    keeper ─┬─ command ── ...
            └─ whatever has lost its parent, such as a daemon that forked twice

The keeper is a child subreaper (prctl(2)): the kernel makes it the parent of each descendant whose own parent has
ended. So no process leaves the tree, whatever its session, its environment or its name. It ends when the tree is empty.

It reads what to run from stdin, and answers on stdout that it runs, or why it does not. When the command ends, it adds
to a file how, since the agent may be another one by then. Orphans that a signal has ended go to a second file.
"""

import ctypes
import json
import os
import subprocess
import sys

_PR_SET_CHILD_SUBREAPER = 36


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
    while True:
        try:
            pid, status = os.wait()
        except ChildProcessError:
            return
        if pid == child.pid:
            child.returncode = os.waitstatus_to_exitcode(status)
        if pid == child.pid or os.WIFSIGNALED(status):
            with open(record if pid == child.pid else orphans, "a", encoding="ascii") as ends:
                ends.write(f"{pid} {os.waitstatus_to_exitcode(status)}\n")


if __name__ == "__main__":
    keep(**json.loads(sys.stdin.readline()))
