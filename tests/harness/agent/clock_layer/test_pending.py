"""Waits and timers that are pending when the clock is set follow it, as on Linux."""

from __future__ import annotations

import errno
import signal
import time
from contextlib import contextmanager
from pathlib import Path

import pytest

from support.machines.launcher_daemon import TIMEOUT_S, launcher_daemon
from support.processes.waiting import eventually

HOUR_MS = 3_600_000
REALTIME, MONOTONIC = str(time.CLOCK_REALTIME), str(time.CLOCK_MONOTONIC)
WAYS = ["condition", "semaphore", "sleep", "timerfd", "timer", "inheriting_mutex", "registers"]


def is_asleep(pid):
    """Whether the second thread is in a call, and not merely waiting for the daemon to answer it."""
    places = [path.read_text() for path in Path(f"/proc/{pid}/task").glob("*/wchan")]
    return len(places) == 2 and not any(place == "0" or "seccomp" in place or "ptrace" in place for place in places)


@contextmanager
def waiting(daemon, clock_user, clock, duration_ms, way):
    """Yield a program that waits. Afterwards, its wait must time out, and not early by its own clock."""
    with daemon.start(clock_user, "wait", clock, str(duration_ms), way) as program:
        eventually("it waits", lambda: is_asleep(program.pid), TIMEOUT_S, program)
        yield program
        _, error, late_ns = program.communicate(timeout=TIMEOUT_S)[0].split()
    assert (int(error), int(late_ns) >= 0) == (errno.ETIMEDOUT, True)


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("offsets_ms", [(0, HOUR_MS), (-HOUR_MS, 0), (0, -HOUR_MS, 1000, HOUR_MS)])
def test_a_step_past_the_deadline_ends_the_wait(wall, clock_user, way, offsets_ms):
    wall.set_clock(offsets_ms[0])
    with waiting(wall, clock_user, REALTIME, HOUR_MS // 2, way):
        for offset_ms in offsets_ms[1:]:
            wall.set_clock(offset_ms)


@pytest.mark.slow
@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("offset_ms", [0, HOUR_MS])
def test_a_step_back_prolongs_the_wait(wall, clock_user, way, offset_ms):
    wall.set_clock(offset_ms)
    with waiting(wall, clock_user, REALTIME, 700, way):
        wall.set_clock(offset_ms - 300)


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("clock", [REALTIME, MONOTONIC])
def test_a_wait_follows_the_rate(monotonic, clock_user, clock, way):
    with waiting(monotonic, clock_user, clock, HOUR_MS, way):
        monotonic.set_clock(rate=100_000)


@pytest.mark.parametrize("way", ["condition", "timerfd"])
@pytest.mark.parametrize("is_resumed_first", [False, True])
def test_a_pause_does_not_prevent_the_correction(wall, clock_user, way, is_resumed_first):
    def is_stopped():
        return all(" T " in path.read_text() for path in Path(f"/proc/{program.pid}/task").glob("*/stat"))

    with waiting(wall, clock_user, REALTIME, HOUR_MS // 2, way) as program:
        program.send_signal(signal.SIGSTOP)
        eventually("it stops", is_stopped, TIMEOUT_S, program)
        if is_resumed_first:
            program.send_signal(signal.SIGCONT)
            eventually("it waits again", lambda: not is_stopped() and is_asleep(program.pid), TIMEOUT_S, program)
        wall.set_clock(HOUR_MS)
        program.send_signal(signal.SIGCONT)


def read_tick(program):
    """Return the milliseconds since the start by the node's clock, and the number of expirations."""
    return tuple(map(int, program.stdout.readline().split()))


@pytest.mark.integration
@pytest.mark.parametrize("way", ["timerfd", "timer"])
def test_a_periodic_timer_counts_the_periods_of_the_skewed_clock(wall, clock_user, way):
    with wall.start(clock_user, "tick", REALTIME, str(HOUR_MS), way) as program:
        assert program.stdout.readline() == "ready\n"
        wall.set_clock(3.5 * HOUR_MS)
        assert read_tick(program)[1] == 3
        wall.set_clock(3.5 * HOUR_MS, rate=20_000)
        total = 3
        while total < 6:
            elapsed_ms, count = read_tick(program)
            total += count
            assert total <= elapsed_ms // HOUR_MS


@pytest.mark.integration
def test_a_timer_that_was_given_a_relative_time_since_is_left_alone(wall, clock_user):
    with wall.start(clock_user, "tick", REALTIME, str(HOUR_MS), "replaced") as program:
        assert program.stdout.readline() == "ready\n"
        wall.set_clock(5 * HOUR_MS)
        assert read_tick(program)[1] == 1


@pytest.mark.integration
@pytest.mark.parametrize(("mode", "cause"), [("io-uring", "io_uring"), ("cancel-on-set", "TFD_TIMER_CANCEL_ON_SET")])
@pytest.mark.parametrize("is_skewed_first", [False, True])
def test_a_limitation_needs_both_the_call_and_a_skew(tmp_path, clock_user, mode, cause, is_skewed_first):
    with launcher_daemon(tmp_path, "--clock", "wall") as daemon:
        steps = [lambda: daemon.output(clock_user, mode), lambda: daemon.set_clock(HOUR_MS)]
        for step in reversed(steps) if is_skewed_first else steps:
            daemon.set_clock()
            assert daemon.call("limitations") == []
            step()
        assert [cause in limitation for limitation in daemon.call("limitations")] == [True]
