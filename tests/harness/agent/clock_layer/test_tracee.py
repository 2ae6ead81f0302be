"""Signals that arrive while the daemon holds a thread have the same effect as at any other time."""

from __future__ import annotations

import os
import random
import select
import signal
import time

import pytest

from splitbrain.harness.agent.processes.procfs import read_process_state
from support.machines.launcher_daemon import TIMEOUT_S
from support.processes.waiting import eventually

HOUR_MS = 3_600_000
ROUNDS = 40
MAX_DELAY_S = 0.004


@pytest.fixture(params=["count-signals", "execute", "execute-in-thread"])
def busy_command(request, wall, clock_user):
    """A program that keeps the daemon busy until its input ends, and fails if a call or its clock is wrong."""
    wall.set_clock(HOUR_MS)
    if request.param == "count-signals":
        return clock_user, "count-signals"
    min_time_s = int(time.time()) + HOUR_MS // 1000
    return clock_user, "execute-repeatedly", str(min_time_s), str(int(request.param == "execute-in-thread"))


def moments(program):
    """Yield at random times while the program runs, so that signals meet it at every stage of a call."""
    delays = random.Random(1)
    with os.fdopen(os.pidfd_open(program.pid)) as exit_event:
        for _ in range(ROUNDS):
            assert not select.select([exit_event], [], [], delays.uniform(0, MAX_DELAY_S))[0], program.wait()
            yield


@pytest.mark.integration
def test_no_signal_is_lost_or_duplicated(wall, clock_user):
    wall.set_clock(HOUR_MS)
    with wall.start(clock_user, "count-signals") as program:
        assert program.stdout.readline() == "ready\n"
        for _ in moments(program):
            program.send_signal(signal.SIGRTMIN)  # these are queued, unlike ordinary signals
        assert program.communicate(timeout=TIMEOUT_S)[0] == f"{ROUNDS}\n"


@pytest.mark.integration
@pytest.mark.parametrize("busy_command", ["count-signals", "execute"], indirect=True)
def test_every_stop_takes_effect_and_is_reported_to_the_parent(wall, busy_command):
    """Without the layer too, Linux may drop a stop that meets an execve in a process with several threads."""
    with wall.start(*busy_command) as program:
        for _ in moments(program):
            program.send_signal(signal.SIGSTOP)
            eventually("it stops", lambda: read_process_state(program.pid).code == "T", TIMEOUT_S, poll_s=0.001)
            assert os.waitid(os.P_PID, program.pid, os.WSTOPPED).si_status == signal.SIGSTOP
            program.send_signal(signal.SIGCONT)
        program.communicate(timeout=TIMEOUT_S)
        assert program.returncode == 0


def test_no_stop_outlasts_the_sigcont_that_follows_it(wall, busy_command):
    with wall.start(*busy_command) as program:
        for index, _ in enumerate(moments(program)):
            program.send_signal(signal.SIGCONT if index % 2 else signal.SIGSTOP)
        program.communicate(timeout=TIMEOUT_S)
        assert program.returncode == 0


@pytest.mark.integration
def test_a_killed_process_is_reaped_by_its_parent_and_is_no_problem(wall, busy_command):
    delays = random.Random(1)
    for _ in range(ROUNDS):
        with wall.start(*busy_command) as program:
            select.select([], [], [], delays.uniform(0, 3 * MAX_DELAY_S))
            program.kill()
            assert program.wait(TIMEOUT_S) == -signal.SIGKILL
