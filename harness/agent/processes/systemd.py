"""A node that runs as a systemd unit. Systemd starts and stops the unit, but signals go directly to its processes."""

from __future__ import annotations

import json
import signal
import subprocess
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from ..deadline import run_patiently, scale_to_load
from ..measurements import ProcessExit
from ..panics import add_output
from .pid_file import ProcessError, wait_until
from .procfs import ProcessState, read_process_state
from .tree import ROLES_DIRECTORY, NodeProcess, NodeTree, RoleTrees

_DEADLINE_S = 30.0
_CGROUPS = (Path("/sys/fs/cgroup"), Path("/sys/fs/cgroup/systemd"), Path("/sys/fs/cgroup/unified"))
"""Where systemd's control groups may be mounted: in version 2, in version 1, in both."""
_START_TIMEOUT_S = 5.0
_JOURNAL_TIMEOUT_S = 5.0
_MAX_JOURNAL_ENTRIES = 50_000
_CLD_EXITED = 1
"""The ExecMainCode of a normal exit (see waitid(2)). It is 0 while the process runs; other values mean a signal."""


def open_node_process(directory: Path, unit: str) -> NodeProcess:
    """Return the node whose files are in `directory`: a systemd unit if `unit` is set, else supervised trees."""
    if unit:
        return SystemdService(unit, directory)
    return RoleTrees(directory) if (directory / ROLES_DIRECTORY).exists() else NodeTree(directory)


class SystemdService(NodeProcess):
    """The processes of a unit; `state` is the state of the main process.

    A file in `directory` tells cleanup how to restore the unit's initial state: `start UNIT` or `stop UNIT`.
    """

    def __init__(self, unit: str, directory: Path) -> None:
        super().__init__(directory / "node.service")  # not *.pid, or clean.sh would kill the process
        self._unit = unit
        self._cgroup = ""
        initial_state_file = directory / "found.service"
        if not initial_state_file.exists():
            initial_state_file.write_text(f"{'start' if self.state() else 'stop'} {unit}\n", encoding="ascii")
        self.began_s = initial_state_file.stat().st_mtime
        """The Unix time at which the run first looked at the unit."""
        self._last_seen: object = None
        self._logged_exits: dict[str, ProcessExit] = {}

    def state(self) -> ProcessState | None:
        """Return the state of the main process. If the known one is gone, ask systemd and update the pid file."""
        if (state := super().state()) is not None:
            return state
        pid = int(self._read_property("MainPID") or 0)
        if not pid or (state := read_process_state(pid)) is None or not state.is_alive:
            return None
        self._write_pid_file(pid)
        return state

    def tree(self) -> list[ProcessState]:
        """Return the processes in the unit's control group, which they cannot leave, starting with the main process."""
        main = super().tree()
        self._cgroup = self._cgroup or self._read_property("ControlGroup").strip("/")
        files = [file for root in _CGROUPS if self._cgroup for file in (root / self._cgroup).rglob("cgroup.procs")]
        pids = {int(pid) for file in files for pid in file.read_text(encoding="ascii").split()}
        others = map(read_process_state, sorted(pids - {state.pid for state in main}))
        return [*main, *(state for state in others if state is not None and state.is_alive)]

    def start(self, command: Sequence[str], directory: Path, output: Path, variables: Mapping[str, str]) -> None:
        """Start the unit, unless it is running. The arguments do not matter: the unit has its own.

        Waits a few seconds for the main process, and returns without an error if none appears.
        """
        if self.state() is None:
            self.record_start()
        with suppress(ProcessError):  # fails for a unit that has never run
            self._run_systemctl("reset-failed")  # or systemd would refuse frequent restarts
        # Do not wait until the unit is ready, because that may need the other nodes.
        self._run_systemctl("start", "--no-block")
        with suppress(ProcessError):
            wait_until("did not start", lambda: self.state() is not None, _START_TIMEOUT_S)

    def kill(self, deadline_s: float) -> int | None:
        """SIGKILL the unit's processes, and stop it, or systemd might start it again."""
        self.record_intended_exit()
        pid = self.signal(signal.SIGKILL)
        self._run_systemctl("stop")
        remaining_pid = super().kill(deadline_s)  # stopping a unit may kill only its main process
        return pid or remaining_pid

    def terminate(self) -> None:
        """Have systemd stop the unit in its own way, even if it is paused. A mere signal might cause a restart."""
        self.record_termination()
        self.signal(signal.SIGCONT)
        self._run_systemctl("stop", "--no-block")

    def _list_exits(self) -> list[ProcessExit]:
        """Add the panics that the journal has, because systemd forgets an exit when it restarts the unit."""
        exits = super()._list_exits()
        if (seen := (self._read_property("ExecMainPID"), exits)) != self._last_seen:
            self._last_seen = seen
            self._logged_exits |= _find_logged_exits(_read_journal(self._unit, self.began_s))
        panics = self._logged_exits.values()
        return [*panics, *(ending for ending in exits if all(ending.pid != panic.pid for panic in panics))]

    def _exit_statuses(self) -> Iterable[tuple[int, int]]:
        """Return at most one exit: systemd remembers only that of the latest main process."""
        pid, code, status = (int(self._read_property(f"ExecMain{name}") or 0) for name in ("PID", "Code", "Status"))
        if not code:
            return []
        return [(pid, status if code == _CLD_EXITED else -status)]

    def _read_property(self, name: str) -> str:
        """Return a property of the unit, as printed by `systemctl show`."""
        return self._run_systemctl("show", f"--property={name}", "--value")

    def _run_systemctl(self, verb: str, *options: str) -> str:
        """Run `systemctl <verb>` on the unit and return its output. Raises `ProcessError` on failure or timeout."""
        command = ["systemctl", verb, *options, self._unit]
        try:
            result = run_patiently(command, scale_to_load(_DEADLINE_S), text=True)  # systemd does the work
        except subprocess.TimeoutExpired as error:
            raise ProcessError(f"{' '.join(command)} did not finish within {error.timeout:.0f} s") from error
        if result.returncode:
            raise ProcessError(f"{' '.join(command)}: {' '.join(result.stderr.split())}")
        return str(result.stdout).strip()


