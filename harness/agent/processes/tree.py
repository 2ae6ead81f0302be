"""The process tree of a node: its command and all descendants, including daemons.

A `supervisor` process is the root of the tree and outlives the agent. Faults never signal it.

A node that consists of several roles has a tree for each.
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

from ..measurements import ProcessCounts, ProcessExit
from .pid_file import Process, wait_until
from .procfs import ProcessState, descendants, read_process_state

_SUPERVISOR_SCRIPT = Path(__file__).with_name("supervisor.py")
_DEADLINE_S = 10.0
_EXTERNAL_SIGNALS = (signal.SIGKILL, signal.SIGTERM)
"""Signals that always come from outside, unlike SIGSEGV or SIGABRT, which a program gets for its own bugs."""
_SHELL_SIGNAL_OFFSET = 128
_RUN_VARIABLE = "SPLITBRAIN_DIRECTORY"
"""The variable by which cleanup finds a run's processes. The supervisor lacks it, since it must outlive its children.
"""

ROLES_DIRECTORY = ".roles"
"""The directory, in that of the node, with a directory for the pid files and exit statuses of each role."""


def decode_exit_status(pid: int, status: int) -> ProcessExit:
    """Decode an exit status, which is -N after signal N, or 128 + N if a shell reported the signal."""
    number = -status if status < 0 else status - _SHELL_SIGNAL_OFFSET
    if status < 0 or number in _EXTERNAL_SIGNALS:
        name = next((known.name for known in signal.Signals if known == number), f"signal {number}")
        return ProcessExit(pid, _SHELL_SIGNAL_OFFSET + number, name, number in _EXTERNAL_SIGNALS)
    return ProcessExit(pid, status)


def supervisor_variables() -> dict[str, str]:
    """Return the environment variables for a process that cleanup must kill only after its descendants."""
    return {name: value for name, value in os.environ.items() if name != _RUN_VARIABLE}


class NodeProcess(Process):
    """The processes of a node. Exits that the agent causes are recorded, to tell them apart from crashes."""

    def __init__(self, pid_file: Path) -> None:
        super().__init__(pid_file)
        self._starts_file = pid_file.with_name("starts.agent")
        self._intended_exits_file = pid_file.with_name("ends.agent")
        self._terminated_file = pid_file.with_name("ends.terminated")
        self.listener_pids: set[int] = set()
        """The processes that were seen listening on the node's port, and that the agent has not terminated."""

    def kill(self, deadline_s: float) -> int | None:
        self.record_intended_exit()
        return super().kill(deadline_s)

    def terminate(self) -> None:
        """Ask the processes to exit, even if they are stopped, without waiting for them."""
        self.record_termination()
        self.signal(signal.SIGTERM)
        self.signal(signal.SIGCONT)

    def record_termination(self) -> None:
        """Record that the agent is about to ask the node to exit."""
        self.record_intended_exit()
        if (state := self.state()) is not None:
            with self._terminated_file.open("a", encoding="ascii") as file:
                file.write(f"{state.pid}\n")

    def was_killed_in_shutdown(self) -> bool:
        """Return whether SIGKILL ended the process that was last asked to exit. Systemd has its own timeout."""
        last = read_lines(self._terminated_file)[-1:]
        return any([str(pid)] == last and status == -signal.SIGKILL for pid, status in self._exit_statuses())

    def wait_for_exit_records(self, deadline_s: float) -> None:
        """After `kill`, wait until nothing writes to the node's directory any more. Raises `ProcessError`."""

    def record_listeners(self, pids: Iterable[int]) -> None:
        """Add to `listener_pids`, so that the death of a daemon counts as an exit of the node."""
        self.listener_pids.update(pids)

    def record_start(self) -> None:
        """Record that the agent has started the node."""
        with self._starts_file.open("a", encoding="ascii") as file:
            file.write("start\n")

    def count(self) -> ProcessCounts:
        """Return how many processes agents have started, and how many they have ended."""
        ended = set(read_lines(self._intended_exits_file))  # one that ignores SIGTERM is listed again when it is killed
        return ProcessCounts(len(read_lines(self._starts_file)), len(ended))

    def record_intended_exit(self) -> None:
        """Record that the agent is about to terminate the node, so that the exit is not reported as a crash."""
        self.listener_pids -= {
            pid for pid in self.listener_pids if (state := read_process_state(pid)) and state.is_alive
        }
        if (state := self.state()) is not None:
            with self._intended_exits_file.open("a", encoding="ascii") as file:
                file.write(f"{state.pid}\n")

    def unexpected_exits(self) -> list[ProcessExit]:
        """Return the known exits of the process that no agent caused."""
        intended = set(map(int, read_lines(self._intended_exits_file)))
        return [ending for ending in self._list_exits() if ending.pid not in intended]

    def requested_exits(self) -> list[ProcessExit]:
        """Return the known exits that followed `terminate`."""
        terminated = set(map(int, read_lines(self._terminated_file)))
        return [ending for ending in self._list_exits() if ending.pid in terminated] if terminated else []

    def _list_exits(self) -> list[ProcessExit]:
        return [decode_exit_status(pid, status) for pid, status in self._exit_statuses()]

    def has_exited_unexpectedly(self) -> bool:
        """Return whether the process has exited without an agent causing it."""
        if self.state() is not None:
            return False
        last = [int(line.split()[0]) for line in read_lines(self.pid_file)]
        return any(process_exit.pid in last for process_exit in self.unexpected_exits())

    @abstractmethod
    def _exit_statuses(self) -> Iterable[tuple[int, int]]:
        """Return the pid of each process that has ended, with its exit code, or -N after signal N."""


