"""The process tree of a node: its command, with everything that this has started, daemons included.

A `keeper` is the root of the tree, and survives the agent. It gets none of the signals.
"""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
from abc import abstractmethod
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path

from .measurements import Ending
from .process import Process, ProcessState, descendants, state_of

_KEEPER = Path(__file__).with_name("supervisor.py")
_DEADLINE_S = 10.0
_SENT_BY_PEOPLE = (signal.SIGKILL, signal.SIGTERM)
"""Signals that no program gets for a mistake of its own, as it gets SIGSEGV or SIGABRT."""
_SHELL = 128
_MARK = "SPLITBRAIN_DIRECTORY"
"""The variable by which all processes of a run are found on a machine. A keeper must outlive those that it keeps."""


def ending(pid: int, status: int) -> Ending:
    """Return how a process ended with that status: -N after signal N, or 128 + N if a shell was in between."""
    number = -status if status < 0 else status - _SHELL
    if status < 0 or number in _SENT_BY_PEOPLE:
        return Ending(pid, _SHELL + number, signal.Signals(number).name, number in _SENT_BY_PEOPLE)
    return Ending(pid, status)


class Node(Process):
    """A node's process and its family. The agent records which of its ends are its own work."""

    def __init__(self, pid_file: Path) -> None:
        super().__init__(pid_file)
        self._own_ends = pid_file.with_name("ends.agent")
        self.servers: set[int] = set()
        """The processes that were seen to listen on the node's port, and that the agent has not ended."""

    def kill(self, deadline_s: float) -> int | None:
        self._end_ourselves()
        return super().kill(deadline_s)

    def stop(self, deadline_s: float) -> int | None:
        self._end_ourselves()
        return super().stop(deadline_s)

    def _end_ourselves(self) -> None:
        self.servers -= {pid for pid in self.servers if (state := state_of(pid)) and state.is_alive}
        if (state := self.state()) is not None:
            with self._own_ends.open("a", encoding="ascii") as file:
                file.write(f"{state.pid}\n")

    def endings(self) -> list[Ending]:
        """Return how the process ended each time that no agent ended it, as far as that is known."""
        ours = set(map(int, _lines(self._own_ends)))
        return [ending(pid, status) for pid, status in self._ends() if pid not in ours]

    def has_left(self) -> bool:
        """Return whether the process has ended, and no agent has ended it."""
        if self.state() is not None:
            return False
        last = [int(line.split()[0]) for line in _lines(self.pid_file)]
        return any(one.pid in last for one in self.endings())

    @abstractmethod
    def _ends(self) -> Iterable[tuple[int, int]]:
        """Return the pid of each process that has ended, with its exit code, or -N after signal N."""


class NodeTree(Node):
    """The processes of the node in `directory`; `state` is that of its command."""

    def __init__(self, directory: Path) -> None:
        super().__init__(directory / "node.pid")
        self._keeper = Process(directory / "keeper.pid")
        self._record = directory / "ends"
        self._orphans = directory / "ends.orphans"

    def family(self) -> list[ProcessState]:
        """Return all processes of the node, also when its command has ended."""
        keeper = self._keeper.state()
        return super().family() if keeper is None else descendants(keeper.pid)

    def start(self, command: Sequence[str], directory: Path, output: Path, variables: Mapping[str, str]) -> None:
        """Start the command unless it is running, after killing what an earlier one has left. Raises OSError."""
        if self.state() is not None:
            return
        super().kill(_DEADLINE_S)
        keeper = subprocess.Popen(
            [sys.executable, "-I", "-S", _KEEPER],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            cwd=directory,
            env={name: value for name, value in os.environ.items() if name != _MARK},
            start_new_session=True,
        )
        self._keeper.adopt(keeper)
        whole = {**os.environ, **variables}
        request = {
            "record": str(self._record),
            "orphans": str(self._orphans),
            "command": command,
            "variables": whole,
            "output": str(output),
        }
        assert keeper.stdin is not None
        assert keeper.stdout is not None
        with keeper.stdin as questions, keeper.stdout as answers:
            questions.write(json.dumps(request).encode() + b"\n")
            questions.flush()
            answer = json.loads(answers.readline())
        if "error" in answer:
            raise OSError(*answer["error"])
        self._remember(answer["pid"])

    def _ends(self) -> Iterable[tuple[int, int]]:
        # A keeper that has ended without a word about its command was killed with it. Its records are read after
        # looking at it, since it may write one and end in between.
        last = _lines(self.pid_file)[-1:] if self.state() is None and self._keeper.state() is None else []
        daemons = [(pid, status) for pid, status in _statuses(self._orphans) if pid in self.servers]
        ends = [*daemons, *_statuses(self._record)]
        unrecorded = [int(line.split()[0]) for line in last]
        return [*ends, *((pid, -signal.SIGKILL) for pid in unrecorded if pid not in dict(ends))]


def _statuses(path: Path) -> list[tuple[int, int]]:
    return [(int(pid), int(status)) for pid, status in map(str.split, _lines(path))]


def _lines(path: Path) -> list[str]:
    try:
        return path.read_text(encoding="ascii").splitlines()
    except FileNotFoundError:
        return []