def _read_journal(unit: str, since_s: float) -> list[dict[str, Any]]:
    """Return the unit's entries since a Unix time, oldest first; none if the journal cannot be read."""
    options = [f"--unit={unit}", f"--since=@{since_s:.6f}", f"--lines={_MAX_JOURNAL_ENTRIES}", "--output=json", "--all"]
    try:
        for arguments in (["--sync"], options):  # the first waits until the journal has the last lines
            result = run_patiently(["journalctl", *arguments], _JOURNAL_TIMEOUT_S)
        return [json.loads(line) for line in result.stdout.splitlines()]
    except (OSError, subprocess.TimeoutExpired, ValueError):
        return []


def _find_logged_exits(entries: Sequence[Mapping[str, Any]]) -> dict[str, ProcessExit]:
    """Return the exits of the main process after a panic, by the id that systemd gives each start of a unit."""
    printed: dict[object, list[Mapping[str, Any]]] = {}
    for entry in entries:
        if isinstance(entry.get("MESSAGE"), str):  # else it is binary
            printed.setdefault(entry.get("_SYSTEMD_INVOCATION_ID"), []).append(entry)
    exits = {}
    for entry in entries:
        is_exit = entry.get("EXIT_CODE") == "exited" and entry.get("COMMAND", "ExecStart") == "ExecStart"
        invocation = entry.get("INVOCATION_ID", "")
        if is_exit and (own := printed.get(invocation)):
            silent_s = (int(entry["__REALTIME_TIMESTAMP"]) - int(own[-1]["__REALTIME_TIMESTAMP"])) / 1e6
            ending = ProcessExit(int(own[-1].get("_PID", 0)), int(entry["EXIT_STATUS"]))
            exits[invocation] = add_output(ending, "\n".join(line["MESSAGE"] for line in own), silent_s)
    return {invocation: ending for invocation, ending in exits.items() if ending.panic}