class NodeTree(NodeProcess):
    """The processes of the node in `directory`; `state` is the state of its command."""

    def __init__(self, directory: Path) -> None:
        super().__init__(directory / "node.pid")
        self._supervisor = Process(directory / "keeper.pid")
        self._exits_file = directory / "ends"
        self._orphan_exits_file = directory / "ends.orphans"

    def tree(self) -> list[ProcessState]:
        """Return all processes of the node, also when its command has ended."""
        supervisor = self._supervisor.state()
        return super().tree() if supervisor is None else descendants(supervisor.pid)

    def start(self, command: Sequence[str], directory: Path, output: Path, variables: Mapping[str, str]) -> None:
        """Start the command under a new supervisor, unless it is running.

        Leftovers of an earlier start are killed first. Raises OSError.
        """
        if self.state() is not None:
            return
        super().kill(_DEADLINE_S)
        supervisor = subprocess.Popen(
            [sys.executable, "-I", "-S", _SUPERVISOR_SCRIPT],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            cwd=directory,
            env=supervisor_variables(),
            start_new_session=True,
        )
        self._supervisor.adopt(supervisor)
        request = {
            "record": str(self._exits_file),
            "orphans": str(self._orphan_exits_file),
            "command": command,
            "variables": {**os.environ, **variables},
            "output": str(output),
        }
        assert supervisor.stdin is not None
        assert supervisor.stdout is not None
        with supervisor.stdin as requests, supervisor.stdout as replies:
            requests.write(json.dumps(request).encode() + b"\n")
            requests.flush()
            reply = json.loads(replies.readline())
        if "error" in reply:
            raise OSError(*reply["error"])
        self._write_pid_file(reply["pid"])
        self.record_start()

    def wait_for_exit_records(self, deadline_s: float) -> None:
        wait_until("the node's supervisor did not exit", lambda: self._supervisor.state() is None, deadline_s)

    def _exit_statuses(self) -> Iterable[tuple[int, int]]:
        """Return the recorded exits of the command, and of orphans in `listener_pids` that a signal killed.

        A command that vanished with its supervisor, leaving no record, counts as killed by SIGKILL.
        """
        # If the supervisor exited without recording the command's status, both were killed together. Check the
        # supervisor before reading its records, because it may write a record and exit between the two steps.
        last = read_lines(self.pid_file)[-1:] if self.state() is None and self._supervisor.state() is None else []
        daemons = [
            (pid, status) for pid, status in _read_statuses(self._orphan_exits_file) if pid in self.listener_pids
        ]
        statuses = [*daemons, *_read_statuses(self._exits_file)]
        unrecorded = [int(line.split()[0]) for line in last]
        return [*statuses, *((pid, -signal.SIGKILL) for pid in unrecorded if pid not in dict(statuses))]


def _read_statuses(path: Path) -> list[tuple[int, int]]:
    """Return the (pid, exit status) pairs in the file, one per line; [] if it is missing."""
    return [(int(pid), int(status)) for pid, status in map(str.split, read_lines(path))]


def read_lines(path: Path) -> list[str]:
    """Return the lines of an ASCII file; [] if it is missing."""
    try:
        return path.read_text(encoding="ascii").splitlines()
    except FileNotFoundError:
        return []


class RoleTrees(NodeProcess):
    """All processes of the node in `directory`. It counts as running as long as any role does."""

    def __init__(self, directory: Path) -> None:
        super().__init__(directory / "node.pid")  # never written; its name appears in error messages
        self._root = directory / ROLES_DIRECTORY
        self.roles = {path.name: NodeTree(path) for path in sorted(self._root.glob("*"))}

    def add_role(self, role: str) -> NodeTree:
        """Return the tree of the role, creating its directory if the role is new."""
        if role not in self.roles:
            (self._root / role).mkdir(parents=True, exist_ok=True)
            self.roles = dict(sorted({**self.roles, role: NodeTree(self._root / role)}.items()))
        return self.roles[role]

    def state(self) -> ProcessState | None:
        """Return the state of the command of the first role that is running."""
        return next(filter(None, (tree.state() for tree in self.roles.values())), None)

    def tree(self) -> list[ProcessState]:
        return [process for tree in self.roles.values() for process in tree.tree()]

    def record_listeners(self, pids: Iterable[int]) -> None:
        listening = set(pids)
        for tree in self.roles.values():
            tree.record_listeners(listening & {process.pid for process in tree.tree()})

    def record_intended_exit(self) -> None:
        for tree in self.roles.values():
            tree.record_intended_exit()

    def record_termination(self) -> None:
        for tree in self.roles.values():
            tree.record_termination()

    def wait_for_exit_records(self, deadline_s: float) -> None:
        for tree in self.roles.values():
            tree.wait_for_exit_records(deadline_s)

    def has_exited_unexpectedly(self) -> bool:
        return any(tree.has_exited_unexpectedly() for tree in self.roles.values())

    def unexpected_exits(self) -> list[ProcessExit]:
        return [ending._replace(role=role) for role, tree in self.roles.items() for ending in tree.unexpected_exits()]

    def requested_exits(self) -> list[ProcessExit]:
        return [ending._replace(role=role) for role, tree in self.roles.items() for ending in tree.requested_exits()]

    def _exit_statuses(self) -> Iterable[tuple[int, int]]:
        return ()  # the roles keep their own
