"""Daemons with a clock layer, and programs to run under them."""

from __future__ import annotations

import platform
import shutil
import subprocess
from pathlib import Path

import pytest

from support.machines.launcher_daemon import TIMEOUT_S, launcher_daemon


@pytest.fixture(scope="session")
def compile_program(tmp_path_factory):
    """A function from C source and flags to a static program."""
    if platform.machine() != "x86_64":
        pytest.skip("the clock layer needs x86-64")
    if shutil.which("gcc") is None:
        pytest.skip("no C compiler: install the package gcc")

    def compile_source(source, *flags):
        program = tmp_path_factory.mktemp("program") / "program"
        command = ["gcc", "-static", *flags, "-o", program, "-x", "c", "-"]
        subprocess.run(command, input=source, text=True, check=True, timeout=TIMEOUT_S)
        return program

    return compile_source


@pytest.fixture(scope="session")
def clock_user(compile_program):
    return compile_program(Path(__file__).with_name("clock_user.c").read_text(), "-pthread")


@pytest.fixture(scope="module")
def monotonic_daemon(tmp_path_factory):
    with launcher_daemon(tmp_path_factory.mktemp("monotonic"), "--clock", "monotonic") as daemon:
        yield daemon


@pytest.fixture(scope="module")
def wall_daemon(tmp_path_factory):
    with launcher_daemon(tmp_path_factory.mktemp("wall"), "--clock", "wall") as daemon:
        yield daemon


@pytest.fixture
def wall(wall_daemon):
    """A daemon that skews the wall clocks, and must report no problem."""
    wall_daemon.set_clock()
    yield wall_daemon
    assert wall_daemon.call("problems") == []


@pytest.fixture
def monotonic(monotonic_daemon):
    """A daemon that also skews the monotonic clocks, and must report no problem."""
    monotonic_daemon.set_clock()
    yield monotonic_daemon
    assert monotonic_daemon.call("problems") == []
