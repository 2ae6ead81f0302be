"""What programs read under the clock layer, and the evidence of it."""

from __future__ import annotations

import errno
import os
import sys
import time

import pytest

from support.machines.launcher_daemon import TIMEOUT_S, launcher_daemon
from support.processes.waiting import eventually

HOUR_MS, NS_PER_MS, NS_PER_S = 3_600_000, 10**6, 10**9
PRINT_TIME = ("date", "+%s%N")
CLOCK_MONOTONIC_COARSE = 6


def ask(program, clock):
    """Return the true time before a read, what the program has read, and the true time after it."""
    before_ns = time.clock_gettime_ns(clock)
    print(clock, file=program.stdin, flush=True)
    return before_ns, int(program.stdout.readline()), time.clock_gettime_ns(clock)


def assert_offset(daemon, offset_ms, *command, **options):
    before_ns = time.time_ns()
    shown_ns = int(daemon.output(*command, **options))
    assert before_ns <= shown_ns - offset_ms * NS_PER_MS <= time.time_ns()


@pytest.mark.parametrize("offset_ms", [0, HOUR_MS, -HOUR_MS])
def test_every_way_to_read_the_wall_clock_is_skewed_once(wall, clock_user, offset_ms):
    wall.set_clock(offset_ms)
    earliest_ns = time.time_ns() - 2 * NS_PER_S  # some ways round down
    times = dict(line.split() for line in wall.output(clock_user, "wall-clocks").splitlines())
    is_right = {way: earliest_ns <= int(ns) - offset_ms * NS_PER_MS <= time.time_ns() for way, ns in times.items()}
    assert is_right == dict.fromkeys(times, True)
    assert wall.call("read_clock")["wall_reads"] == len(times) == 7


@pytest.mark.parametrize(
    "command",
    [
        PRINT_TIME,
        ("sh", "-c", "(env date +%s%N | cat)"),
        (sys.executable, "-I", "-S", "-c", "import os, time; os.wait() if os.fork() else print(time.time_ns())"),
        (sys.executable, "-I", "-S", "-c", "import os; os.execve(os.open('/bin/date', 0), ['date', '+%s%N'], {})"),
    ],
    ids=["program", "descendant", "fork", "execveat"],
)
def test_the_skew_reaches_the_whole_process_tree(wall, command):
    wall.set_clock(HOUR_MS)
    assert_offset(wall, HOUR_MS, *command)


def test_the_skew_survives_an_execve_by_another_thread(wall, clock_user):
    wall.set_clock(-HOUR_MS)
    assert_offset(wall, -HOUR_MS, clock_user, "execute-in-thread", *PRINT_TIME)


def test_the_skew_survives_a_large_environment(wall):
    wall.set_clock(HOUR_MS)
    assert_offset(wall, HOUR_MS, *PRINT_TIME, env={f"VARIABLE_{number}": "" for number in range(2000)})


@pytest.mark.integration
@pytest.mark.skipif(os.getuid() != 0, reason="only root can switch users")
def test_another_user_is_skewed_by_a_daemon_that_may_only_trace(tmp_path):
    only_ptrace = ("setpriv", "--bounding-set=-all,+sys_ptrace")
    with launcher_daemon(tmp_path, "--clock", "wall", prefix=only_ptrace) as daemon:
        daemon.set_clock(HOUR_MS)
        assert_offset(daemon, HOUR_MS, "setpriv", "--reuid=65534", *PRINT_TIME)
        assert daemon.call("problems") == []


def test_a_running_program_follows_each_step_at_once(wall, clock_user):
    with wall.start(clock_user, "answer") as program:
        for offset_ms in range(-10 * HOUR_MS, 10 * HOUR_MS, HOUR_MS):
            wall.set_clock(offset_ms)
            before_ns, shown_ns, after_ns = ask(program, time.CLOCK_REALTIME)
            assert before_ns <= shown_ns - offset_ms * NS_PER_MS <= after_ns


def test_a_time_before_the_epoch_becomes_its_second_day(wall):
    wall.set_clock(-1e15)
    assert wall.output("date", "-u", "+%F") == "1970-01-02\n"


