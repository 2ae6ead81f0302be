"""A simulated host: the directory, clock, disk and log that its programs share, and that outlive them."""

from __future__ import annotations

import os
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from random import Random
from typing import Final, NamedTuple

from splitbrain.harness.environments.base import Node
from splitbrain.harness.environments.run_digest import Digest
from splitbrain.harness.environments.sim.loop import Loop
from splitbrain.harness.environments.sim_programs.clock import HostClock
from splitbrain.harness.environments.sim_programs.disk import HostDisk
from splitbrain.harness.environments.sim_programs.disk_mirror import FileId, identify
from splitbrain.harness.environments.sim_programs.file_access_audit import OpenedFiles
from splitbrain.harness.environments.sim_programs.follow_node_log import HostOutput
from splitbrain.harness.environments.sim_programs.launch import Launcher
from splitbrain.harness.environments.sim_programs.recorder import Recorder
from splitbrain.harness.environments.sim_programs.tcp_udp import Transport
from splitbrain.harness.environments.timestamped_output import PrintedLine

_SLOW_PERIOD_NS: Final = 100_000_000
_FIRST_PID: Final = 100


class Simulation(NamedTuple):
    """What all hosts of a run share."""

    seed: int
    loop: Loop
    transport: Transport
    launcher: Launcher
    digest: Digest
    opened_files: OpenedFiles
    recorder: Recorder


class Host:
    """The machine of a node, or that of the clients. `on_line` is called with each line that its programs print."""

    def __init__(
        self, name: Node, directory: Path, simulation: Simulation, on_line: Callable[[Node, PrintedLine], None]
    ) -> None:
        self.name = name
        self.directory = directory
        self.simulation = simulation
        self.real_pids: list[int] = []
        self.stopped_share = 0.0
        """The fraction of every 100 ms in which its programs take no steps."""
        self.clock = HostClock(simulation.loop)
        random = Random(f"{simulation.seed}/disk/{name}")
        self.disk = HostDisk(directory / "data", simulation.loop, random, self._list_open_flags)
        self.output = HostOutput(directory / "node.log", lambda line: on_line(name, line))
        self._start_count = 0
        (directory / "tmp").mkdir()

    def allocate_pid(self) -> int:
        self._start_count += 1
        return _FIRST_PID + self._start_count

    def find_next_turn_ns(self, time_ns: int) -> int:
        """Return the first time from `time_ns` on at which the fault `slow` lets a program run."""
        return max(time_ns, time_ns - time_ns % _SLOW_PERIOD_NS + int(self.stopped_share * _SLOW_PERIOD_NS))

    def _list_open_flags(self, file_id: FileId) -> list[int]:
        """Return the flags of each descriptor that its processes, or their forked children, have for a file."""
        flags: list[int] = []
        pids = list(self.real_pids)
        while pids:
            process = Path(f"/proc/{pids.pop()}")
            with suppress(OSError):
                names = [name for name in os.listdir(process / "fd") if identify(f"{process}/fd/{name}") == file_id]
                texts = [(process / "fdinfo" / name).read_text() for name in names]
                flags += (int(text.partition("flags:")[2].split()[0], 8) for text in texts)
                pids += map(int, (process / "task" / process.name / "children").read_text().split())
        return flags

    def close(self) -> None:
        self.disk.close()
        self.output.close()
