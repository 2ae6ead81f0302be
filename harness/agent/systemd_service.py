"""A node that systemd runs: it starts and stops the node's unit, while signals go to the processes directly."""

from __future__ import annotations

import signal
import subprocess
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from .process import ProcessError, ProcessState, state_of, wait_until
from .process_tree import Node, NodeTree

_DEADLINE_S = 30.0
_CGROUPS = (Path("/sys/fs/cgroup"), Path("/sys/fs/cgroup/systemd"), Path("/sys/fs/cgroup/unified"))
"""Where systemd's control groups may be mounted: in version 2, in version 1, in both."""
_START_S = 5.0
_EXITED = 1
"""What ExecMainCode says of a process that has exited (CLD_EXITED of waitid(2)); 0 if it runs, else of a signal."""


def node_in(directory: Path, unit: str) -> Node:
    """Return the node whose files are in the directory: a systemd unit if it has a name, else processes of our own."""
    return Service(unit, directory) if unit else NodeTree(directory)


class Service(Node):
    """The processes of a unit; `state` is that of the main one.

    `directory` gets a file that says how the unit was found, for whoever cleans up: `start UNIT` or `stop UNIT`.
    """

    def __init__(self, unit: str, directory: Path) -> None:
        super().__init__(directory / "node.service")  # a name by which nobody takes it for a process of ours
        self._unit = unit
        self._group = ""
        found = directory / "found.service"
        if not found.exists():
            found.write_text(f"{'start' if self.state() else 'stop'} {unit}\n", encoding="ascii")

    def state(self) -> ProcessState | None:
        """Return the state of the process. Systemd is asked only if it is another one than before."""
        if (state := super().state()) is not None:
            return state
        pid = int(self._show("MainPID") or 0)
        if not pid or (state := state_of(pid)) is None or not state.is_alive:
            return None
        self._remember(pid)
        return state

    def family(self) -> list[ProcessState]:
        """Return the processes in the unit's control group, which none of them can leave, and first the main one."""
        main = super().family()
        self._group = self._group or self._show("ControlGroup").strip("/")
        files = [file for root in _CGROUPS if self._group for file in (root / self._group).rglob("cgroup.procs")]
        pids = {int(pid) for file in files for pid in file.read_text(encoding="ascii").split()}
        others = map(state_of, sorted(pids - {state.pid for state in main}))
        return [*main, *(state for state in others if state is not None and state.is_alive)]

    def start(self, command: Sequence[str], directory: Path, output: Path, variables: Mapping[str, str]) -> None:
        """Start the unit, unless it is running. The arguments do not matter: the unit has its own."""
        with suppress(ProcessError):  # of a unit that has never run
            self._systemctl("reset-failed")  # or it would refuse to start often
        # Not until it is ready, which may need the other nodes.
        self._systemctl("start", "--no-block")
        with suppress(ProcessError):
            wait_until("did not start", lambda: self.state() is not None, _START_S)

    def kill(self, deadline_s: float) -> int | None:
        """SIGKILL the unit's processes, and stop it, or systemd might start it again."""
        self._end_ourselves()
        pid = self.signal(signal.SIGKILL)
        self._systemctl("stop")
        left = super().kill(deadline_s)  # a unit may leave processes alone that are not its main one
        return pid or left

    def stop(self, deadline_s: float) -> int | None:
        """Stop the unit, even if it is paused."""
        self._end_ourselves()
        pid = self.signal(signal.SIGCONT)
        self._systemctl("stop")
        return pid

    def _ends(self) -> Iterable[tuple[int, int]]:
        pid, code, status = (int(self._show(f"ExecMain{name}") or 0) for name in ("PID", "Code", "Status"))
        return [(pid, status if code == _EXITED else -status)] if code else []

    def _show(self, name: str) -> str:
        return self._systemctl("show", f"--property={name}", "--value")

    def _systemctl(self, verb: str, *options: str) -> str:
        command = ["systemctl", verb, *options, self._unit]
        try:
            done = subprocess.run(command, capture_output=True, text=True, timeout=_DEADLINE_S, check=False)
        except subprocess.TimeoutExpired as error:
            raise ProcessError(f"{' '.join(command)} did not finish within {_DEADLINE_S:.0f} s") from error
        if done.returncode:
            raise ProcessError(f"{' '.join(command)}: {' '.join(done.stderr.split())}")
        return done.stdout.strip()
