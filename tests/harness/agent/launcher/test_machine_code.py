"""The machine code in the repository is what its sources compile to."""

from __future__ import annotations

import runpy
import shutil

import pytest

from support import ROOT

BUILD = runpy.run_path(str(ROOT / "scripts" / "build_machine_code.py"))


@pytest.mark.integration
@pytest.mark.parametrize("target", BUILD["TARGETS"], ids=lambda target: target.module.stem)
def test_rebuilding_gives_the_same_bytes(target):
    if shutil.which(target.tool("gcc")) is None:
        pytest.skip(f"{target.tool('gcc')} is missing: run scripts/system-packages test")
    recorded, installed = runpy.run_path(str(target.module))["COMPILER"], BUILD["describe_compiler"](target)
    if installed != recorded:
        pytest.skip(f"it was built with {recorded}, and this machine has {installed}")
    assert BUILD["render_module"](target) == target.module.read_text(), "run scripts/build_machine_code.py"
