"""Processes that are found through pid files."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from splitbrain.harness.agent.processes.pid_file import Process, ProcessError
from splitbrain.harness.agent.processes.procfs import read_process_state
from support.processes.waiting import eventually

DEADLINE_S = 10.0
SLEEP = ["sleep", "60"]


@pytest.fixture
def started(tmp_path: Path) -> Iterator[Callable[..., Process]]:
    """Return a function that starts a process, which is killed after the test."""
    made: list[Process] = []

    def start(*command: str) -> Process:
        made.append(Process(tmp_path / "it.pid"))
        made[-1].start(command or SLEEP, tmp_path, tmp_path / "it.log", {"GREETING": "hello"})
        return made[-1]

    yield start
    for process in made:
        process.kill(DEADLINE_S)


def test_a_process_runs_until_it_is_killed(started: Callable[..., Process]) -> None:
    process = started()
    seen = process.state()
    assert seen is not None
    assert process.kill(DEADLINE_S) == seen.pid
    assert process.state() is None
    assert process.kill(DEADLINE_S) is None, "there was nobody to kill"


def test_only_a_dead_process_is_started_again(started: Callable[..., Process]) -> None:
    first, again = started().state(), started().state()
    assert first is not None
    assert again is not None
    assert again.pid == first.pid
    started().kill(DEADLINE_S)
    second = started().state()
    assert second is not None
    assert second.pid != first.pid


def test_a_process_is_found_through_its_pid_file(started: Callable[..., Process], tmp_path: Path) -> None:
    seen = started().state()
    successor = Process(tmp_path / "it.pid")
    found = successor.state()
    assert seen is not None
    assert found is not None
    assert (found.pid, found.started) == (seen.pid, seen.started)
    assert successor.kill(DEADLINE_S) == seen.pid


def test_a_reused_pid_is_not_taken_for_the_process(tmp_path: Path) -> None:
    with subprocess.Popen(SLEEP, start_new_session=True) as stranger:
        try:
            (tmp_path / "it.pid").write_text(f"{stranger.pid} 1\n")
            process = Process(tmp_path / "it.pid")
            assert process.state() is None
            for act in (process.kill, process.stop, process.pause, process.resume):
                assert act(DEADLINE_S) is None
            seen = read_process_state(stranger.pid)
            assert seen is not None
            assert seen.code in "SRD"
        finally:
            stranger.kill()


@pytest.mark.parametrize("content", [None, "", "not a number", "1", "1 2 3"])
def test_an_invalid_pid_file_means_no_process(tmp_path: Path, content: str | None) -> None:
    if content is not None:
        (tmp_path / "it.pid").write_text(content)
    assert Process(tmp_path / "it.pid").state() is None


def test_pause_and_resume_take_effect_before_they_return(
    started: Callable[..., Process],
) -> None:
    process = started(sys.executable, "-c", "while True: pass")
    # Not only "R": a resumed process may be waiting for a page of its program.
    for states, act in (("T", process.pause), ("T", process.pause), ("SRD", process.resume), ("SRD", process.resume)):
        pid = act(DEADLINE_S)
        seen = process.state()
        assert seen is not None
        assert seen.pid == pid
        assert seen.code in states


def test_a_paused_process_can_be_stopped(started: Callable[..., Process]) -> None:
    process = started()
    pid = process.pause(DEADLINE_S)
    assert process.stop(DEADLINE_S) == pid
    assert process.state() is None


def test_a_process_that_ignores_sigterm_is_an_error(started: Callable[..., Process], tmp_path: Path) -> None:
    process = started("sh", "-c", "trap '' TERM; echo trapped; while true; do sleep 0.01; done")
    eventually("it says so", lambda: "trapped" in (tmp_path / "it.log").read_text(), DEADLINE_S)
    with pytest.raises(ProcessError, match=r"^it did not exit within 0 s$"):
        process.stop(0.05)
    assert process.state() is not None


def test_children_are_killed_with_the_process(started: Callable[..., Process], tmp_path: Path) -> None:
    process = started("sh", "-c", "sleep 60 & echo $!; wait")
    log = tmp_path / "it.log"
    eventually("it says its number", lambda: log.exists() and log.read_text().endswith("\n"), DEADLINE_S)
    child = int(log.read_text())
    process.kill(DEADLINE_S)
    eventually(
        "the child has ended", lambda: (seen := read_process_state(child)) is None or seen.code in "ZX", DEADLINE_S
    )


def test_an_exited_process_is_not_running(started: Callable[..., Process]) -> None:
    process = started("true")
    eventually("it has ended", lambda: process.state() is None, DEADLINE_S)
    assert process.pause(DEADLINE_S) is None


def test_a_command_name_may_contain_anything(started: Callable[..., Process], tmp_path: Path) -> None:
    program = tmp_path / "a) Z 1 (b"
    shutil.copy(shutil.which("sleep") or "sleep", program)
    process = started(str(program), "60")
    seen = process.state()
    assert seen is not None
    assert seen.code in "SRD"
    os.kill(seen.pid, signal.SIGSTOP)
    eventually("it is stopped", lambda: (now := process.state()) is not None and now.code == "T", DEADLINE_S)


def test_output_is_appended_and_variables_are_passed(started: Callable[..., Process], tmp_path: Path) -> None:
    (tmp_path / "it.log").write_text("before\n")
    started("sh", "-c", "echo $GREETING")
    eventually("it greets", lambda: (tmp_path / "it.log").read_text() == "before\nhello\n", DEADLINE_S)


def test_a_program_that_does_not_exist_is_an_error(started: Callable[..., Process], tmp_path: Path) -> None:
    with pytest.raises(FileNotFoundError):
        started("/no/such/program")
    assert not (tmp_path / "it.pid").exists()


def test_signals_reach_children_with_process_groups_of_their_own(
    started: Callable[..., Process], tmp_path: Path
) -> None:
    process = started("sh", "-c", "setsid sleep 61 & echo $! >child; wait")
    child = int(
        eventually("the child has a group of its own", lambda: child_with_group(tmp_path / "child"), DEADLINE_S)
    )
    process.pause(DEADLINE_S)
    eventually("the child is stopped", lambda: (seen := read_process_state(child)) and seen.code == "T", DEADLINE_S)
    process.resume(DEADLINE_S)
    process.kill(DEADLINE_S)
    eventually(
        "the child has ended", lambda: (seen := read_process_state(child)) is None or seen.code in "ZX", DEADLINE_S
    )


def child_with_group(file: Path) -> int | None:
    """Return the pid in the file once that process leads a group."""
    text = file.read_text() if file.exists() else ""
    seen = read_process_state(int(text)) if text.strip() else None
    return seen.pid if seen and seen.group == seen.pid else None
