"""The same socket, selector, thread and file behaviours must give the same results on the real and the virtual kernel.

To test another version of Python, name it in SPLITBRAIN_TEST_PYTHON. It needs greenlet.
"""

import json
import os
import subprocess
import sys

import pytest

from support import ROOT
from support.programs.scripted import Simulated

BEHAVIOURS = ROOT / "tests" / "support" / "machines" / "kernel_behaviours"
PYTHON = os.environ.get("SPLITBRAIN_TEST_PYTHON", sys.executable)
NOT_MODELLED = {"files.sqlite_in_another_thread"}
"""C code sees only one thread, so SQLite's `check_same_thread` never fails."""


@pytest.mark.slow
def test_the_virtual_kernel_behaves_like_the_real_one(tmp_path):
    subprocess.run([PYTHON, "-B", BEHAVIOURS, "out.json"], cwd=tmp_path, timeout=300, check=True)
    real = json.loads((tmp_path / "out.json").read_text())
    files = {path.name: path.read_text() for path in BEHAVIOURS.glob("*.py")}
    assert len(real) > 100
    for seed in (1, 2):
        run = Simulated(tmp_path, files=files, command=[PYTHON, "__main__.py", "out.json"], seed=seed)
        assert [ending.code for ending in run.exits["n1"]] == [0], run.lines()
        virtual = json.loads((tmp_path / "n1" / "out.json").read_text())
        differences = {name: (real[name], virtual[name]) for name in real if real[name] != virtual[name]}
        assert differences.keys() == NOT_MODELLED, differences
