"""A wheel has the compiled kernels if there is a C compiler, and is plain Python if there is none."""

import os
import re
import subprocess
import sys
import zipfile

import pytest

from splitbrain.checkers.kernels.loader import SOURCES, find_uncompiled
from support import ROOT

pytest.importorskip("hatchling", reason="builds the wheel")
pytestmark = pytest.mark.slow

REPORT = "from splitbrain.checkers.kernels import loader as s; print(s.__file__, *s.find_uncompiled())"


def build(directory, **variables):
    command = [sys.executable, "-m", "hatchling", "build", "--target", "wheel", "--directory", directory]
    return subprocess.run(
        command, cwd=ROOT, env={**os.environ, **variables}, capture_output=True, text=True, timeout=600
    )


def find_uncompiled_in(wheel):
    zipfile.ZipFile(wheel).extractall(wheel.parent)
    printed = subprocess.check_output([sys.executable, "-c", REPORT], cwd=wheel.parent, text=True, timeout=60)
    file, *algorithms = printed.split()
    assert file.startswith(str(wheel.parent))
    return algorithms


@pytest.mark.skipif(find_uncompiled() and not os.environ.get("CI"), reason="the kernels do not compile here")
def test_a_compiled_wheel_suits_every_supported_python(tmp_path):
    assert build(tmp_path, SPLITBRAIN_COMPILE="require").returncode == 0
    (wheel,) = tmp_path.glob("*-cp311-abi3-linux_*.whl")
    assert find_uncompiled_in(wheel) == []


@pytest.mark.parametrize(
    "variables",
    [{"CC": "no-such-compiler"}, {"CFLAGS": "-nostdinc"}, {"SPLITBRAIN_COMPILE": "never"}],
    ids=["no compiler", "no headers", "on request"],
)
def test_without_a_compiler_the_wheel_is_plain_python(variables, tmp_path):
    assert build(tmp_path, **{"SPLITBRAIN_COMPILE": "", **variables}).returncode == 0
    (wheel,) = tmp_path.glob("*-py3-none-any.whl")
    assert find_uncompiled_in(wheel) == [*SOURCES]


@pytest.mark.parametrize(("mode", "message"), [("require", "takes a C compiler"), ("yes", "expected require or never")])
def test_the_build_fails_if_it_cannot_do_what_was_asked(mode, message, tmp_path):
    done = build(tmp_path, SPLITBRAIN_COMPILE=mode, CC="no-such-compiler")
    assert done.returncode != 0
    assert message in done.stderr
    assert not list(tmp_path.glob("*.whl"))


def test_make_builds_a_wheel_without_the_environment_of_contributors(tmp_path):
    steps = subprocess.check_output(["make", "--dry-run", "--always-make", "wheel"], cwd=ROOT, text=True, timeout=30)
    assert re.findall(r"scripts/\S+", steps) == ["scripts/wheel"]

    variables = {**os.environ, "SPLITBRAIN_COMPILE": "never"}
    subprocess.run(["scripts/wheel", sys.executable, tmp_path], cwd=ROOT, env=variables, timeout=300, check=True)
    assert [path.name.partition("-")[0] for path in tmp_path.glob("*.whl")] == ["splitbrain"]