@pytest.mark.parametrize(
    ("daemon", "clock", "rate"),
    [
        ("wall", time.CLOCK_REALTIME, 100),
        ("wall", time.CLOCK_MONOTONIC, 1),
        ("monotonic", time.CLOCK_MONOTONIC, 100),
        ("monotonic", time.CLOCK_BOOTTIME, 100),
    ],
)
def test_which_clocks_follow_the_rate(request, clock_user, daemon, clock, rate):
    daemon = request.getfixturevalue(daemon)
    daemon.set_clock(rate=100)
    with daemon.start(clock_user, "answer") as program:
        first = ask(program, clock)
        eventually("time passes", lambda: time.clock_gettime_ns(clock) > first[2] + 20 * NS_PER_MS, TIMEOUT_S)
        second = ask(program, clock)
    assert rate * (second[0] - first[2]) <= second[1] - first[1] <= rate * (second[2] - first[0])


def test_the_monotonic_clock_does_not_step(monotonic, clock_user):
    with monotonic.start(clock_user, "answer") as program:
        first = ask(program, time.CLOCK_MONOTONIC)
        monotonic.set_clock(HOUR_MS, strobe_ms=1)
        second = ask(program, time.CLOCK_MONOTONIC)
    assert second[0] - first[2] <= second[1] - first[1] <= second[2] - first[0]


@pytest.mark.integration
@pytest.mark.parametrize("clock", [time.CLOCK_MONOTONIC, CLOCK_MONOTONIC_COARSE])
def test_the_monotonic_clock_never_goes_back(monotonic, clock_user, clock):
    with monotonic.start(clock_user, "steps-back", str(clock)) as program:
        assert program.stdout.readline() == "ready\n"
        for rate in (100, 0.01) * 50:
            monotonic.set_clock(rate=rate)
        assert program.communicate(timeout=TIMEOUT_S)[0].split() == ["0", "0"]


def test_a_strobe_alternates_between_the_wrong_and_the_true_time(wall, clock_user):
    wall.set_clock(HOUR_MS, strobe_ms=3)
    with wall.start(clock_user, "answer") as program:

        def hours_off():
            before_ns, shown_ns, _ = ask(program, time.CLOCK_REALTIME)
            return round((shown_ns - before_ns) / NS_PER_MS / HOUR_MS)

        for hours in (1, 0, 1, 0):
            eventually(f"it is off by {hours} h", lambda hours=hours: hours_off() == hours, TIMEOUT_S, poll_s=0.001)
    assert wall.call("read_clock")["off_ns"] == HOUR_MS * NS_PER_MS


def test_the_evidence_is_what_the_program_has_read(wall, clock_user):
    nothing = {"wall_reads": 0, "monotonic_reads": 0, "off_ns": None, "shown_ns": None, "time_ns": None}
    with wall.start(clock_user, "answer") as program:
        ask(program, time.CLOCK_REALTIME)
        wall.set_clock(HOUR_MS)
        assert wall.call("read_clock") == nothing

        ask(program, time.CLOCK_MONOTONIC)
        expected = {**nothing, "monotonic_reads": 1, "off_ns": HOUR_MS * NS_PER_MS}
        assert {**wall.call("read_clock"), "time_ns": None} == expected

        before_ns = time.monotonic_ns()
        _, shown_ns, _ = ask(program, time.CLOCK_REALTIME)
        after_ns = time.monotonic_ns()
        evidence = wall.call("read_clock")
    assert {**evidence, "time_ns": None} == {**expected, "wall_reads": 1, "shown_ns": shown_ns}
    assert before_ns - NS_PER_MS <= evidence["time_ns"] <= after_ns + NS_PER_MS


def test_wrong_arguments_fail_as_without_the_layer(wall, clock_user):
    wall.set_clock(HOUR_MS)
    errors = list(map(int, wall.output(clock_user, "bad-pointers").split()))
    assert errors == [errno.EFAULT, errno.EFAULT, errno.EINVAL, errno.EBADF]
