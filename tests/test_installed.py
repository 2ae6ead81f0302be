"""The wheel, installed where a repository has folders called `harness`, `checkers`, `tests` and `docker` of its own."""

from __future__ import annotations

import os
import re
import shlex
import shutil
import subprocess
import sys
import sysconfig
from pathlib import Path

import pytest

from support import ROOT

pytest.importorskip("hatchling", reason="builds the wheel")

USERS_TEST = """
import pytest

import harness
from checkers import rule


def test_their_packages_are_theirs():
    assert harness.OWNER == rule.OWNER == "user"


@pytest.mark.splitbrain(nodes=3, time_limit=1, seeds=[1])
def test_the_plugin_works(splitbrain_run):
    assert splitbrain_run.verdict != "invalid"
"""


def run(*command: object, cwd: Path, **variables: str) -> str:
    done = subprocess.run(
        [str(word) for word in command],
        cwd=cwd,
        env={**os.environ, **variables},
        capture_output=True,
        text=True,
        timeout=300,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.fixture(scope="module")
def site(tmp_path_factory) -> Path:
    """Return a directory in which the wheel is installed, without its dependencies."""
    directory = tmp_path_factory.mktemp("installed")
    run(sys.executable, "-m", "hatchling", "build", "--target", "wheel", "--directory", directory, cwd=ROOT)
    (wheel,) = directory.glob("*.whl")
    install = ("install", "--quiet", "--no-deps", "--no-index", "--target", directory / "site", wheel)
    run(sys.executable, "-m", "pip", *install, cwd=directory)
    return directory / "site"


@pytest.fixture
def repository(tmp_path) -> Path:
    files = {
        "harness/__init__.py": 'OWNER = "user"\n',
        "checkers/__init__.py": "",
        "checkers/rule.py": 'OWNER = "user"\n',
        "docker/Dockerfile": "FROM scratch\n",
        "tests/test_theirs.py": USERS_TEST,
    }
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text)
    return tmp_path


@pytest.mark.integration
def test_the_wheel_installs_one_package(site):
    names = {path.name for path in site.iterdir() if path.name != "bin"}
    assert names == {"splitbrain", "splitbrain.pth", next(name for name in names if name.endswith(".dist-info"))}
    assert (site / "splitbrain.pth").read_text() == "splitbrain/old\n", "a place to look, and no code"


@pytest.mark.slow
def test_pytest_and_the_command_work_beside_packages_of_the_same_names(site, repository):
    path = {"PYTHONPATH": str(site)}
    assert "2 passed" in run(sys.executable, "-m", "pytest", "-p", "no:cacheprovider", cwd=repository, **path)
    for command in ([site / "bin" / "splitbrain"], [sys.executable, "-m", "splitbrain"]):
        assert run(*command, "--version", cwd=repository, **path).startswith("splitbrain ")
    found = run(sys.executable, "-c", "import splitbrain; print(splitbrain.__file__)", cwd=repository, **path)
    assert found.startswith(str(site))


@pytest.mark.slow
def test_the_wheel_has_the_templates_of_init(site, tmp_path):
    run(site / "bin" / "splitbrain", "init", cwd=tmp_path, PYTHONPATH=str(site))
    assert (site / "splitbrain" / "harness" / "commands" / "init_templates").is_dir()
    assert len([path for path in tmp_path.rglob("*") if path.is_file()]) == 4


# -- programs of the first version, whose packages were `checkers`, `harness` and `raft_impl` -------------------------

OLD_PROGRAM = """
import checkers.history
from checkers import Operation, check, models
from checkers.models import Illegal
from harness.testing import FaultWindow, assert_linearizable, simulate
from harness.testing.strategies import schedules
from raft_impl.client import Client
import splitbrain

assert checkers.history.Operation is Operation is splitbrain.Operation
read = Operation(f="read", result=1, call_time=0, return_time=1)
assert check([read], models.register(initial=1)).verdict == "valid"
"""


