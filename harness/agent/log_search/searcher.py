"""The process that searches the logs of a real node, and the agent's side of the exchange with it.

    python3 -m splitbrain.harness.agent.log_search.searcher DIRECTORY

It is a process of its own, because it must outlive both the node's processes and the agent, and must not delay faults.
It also takes over the supervisor's duty of limiting `node.log`, since only this process knows what has been searched.

An agent writes a request to a file and wakes the searcher, which answers in another file.
"""

from __future__ import annotations

import json
import secrets
import shutil
import signal
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from ..processes.pid_file import Process, ProcessError
from ..processes.supervisor import SEARCH_DIRECTORY, free_middle
from .files import NodeLogs

_OUTPUT = "node.log"
_SETTINGS = "settings.json"
_REQUEST = "request.json"
_REPLY = "reply.json"
_POLL_S = 0.01
_OUTPUT_POLL_S = 0.1
"""The period if only `node.log` is searched. Unlike a program's own log, it is not replaced between two looks."""
_WAKE_UP = signal.SIGURG
"""This signal is ignored until the searcher has begun to wait for it."""
_FREE_PERIOD_S = 0.1
_REPLY_MARGIN_S = 5.0


class Searcher:
    """An agent's handle on the searcher of the node in `directory`."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._files = directory / SEARCH_DIRECTORY
        self._process = Process(self._files / "searcher.pid")

    def start(self, names: Sequence[str], patterns: Sequence[str], skips_content: bool) -> None:
        """Start the searcher, unless it has ever been started: a second one would not find what the first has freed."""
        if self._files.exists():
            return
        self._files.mkdir()
        _write(self._files / _SETTINGS, {"names": names, "patterns": patterns, "skips_content": skips_content})
        command = [sys.executable, "-P", "-m", __name__, str(self._directory)]
        self._process.start(command, self._directory, self._directory / "agent.log", {})

    def ask(self, limit_s: float, is_before_start: bool) -> dict[str, object]:
        """Return a `SearchedLog` for each name, once the search has reached the current ends or `limit_s` is over.

        `is_before_start` says that the node is about to be started. Raises `ProcessError` if there is no answer.
        """
        token = secrets.token_hex(8)
        _write(self._files / _REQUEST, {"token": token, "limit_s": limit_s, "is_before_start": is_before_start})
        self._process.signal(_WAKE_UP)
        deadline_s = time.monotonic() + limit_s + _REPLY_MARGIN_S
        while (reply := _take(self._files / _REPLY)) is None or reply["token"] != token:
            if self._process.state() is None:
                raise ProcessError("the process that searches the logs has ended; see agent.log")
            if time.monotonic() > deadline_s:
                raise ProcessError("the process that searches the logs does not answer; a pattern may be too slow")
            time.sleep(_POLL_S / 5)
        return dict(reply["logs"])

    def remove(self, deadline_s: float) -> None:
        """Kill the searcher, and remove its files."""
        self._process.kill(deadline_s)
        shutil.rmtree(self._files, ignore_errors=True)


def _write(path: Path, content: object) -> None:
    temporary = path.with_suffix(".new")
    temporary.write_text(json.dumps(content), encoding="ascii")
    temporary.replace(path)


def _take(path: Path) -> Any:  # noqa: ANN401 - it is JSON
    """Remove a message, and return it; None if there is none."""
    try:
        taken = path.replace(path.with_suffix(".taken"))
    except FileNotFoundError:
        return None
    return json.loads(taken.read_bytes())


def _answer(logs: NodeLogs, limit_s: float, is_before_start: bool) -> object:
    deadline_s = time.monotonic() + limit_s
    logs.set_goal()
    while not logs.has_reached_goal and time.monotonic() < deadline_s and logs.advance():
        pass
    if is_before_start:
        logs.settle()
        return {}
    return logs.report()


def main(directory: Path) -> None:
    """Search the logs and answer requests, until the searcher's files are removed."""
    files = directory / SEARCH_DIRECTORY
    settings = json.loads((files / _SETTINGS).read_bytes())
    logs = NodeLogs(directory, settings["names"], settings["patterns"])
    if settings["skips_content"]:
        for log in logs.logs.values():
            log.skip_content()

    output = logs.logs.get(_OUTPUT)
    poll_s = _POLL_S if logs.logs.keys() - {_OUTPUT} else _OUTPUT_POLL_S
    signal.pthread_sigmask(signal.SIG_BLOCK, [_WAKE_UP])
    freed_s = 0.0
    while files.exists():
        if request := _take(files / _REQUEST):
            token = request.pop("token")
            _write(files / _REPLY, {"token": token, "logs": _answer(logs, **request)})
        if not logs.advance():
            signal.sigtimedwait([_WAKE_UP], poll_s)
        if time.monotonic() > freed_s + _FREE_PERIOD_S:
            free_middle(directory / _OUTPUT, output.searched_bytes if output else None)
            freed_s = time.monotonic()


if __name__ == "__main__":
    main(Path(sys.argv[1]))
