"""The probe finds out why the launcher cannot work."""

from __future__ import annotations

import platform
import subprocess
import sys

import pytest

from splitbrain.harness.agent import mounts
from splitbrain.harness.agent.launcher.probe import find_obstacle
from support.machines.launcher_daemon import TIMEOUT_S, launcher_daemon

PRINT_OBSTACLE = "from splitbrain.harness.agent.launcher.probe import find_obstacle; print(find_obstacle(False))"


@pytest.mark.integration
def test_a_machine_that_works_has_no_obstacle_and_keeps_no_file(tmp_path, tmp_path_factory):
    with launcher_daemon(tmp_path_factory.mktemp("daemon"), "--clock", "wall"):
        assert find_obstacle(True, tmp_path) is None
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize(
    ("with_clock", "machine", "release", "obstacle"),
    [
        (True, "aarch64", "6.1.0", "clock faults need x86-64, and this machine is aarch64"),
        (False, "riscv64", "6.1.0", "disk faults need x86-64 or arm64, and this machine is riscv64"),
        (True, "x86_64", "5.10.0-3", "clock faults need Linux 5.14 or later, and this machine runs 5.10.0-3"),
        (False, "aarch64", "5.8.18", "disk faults need Linux 5.9 or later, and this machine runs 5.8.18"),
    ],
)
def test_an_unsupported_machine_is_named(monkeypatch, with_clock, machine, release, obstacle):
    monkeypatch.setattr(platform, "machine", lambda: machine)
    monkeypatch.setattr(platform, "release", lambda: release)
    assert find_obstacle(with_clock) == obstacle


@pytest.mark.slow
def test_a_filter_that_cannot_be_installed_is_an_obstacle(tmp_path):
    with launcher_daemon(tmp_path) as daemon:  # a process tree can have only one listener
        obstacle = daemon.output(sys.executable, "-c", PRINT_OBSTACLE)
    assert obstacle.startswith("disk faults do not work here: cannot install a seccomp filter: Device or resource busy")


@pytest.mark.local
def test_a_directory_from_which_nothing_may_run_is_an_obstacle(tmp_path):
    subprocess.run(["mount", "-t", "tmpfs", "-o", "noexec", "none", tmp_path], check=True, timeout=TIMEOUT_S)
    try:
        assert f"{tmp_path} is mounted with noexec" in find_obstacle(False, tmp_path)
    finally:
        mounts.unmount(tmp_path)
