"""Waits until an absolute deadline end when the node's own clock shows it."""

from __future__ import annotations

import errno
import time
from pathlib import Path

import pytest

from splitbrain.harness.agent.clock_layer.installer import STUB_ADDRESS
from support.machines.launcher_daemon import TIMEOUT_S
from support.processes.waiting import eventually

pytestmark = pytest.mark.integration

HOUR_MS = 3_600_000
NEWER_WAYS = {"futex_vector", "futex", "message", "inheriting_mutex"}
"""The kernel or the C library may lack these, or lack them for the monotonic clock."""


def assert_timely(output):
    """Each wait has timed out, and not early. One that is very late fails the test by its timeout."""
    ends = {way: (int(error), int(late_ns) >= 0) for way, error, late_ns in map(str.split, output.splitlines())}
    supported = {way: end for way, end in ends.items() if way not in NEWER_WAYS or end[0] != errno.ENOSYS}
    assert supported
    assert supported == dict.fromkeys(supported, (errno.ETIMEDOUT, True))


def is_waiting_in_stub(pid):
    """The last field of /proc/PID/syscall is the instruction pointer."""
    calls = [path.read_text().split() for path in Path(f"/proc/{pid}/task").glob("*/syscall")]
    return any(call != ["running"] and 0 <= int(call[-1], 16) - STUB_ADDRESS < 4096 for call in calls)


@pytest.mark.parametrize(("offset_ms", "rate"), [(0, 1), (HOUR_MS, 1), (-HOUR_MS, 1), (0, 0.5)])
def test_waits_on_the_wall_clock(wall, clock_user, offset_ms, rate):
    wall.set_clock(offset_ms, rate)
    assert_timely(wall.output(clock_user, "wait", str(time.CLOCK_REALTIME), "100"))


def test_waits_on_a_monotonic_clock_that_is_not_skewed(wall, clock_user):
    wall.set_clock(HOUR_MS, rate=0.01)
    assert_timely(wall.output(clock_user, "wait", str(time.CLOCK_MONOTONIC), "100"))


@pytest.mark.parametrize(("rate", "duration_ms"), [(0.5, 100), (1000, 100_000)])
def test_waits_on_a_skewed_monotonic_clock(monotonic, clock_user, rate, duration_ms):
    monotonic.set_clock(rate=rate)
    assert_timely(monotonic.output(clock_user, "wait", str(time.CLOCK_MONOTONIC), str(duration_ms)))


@pytest.mark.slow
def test_waits_that_are_made_in_several_parts(wall, clock_user):
    wall.set_clock(HOUR_MS)
    assert_timely(wall.output(clock_user, "wait", str(time.CLOCK_REALTIME), "1200"))


@pytest.mark.parametrize("way", ["condition", "registers"])
def test_a_wait_does_not_outlast_the_fault(wall, clock_user, way):
    wall.set_clock(-HOUR_MS)
    with wall.start(clock_user, "wait", str(time.CLOCK_REALTIME), str(HOUR_MS // 2 + 300), way) as program:
        eventually("it waits", lambda: is_waiting_in_stub(program.pid), TIMEOUT_S, program)
        wall.set_clock()
        assert_timely(program.communicate(timeout=TIMEOUT_S)[0])
