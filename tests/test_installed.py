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
    assert names == {"splitbrain", next(name for name in names if name.endswith(".dist-info"))}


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


@pytest.fixture(scope="module")
def python(site, tmp_path_factory) -> Path:
    """Return an interpreter for which the wheel is installed, and everything that it needs."""
    directory = tmp_path_factory.mktemp("venv")
    run(sys.executable, "-m", "venv", "--without-pip", directory, cwd=directory)
    (packages,) = directory.glob("lib/*/site-packages")
    shutil.copytree(site, packages, dirs_exist_ok=True)
    (packages / "others.pth").write_text(sysconfig.get_path("purelib"))
    return directory / "bin" / "python"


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
    run(python, "-W", "error", "-c", program, cwd=tmp_path)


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
