"""The wheel works at both ends of what pyproject.toml allows.

One end is the oldest Python with the lowest version of every dependency. The other is the newest Python among the
classifiers, with the locked dependencies. Interpreters come from PATH or from conda-forge, packages from the index.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
import sysconfig
import tomllib

import pytest
from packaging.requirements import Requirement
from packaging.version import Version

from support import ROOT

PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
PYTHONS = [line.split()[-1] for line in PROJECT["classifiers"] if ":: Python :: 3." in line]
REQUIREMENTS = [
    requirement
    for group in (PROJECT["dependencies"], *PROJECT["optional-dependencies"].values())
    for requirement in map(Requirement, group)
    if requirement.name != PROJECT["name"]
]
UV = shutil.which("uv", path=sysconfig.get_path("scripts")) or shutil.which("uv")
SIMULATION = ("--env", "sim", "--nodes", "3", "--rate", "50")
STALE_READ = "process,f,value,start,end\n0,write,1,1,2\n1,write,2,3,4\n2,read,1,5,6\n"
IMPORT_EVERYTHING = """
import importlib, pkgutil, splitbrain
for module in pkgutil.walk_packages(splitbrain.__path__, "splitbrain."):
    if not module.name.endswith("__main__"):
        importlib.import_module(module.name)
"""


def run(*command, cwd, code=0):
    """Return the output of a command that must exit with that code."""
    done = subprocess.run([*map(str, command)], cwd=cwd, capture_output=True, text=True, timeout=600, check=False)
    assert done.returncode == code, done.stdout + done.stderr
    assert "Traceback" not in done.stderr
    return done.stdout


def find_python(version, directory):
    """Return an interpreter of that version, which may be installed in the directory. Skip if there is none."""
    for python in filter(None, (sys.executable, shutil.which(f"python{version}"))):
        # A shim of pyenv is on PATH even if its version is not active.
        probe = subprocess.run([python, "--version"], capture_output=True, text=True, timeout=60, check=False)
        if probe.stdout.startswith(f"Python {version}."):
            return python
    if shutil.which("micromamba") is None:
        pytest.skip(f"neither python{version} nor micromamba is on PATH")
    options = ("--yes", "--quiet", "--override-channels", "--channel", "conda-forge", "--prefix", directory / "python")
    run("micromamba", "create", *options, f"python={version}", cwd=directory)
    return directory / "python" / "bin" / "python"


def lower_bound(requirement):
    (bound,) = (clause.version for clause in requirement.specifier if clause.operator in (">=", "=="))
    return Version(bound).release


def assert_lowest_versions(venv):
    """A bound such as 2.3 may resolve to 2.3.1, if 2.3.0 was yanked."""
    packages = json.loads(run(UV, "pip", "list", "--python", venv, "--format", "json", cwd=venv))
    installed = {package["name"]: Version(package["version"]).release for package in packages}
    bounds = {requirement.name: lower_bound(requirement) for requirement in REQUIREMENTS}
    assert {name: installed[name][: len(bound)] for name, bound in bounds.items()} == bounds


@pytest.fixture(scope="module", params=["lowest", "newest"])
def scripts(request, tmp_path_factory):
    """The directory of commands of a virtual environment that has the wheel with all extras."""
    if UV is None:
        pytest.skip("uv is not installed")
    is_lowest = request.param == "lowest"
    directory = tmp_path_factory.mktemp(request.param)
    venv = directory / "venv"
    run(UV, "venv", "--python", find_python(PYTHONS[0 if is_lowest else -1], directory), venv, cwd=directory)
    run(sys.executable, "-m", "hatchling", "build", "--target", "wheel", "--directory", directory, cwd=ROOT)
    (wheel,) = directory.glob("*.whl")
    options = ("--resolution", "lowest-direct") if is_lowest else ("--constraint", ROOT / "requirements-test.lock")
    # The requirements are named too, because uv does not count those of a wheel as direct.
    run(UV, "pip", "install", "--python", venv, *options, wheel, *REQUIREMENTS, cwd=directory)
    if is_lowest:
        assert_lowest_versions(venv)
    yield venv / "bin"
    shutil.rmtree(directory)


def exercise_check(splitbrain, directory):
    (directory / "stale.csv").write_text(STALE_READ)
    (directory / "fresh.csv").write_text(STALE_READ.replace("read,1", "read,2"))
    report = json.loads(splitbrain("check", "stale.csv", "fresh.csv", "--json", code=1))
    assert [file["verdict"] for file in report["files"]] == ["invalid", "valid"]
    splitbrain("check", "missing.csv", code=254)
    splitbrain("report", "stale.csv", "--png", "--output", "stale.png")
    assert (directory / "stale.png").read_bytes().startswith(b"\x89PNG")


def exercise_gate(splitbrain, directory):
    """Return the directory of a run that has failed the gate."""
    correct = ("--name", "correct", "--nemesis", "none", "--time-limit", "1", "--seeds", "1..2")
    assert "gate passed" in splitbrain("campaign", *SIMULATION, *correct, "--gate")
    broken = ("--name", "broken", "--mutant", "Q1", "--nemesis", "partition:leader", "--interval", "3")
    output = splitbrain("campaign", *SIMULATION, *broken, "--time-limit", "6", "--seeds", "1..2", "--gate", code=1)
    assert "gate passed" not in output
    return min(directory.glob("store/broken-*/*/artefact.json")).parent


def exercise_shrink(splitbrain, directory, failed_run):
    splitbrain("shrink", failed_run, "--directory", "shrunk", "--budget", "3600", "--jobs", "1")
    before, after = (json.loads((path / "results.json").read_text()) for path in (failed_run, directory / "shrunk"))
    assert after["verdict"] == "invalid"
    assert after["operations"]["ok"] < before["operations"]["ok"]


def exercise_prune(splitbrain, directory):
    splitbrain("run", *SIMULATION, "--nemesis", "none", "--time-limit", "1", "--seed", "1", "--store", "old")
    old_run = (directory / "old" / "latest").resolve()
    os.utime(old_run / "test.json", (0, 0))
    files = set(old_run.rglob("*"))
    assert "would remove" in splitbrain("prune", "--store", "old", "--days", "90", "--dry-run")
    assert set(old_run.rglob("*")) == files
    splitbrain("prune", "--store", "old", "--days", "90")
    assert not old_run.exists()


@pytest.mark.slow
@pytest.mark.rotated
@pytest.mark.waits
def test_the_installed_wheel_works(scripts, tmp_path):
    """This is one test so that pytest-xdist does not make the same installation in several processes."""

    def splitbrain(*arguments, code=0):
        return run(scripts / "splitbrain", *arguments, cwd=tmp_path, code=code)

    run(scripts / "python", "-c", IMPORT_EVERYTHING, cwd=tmp_path)
    run(scripts / "python", ROOT / "tests" / "support" / "processes" / "decoding_race.py", cwd=tmp_path)
    exercise_check(splitbrain, tmp_path)
    exercise_shrink(splitbrain, tmp_path, exercise_gate(splitbrain, tmp_path))
    exercise_prune(splitbrain, tmp_path)


def test_the_oldest_python_that_is_tested_is_the_oldest_that_is_allowed():
    assert PROJECT["requires-python"] == f">={PYTHONS[0]}"


@pytest.mark.parametrize(("name", "version"), [("click", "8.2.0"), ("msgspec", "0.22.0"), ("distributed", "2025.9.0")])
def test_a_version_that_is_known_not_to_work_is_not_allowed(name, version):
    (requirement,) = (requirement for requirement in REQUIREMENTS if requirement.name == name)
    assert version not in requirement.specifier
