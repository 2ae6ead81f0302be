"""The clocks of a simulated host, and the evidence that its programs have read them.

As on Linux, a step moves only the wall clock, and a wrong rate also affects the monotonic clock and all timers.
"""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

from splitbrain.harness.agent.clock_layer.skew_arithmetic import DRIFT_UNIT, Skew
from splitbrain.harness.agent.measurement_types import ClockShift
from splitbrain.harness.environments.fault_settings import ClockSetting
from splitbrain.harness.environments.sim.loop import Loop
from splitbrain.harness.environments.sim_programs.virtual_kernel.protocol import BOOT_NS, EPOCH_NS


class HostClock:
    """The wall clock and the monotonic clock of one host."""

    def __init__(self, loop: Loop) -> None:
        self._loop = loop
        self._wall, self._monotonic = Skew(), Skew()
        self._evidence = ClockShift()

    def set(self, setting: ClockSetting) -> None:
        """Skew the clocks from now on. The monotonic clock continues from where it is."""
        now_ns, drift = self._loop.now_ns, round((setting.rate - 1) * DRIFT_UNIT)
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
        old, now_ns = self._evidence, self._loop.now_ns
        off_ns, time_ns = self._wall.show(now_ns) - now_ns, now_ns
        if self._wall.strobe_ns and not off_ns and old.time_ns is not None:
            off_ns, time_ns = old.off_ns or 0, old.time_ns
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