@pytest.fixture(scope="module")
def python(site, tmp_path_factory) -> Path:
    """Return an interpreter for which the wheel is installed, and everything that it needs."""
    directory = tmp_path_factory.mktemp("venv")
    run(sys.executable, "-m", "venv", "--without-pip", directory, cwd=directory)
    (packages,) = directory.glob("lib/*/site-packages")
    shutil.copytree(site, packages, dirs_exist_ok=True)
    (packages / "others.pth").write_text(sysconfig.get_path("purelib"))
    return directory / "bin" / "python"


def run_program(python: Path, program: str, directory: Path) -> str:
    (directory / "program.py").write_text(program)
    command = [python, "-W", "always::DeprecationWarning", "program.py"]
    done = subprocess.run(command, cwd=directory, capture_output=True, text=True, timeout=100, check=False)
    assert done.returncode == 0, done.stderr
    return done.stderr


@pytest.mark.slow
def test_an_old_program_runs_and_is_told_the_new_names(python, tmp_path):
    said = run_program(python, OLD_PROGRAM, tmp_path)
    assert "program.py:3: DeprecationWarning: checkers.check is now splitbrain.check" in said
    assert "program.py:5: DeprecationWarning: harness.testing is now splitbrain" in said
    assert "--peer" in run(python, "-m", "raft_impl", "--help", cwd=tmp_path)


@pytest.mark.integration
def test_a_folder_without_a_package_hides_nothing_and_is_not_hidden(python, tmp_path):
    for name in ("harness", "checkers"):
        (tmp_path / name).mkdir()
    (tmp_path / "harness" / "tool.py").write_text("OWNER = 'user'")
    program = "from harness import tool\nimport harness.tool\nassert tool.OWNER == harness.tool.OWNER == 'user'\n"
    assert "Deprecation" not in run_program(python, program, tmp_path)
    run_program(python, program + OLD_PROGRAM, tmp_path)


@pytest.mark.integration
def test_a_package_that_a_program_adds_to_the_end_of_the_path_is_found(python, tmp_path):
    (tmp_path / "lib" / "harness").mkdir(parents=True)
    (tmp_path / "lib" / "harness" / "__init__.py").write_text("OWNER = 'user'")
    program = "import sys\nsys.path.append('lib')\nimport harness\nassert harness.OWNER == 'user'\n"
    assert "Deprecation" not in run_program(python, program, tmp_path)


@pytest.mark.slow
def test_modules_are_imported_by_their_public_names(python, tmp_path):
    program = """
import splitbrain.harness.generator
from splitbrain import Completion, Template, generators
from splitbrain.generators import Mix
from splitbrain.models import register
from splitbrain.strategies import schedules

assert generators is splitbrain.harness.generator and generators.Mix is Mix
"""
    assert "Deprecation" not in run_program(python, program, tmp_path)
    moved = "from splitbrain.checkers.model import Model\nfrom splitbrain.harness.interpreter import Completion\n"
    moved += "import splitbrain\nassert Model is splitbrain.Model and Completion is splitbrain.Completion\n"
    assert "splitbrain.checkers.model is now" in run_program(python, moved, tmp_path)
    said = run_program(python, moved.replace("from splitbrain.", "from "), tmp_path)
    assert "checkers.model is now splitbrain.checkers.models.model" in said


@pytest.mark.slow
def test_the_readme_leads_to_a_failed_gate_a_replay_and_a_shrunk_run(python, tmp_path):
    section = (ROOT / "README.md").read_text().split("\n## ")[1]
    exit_codes = {}
    printed = []
    for line in re.findall(r"(?m)^splitbrain .*", section):
        words = shlex.split(line)
        done = subprocess.run([python, "-m", *words], cwd=tmp_path, capture_output=True, text=True, timeout=400)
        exit_codes[words[1]] = done.returncode
        printed += done.stdout.splitlines()

    assert exit_codes == {"campaign": 1, "gate": 1, "replay": 1, "shrink": 0}, printed
    assert list(tmp_path.glob("store/night-*/junit.xml"))
    assert (tmp_path / "store/latest/shrink.json").exists()
    assert (tmp_path / "store/latest/report.html").exists()
    quoted = "".join(re.findall(r"(?s)```text\n(.*?)```", section)).splitlines()
    # How far a run shrinks within its budget depends on the machine.
    assert [line for line in quoted if line not in printed and not line.startswith("shrunk ")] == []
