"""The trial mount says what is missing, and leaves nothing behind."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from splitbrain.harness.agent.disk_layer import mount
from support.machines.disk_layer import TIMEOUT_S


def test_a_missing_device_is_named(monkeypatch, tmp_path):
    monkeypatch.setattr(mount, "DEVICE", str(tmp_path / "fuse"))
    assert "modprobe fuse" in mount.find_obstacle()


@pytest.mark.local
def test_the_trial_leaves_nothing_and_notices_a_missing_capability():
    before = Path("/proc/self/mounts").read_text(), os.listdir("/proc/self/fd")
    if (obstacle := mount.find_obstacle()) is not None:
        pytest.skip(obstacle)
    assert (Path("/proc/self/mounts").read_text(), os.listdir("/proc/self/fd")) == before
    program = f"import {mount.__name__} as mount; print(mount.find_obstacle())"
    command = ["setpriv", "--bounding-set=-sys_admin", sys.executable, "-c", program]
    assert "--cap-add SYS_ADMIN" in subprocess.check_output(command, text=True, timeout=TIMEOUT_S)
