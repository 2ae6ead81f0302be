"""What a shrink that was killed leaves behind."""

from __future__ import annotations

import subprocess
import sys

import pytest

from support.processes.local_commands import run_command
from support.processes.waiting import eventually

BUG = "--env sim --nodes 3 --mutant Q1 --nemesis partition:leader-in-minority --interval 2 --concurrency 4n --seed 7"


@pytest.mark.slow
def test_heal_removes_its_temporary_directories(tmp_path, monkeypatch):
    assert run_command(tmp_path, "run", *BUG.split(), "--time-limit", 8).returncode == 1
    (scratch := tmp_path / "tmp").mkdir()
    monkeypatch.setenv("TMPDIR", str(scratch))
    with subprocess.Popen([sys.executable, "-m", "splitbrain", "shrink", "store/latest"], cwd=tmp_path) as shrink:
        try:
            eventually("a candidate runs", lambda: any(scratch.glob("*/files/*")), 60, shrink)
        finally:
            shrink.kill()

    def is_healed():
        run_command(tmp_path, "heal")  # a worker finishes its candidate before it exits
        return not any(scratch.iterdir())

    eventually("nothing is left", is_healed, 60)
