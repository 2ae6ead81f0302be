"""A simulated host: the directory, clock, disk and log that its programs share, and that outlive them.

As on Linux, a step of the clock moves only the wall clock, and a wrong rate also affects the monotonic clock and all
timers.
"""

from __future__ import annotations

import os
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path
from random import Random
from typing import Final, NamedTuple

from splitbrain.harness.agent.clock_layer.skew import DRIFT_UNIT, STARTUP_S, Skew
from splitbrain.harness.agent.log_search.files import NodeLogs
from splitbrain.harness.agent.measurements import MAX_LAST_LINES, ClockShift
from splitbrain.harness.environments.base import Node
from splitbrain.harness.environments.digest import Digest
from splitbrain.harness.environments.settings import ClockSetting
from splitbrain.harness.environments.sim.loop import Loop
from splitbrain.harness.environments.sim.programs.disk import FileId, HostDisk, identify
from splitbrain.harness.environments.sim.programs.escapes import OpenedFiles
from splitbrain.harness.environments.sim.programs.launch import Launcher
from splitbrain.harness.environments.sim.programs.output import MAX_LINE_LENGTH, PrintedLine, decode_line
from splitbrain.harness.environments.sim.programs.recorder import Recorder
from splitbrain.harness.environments.sim.programs.transport import Transport
from splitbrain.harness.environments.sim.programs.virtual_kernel.protocol import BOOT_NS, EPOCH_NS

_SLOW_PERIOD_NS: Final = 100_000_000
_FIRST_PID: Final = 100

_MAX_STEP_BYTES: Final = 1 << 20
_MAX_LINES: Final = 100_000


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
    """The machine of a node, or the machine of the clients.

    `on_line` is called with each line that its programs print.
    """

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
        self.log_search = NodeLogs(directory, (), ())
        """The search for panics and fatal lines. It has no logs unless the host is a node."""
        self._start_count = 0
        (directory / "tmp").mkdir()

    def allocate_pid(self) -> int:
        self._start_count += 1
        return _FIRST_PID + self._start_count

    def collect_output(self, is_final: bool = False) -> None:
        """Read what a program has printed and logged in its last step. `is_final` says that the program has ended."""
        self.output.collect(self.simulation.loop.now_ns, is_final)
        if self.log_search.logs.keys() - {"node.log"}:  # the next step may empty or delete such a log
            self.log_search.catch_up()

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
        self.log_search.close()
        self.disk.close()
        self.output.close()


class HostClock:
    """The wall clock and the monotonic clock of one host."""

    def __init__(self, loop: Loop) -> None:
        self._loop = loop
        self._wall = Skew()
        self._monotonic = Skew()
        self.started_ns = 0
        self.was_read = False
        """When a program was last started, and whether any has read a clock after its start-up."""
        self._evidence = ClockShift()

    def set(self, setting: ClockSetting) -> None:
        """Skew the clocks from now on. The monotonic clock continues from where it is."""
        now_ns = self._loop.now_ns
        drift = round((setting.rate - 1) * DRIFT_UNIT)
        self._wall = Skew(now_ns, round(setting.offset_ms * 1e6), drift, round(setting.strobe_ms * 1e6))
        self._monotonic = Skew(now_ns, self._monotonic.show(now_ns) - now_ns, drift)
        self._evidence = ClockShift()

    @property
    def has_drifted(self) -> bool:
        """Whether the monotonic clock is off, as it remains once it has run at a wrong rate."""
        return self._monotonic.show(self._loop.now_ns) != self._loop.now_ns

    def read_ns(self) -> tuple[int, int]:
        """Return the monotonic time, and what to add to it for the wall time."""
        if self._wall.is_zero and self._monotonic.is_zero:
            return BOOT_NS + self._loop.now_ns, EPOCH_NS - BOOT_NS
        monotonic_ns = BOOT_NS + self._monotonic.show(self._loop.now_ns)
        return monotonic_ns, EPOCH_NS + self._wall.show(self._loop.now_ns) - monotonic_ns

    def find_true_time_ns(self, monotonic_ns: int) -> int:
        """Return the time of the run at which the monotonic clock shows this time."""
        return self._monotonic.translate_deadline(monotonic_ns - BOOT_NS, self._loop.now_ns)

    def count_reads(self, wall_reads: int, monotonic_reads: int) -> None:
        """Note that a program has just read the clocks. Under a strobe, a wrong reading is kept as evidence."""
        old = self._evidence
        now_ns = self._loop.now_ns
        self.was_read |= now_ns > self.started_ns + STARTUP_S * 1e9
        off_ns = self._wall.show(now_ns) - now_ns
        time_ns = now_ns
        if self._wall.strobe_ns and not off_ns and old.time_ns is not None:
            off_ns = old.off_ns or 0
            time_ns = old.time_ns
        self._evidence = ClockShift(
            off_ns, 0, None, time_ns, old.wall_reads + wall_reads, old.monotonic_reads + monotonic_reads
        )

    def measure(self) -> ClockShift:
        """Return what the programs have read since the clock was set."""
        shift = self._evidence
        if not shift.wall_reads or shift.time_ns is None or shift.off_ns is None:
            return shift
        shown = datetime.fromtimestamp(0, UTC) + timedelta(
            microseconds=(EPOCH_NS + shift.time_ns + shift.off_ns) // 1000
        )
        return shift._replace(shown=shown.isoformat(timespec="milliseconds"))


class HostOutput:
    """The file `node.log` of a host. `lines` has the latest lines, and `on_line` is called with each."""

    def __init__(self, path: Path, on_line: Callable[[PrintedLine], None]) -> None:
        self.descriptor = os.open(path, os.O_RDWR | os.O_APPEND | os.O_CREAT, 0o644)
        self.size = 0
        self.lines: deque[PrintedLine] = deque(maxlen=_MAX_LINES)
        self.marks: deque[tuple[int, int]] = deque(maxlen=_MAX_LINES)
        """The latest times at which the file grew, each with its new size."""
        self._on_line = on_line
        self._unfinished = b""

    def collect(self, time_ns: int, is_final: bool = False) -> None:
        """Read what was printed since the last call. An unfinished line waits for its end, or for the final call."""
        size = os.fstat(self.descriptor).st_size
        if size == self.size and not (is_final and self._unfinished):
            return
        start = max(self.size if size >= self.size else 0, size - _MAX_STEP_BYTES)
        data = self._unfinished + os.pread(self.descriptor, size - start, start)
        if is_final:
            data += b"\n"
        *complete, unfinished = data.split(b"\n")
        self.size = size
        self.marks.append((time_ns, size))
        self._unfinished = unfinished[:MAX_LINE_LENGTH]
        for text in map(decode_line, complete):
            if text:
                line = PrintedLine(time_ns, text)
                self.lines.append(line)
                self._on_line(line)

    def list_last_lines(self) -> tuple[str, ...]:
        return tuple(self.lines[index].text.strip() for index in range(-min(len(self.lines), MAX_LAST_LINES), 0))

    def close(self) -> None:
        os.close(self.descriptor)
