"""Deadlines wait for a slow peer, notice a stuck one, and are bounded."""

from __future__ import annotations

import math
import os
import signal
import socket
import subprocess
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from itertools import count
from unittest.mock import Mock

import pytest

from splitbrain.harness.agent import deadline as deadlines
from splitbrain.harness.agent import heartbeat
from splitbrain.harness.agent.deadline import Deadline, ignore_load, run_patiently, wait_for_data, watch_process
from support.processes.waiting import eventually

SPIN = "while :; do :; done"


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> Mock:
    """A clock that advances by a second whenever a deadline reads it."""
    monotonic = Mock(side_effect=count())
    monkeypatch.setattr(deadlines, "time", Mock(monotonic=monotonic))
    return monotonic


def count_seconds(deadline: Deadline, each_second: Callable[[int], object] = lambda second: None) -> int:
    for second in range(1, 10_000):
        if deadline.has_passed():
            return second
        each_second(second)
    pytest.fail("the deadline never passes")


@contextmanager
def shell(script: str) -> Iterator[int]:
    with subprocess.Popen(["sh", "-c", script], start_new_session=True) as process:
        try:
            yield process.pid
        finally:
            os.killpg(process.pid, signal.SIGKILL)


@pytest.mark.parametrize(("slowdown", "expected_s"), [(1, 10), (4, 40), (1000, 200), (math.inf, 200)])
def test_a_slowdown_stretches_a_deadline_up_to_its_bound(clock, slowdown, expected_s):
    assert count_seconds(Deadline(10, lambda: slowdown)) == expected_s


@pytest.mark.parametrize(("last_sign_s", "expected_s", "missed_s"), [(50, 60, 10), (math.inf, 200, 200)])
def test_signs_of_life_renew_a_deadline_up_to_its_bound(clock, last_sign_s, expected_s, missed_s):
    deadline = Deadline(10, ignore_load)
    assert count_seconds(deadline, lambda second: second <= last_sign_s and deadline.renew()) == expected_s
    assert deadline.missed_s == missed_s


def test_a_waiter_that_was_suspended_does_not_blame_its_peer(clock):
    clock.side_effect = [0, 3600]
    assert not Deadline(10, ignore_load).has_passed()


@pytest.mark.parametrize(
    ("loadavg", "expected_s"),
    [("0.1 0 0 1/99 7", 10), ("20 0 0 1/99 7", 100), ("0.1 0 0 20/99 7", 100), ("900 0 0 1/99 7", 200), (OSError, 10)],
    ids=["idle", "loaded", "a burst", "bounded", "no /proc"],
)
def test_a_timeout_follows_the_load_per_processor(monkeypatch, loadavg, expected_s):
    monkeypatch.setattr(deadlines, "Path", lambda name: Mock(read_text=Mock(side_effect=[loadavg])))
    monkeypatch.setattr(os, "cpu_count", lambda: 2)
    assert deadlines.scale_to_load(10) == expected_s


def test_a_stopped_process_gets_no_more_time(clock):
    with shell(SPIN) as pid:
        os.kill(pid, signal.SIGSTOP)
        os.waitpid(pid, os.WUNTRACED)
        assert count_seconds(Deadline(3, watch_process(pid))) == 3


@pytest.mark.parametrize("script", ["{}", "({}) & wait"], ids=["itself", "its child"])
def test_a_process_that_wants_to_run_gets_time_until_the_bound(clock, tmp_path, script):
    started = tmp_path / "started"
    with shell(script.format(f": >{started}; {SPIN}")) as pid:
        eventually("it spins", started.exists, 60)
        assert count_seconds(Deadline(3, watch_process(pid))) == 60


def test_waiting_for_data_leaves_the_socket_as_it_was():
    ours, theirs = socket.socketpair()
    with ours, theirs:
        with pytest.raises(TimeoutError):
            wait_for_data(ours, Deadline(0.01, ignore_load))
        theirs.sendall(b"reply")
        wait_for_data(ours, Deadline(60))
        assert ours.gettimeout() is None
        assert ours.recv(10) == b"reply"


def test_a_program_reports_its_output_and_status():
    command = ["sh", "-c", "cat; echo out; echo error >&2; exit 3"]
    result = run_patiently(command, 60, text=True)
    assert (result.returncode, result.stdout, result.stderr) == (3, "out\n", "error\n")
    with pytest.raises(subprocess.CalledProcessError):
        run_patiently(command, 60, check=True)


@pytest.mark.parametrize("script", ["kill -STOP $$", SPIN])
def test_a_program_that_never_ends_is_killed(script):
    with pytest.raises(subprocess.TimeoutExpired):
        run_patiently(["sh", "-c", script], 0.004)


def test_an_agent_beats_only_while_a_request_progresses(monkeypatch):
    write = Mock()
    monkeypatch.setattr(heartbeat, "os", Mock(write=write))
    watched = heartbeat.Heartbeat(1)

    def beats() -> bool:
        write.reset_mock()
        watched.beat()
        return write.called

    def beat_until_silent() -> None:
        eventually("the blocked thread gets no beat", lambda: not beats(), 60)

    assert not beats()
    with watched.serving():
        assert beats()
        observer = threading.Thread(target=beat_until_silent)
        observer.start()
        observer.join()
        assert not write.called
        assert beats()
    assert not beats()
