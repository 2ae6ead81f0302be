"""Clocks shifted by libfaketime: what is known of a process that cannot be asked for the time."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from splitbrain.harness.agent import libfaketime
from splitbrain.harness.agent.measurements import ClockShift
from splitbrain.harness.agent.processes.pid_file import Process
from support.processes.waiting import eventually

DEADLINE_S = 10.0
HOUR_NS = 3600 * 10**9
_PROGRAM = """
import pathlib, select, time
pathlib.Path("ready").touch()
while True:
    time.CLOCK()
    select.select((), (), (), 0.01)
"""

Start = Callable[[str], None]


@pytest.fixture
def variables(tmp_path: Path) -> dict[str, str]:
    found = libfaketime.environment_variables(tmp_path)
    if found is None:
        pytest.skip("libfaketime is not installed: install the package libfaketime")
    shift(tmp_path, "+0.000")
    return found


@pytest.fixture
def start(tmp_path: Path, variables: dict[str, str]) -> Iterator[Start]:
    """Return a function that starts a process which keeps reading one of Python's clocks."""
    process = Process(tmp_path / "it.pid")

    def start(clock: str) -> None:
        command = [sys.executable, "-c", _PROGRAM.replace("CLOCK", clock)]
        process.start(command, tmp_path, tmp_path / "it.log", variables)
        eventually("it runs", (tmp_path / "ready").exists, DEADLINE_S)
        state = process.state()
        assert state is not None
        assert libfaketime.find_obstacle(state.pid, tmp_path) is None

    yield start
    process.kill(DEADLINE_S)


def shift(directory: Path, text: str) -> None:
    new = directory / "new"
    new.write_text(text, encoding="ascii")
    new.replace(directory / libfaketime.FILE)


def test_a_shift_is_seen_once_the_process_has_read_its_clock(
    tmp_path: Path, variables: dict[str, str], start: Start
) -> None:
    def measured() -> ClockShift | None:
        seen = libfaketime.measure_shift(tmp_path, variables)
        return None if seen.off_ns is None else seen

    start("time")
    for text, hours in (("+7200.000", 2), ("-3600.000", -1), ("+0.000", 0)):
        shift(tmp_path, text)
        seen = eventually(f"its clock is off by {hours} h", measured, DEADLINE_S)
        assert seen is not None
        assert seen.off_ns is not None
        assert abs(seen.off_ns - hours * HOUR_NS) <= seen.error_ns


def test_a_process_that_does_not_read_its_clock_is_no_evidence(
    tmp_path: Path, variables: dict[str, str], start: Start
) -> None:
    start("monotonic")
    shift(tmp_path, "+7200.000")
    assert libfaketime.measure_shift(tmp_path, variables) == ClockShift()


def test_a_process_without_the_library_is_out_of_reach(tmp_path: Path) -> None:
    assert "has not loaded libfaketime" in str(libfaketime.find_obstacle(os.getpid(), tmp_path))


@pytest.mark.parametrize("folder", ["lib/aarch64-linux-gnu", "lib64", "lib", "local/lib"])
def test_the_library_is_found_where_distributions_put_it(tmp_path: Path, folder: str) -> None:
    assert libfaketime.find_library(tmp_path) is None
    library = tmp_path / folder / "faketime" / "libfaketimeMT.so.1"
    library.parent.mkdir(parents=True)
    library.touch()
    assert libfaketime.find_library(tmp_path) == library
