"""What an installation without extras can do, and what it says about the rest."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import tomllib

import pytest

from support import ROOT

RUN = ("run", "--nodes", "3", "--nemesis", "none", "--time-limit", "1")
LOCAL = (*RUN, "--env", "local")
CAMPAIGN = ("campaign", "--env", "sim", "--seeds", "1")
HOSTS = ("--hosts", "n1=192.0.2.1,n2=192.0.2.2,n3=192.0.2.3")
OPTIONAL = ("docker", "requests", "paramiko", "cryptography", "numpy", "distributed", "dask")
OPTIONAL += ("hypothesis", "pytest", "kazoo", "nats", "greenlet")


@pytest.fixture
def splitbrain(tmp_path):
    """A function that runs the command where no optional package can be imported, by no process."""
    for package in OPTIONAL:
        error = f'raise ModuleNotFoundError("No module named {package!r}", name={package!r})\n'
        (tmp_path / "blocked" / package).mkdir(parents=True)
        (tmp_path / "blocked" / package / "__init__.py").write_text(error)

    def run(*words: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            [sys.executable, "-P", "-m", "splitbrain", *words],
            cwd=tmp_path,
            env={**os.environ, "PYTHONPATH": str(tmp_path / "blocked")},
            capture_output=True,
            text=True,
            timeout=120,
            check=False,
        )

    return run


@pytest.mark.integration
@pytest.mark.parametrize("environment", ["sim", pytest.param("local", marks=pytest.mark.local)])
def test_without_extras_runs_and_checks_work(splitbrain, environment, tmp_path):
    ran = splitbrain(*RUN, "--env", environment, "--store", "store", "--json")
    assert ran.returncode == 0, ran.stderr
    (run,) = {path.parent.resolve() for path in tmp_path.glob("store/*/*/history.jsonl")}
    assert splitbrain("check", str(run)).returncode == 0


@pytest.mark.integration
def test_doctor_does_not_blame_the_engine_for_a_missing_package(splitbrain):
    checks = {check["name"]: check for check in json.loads(splitbrain("doctor", "--json").stdout)["checks"]}
    for name in ("Docker Engine", "node image", "NET_ADMIN in containers"):
        assert checks[name]["found"] == "unknown without the Docker SDK"
        assert checks[name]["remedy"] == "install the Docker SDK first"


@pytest.mark.integration
@pytest.mark.parametrize(
    ("extra", "package", "words"),
    [
        ("docker", "docker", [*RUN, "--env", "docker"]),
        ("ssh", "paramiko", [*RUN, "--env", "ssh", *HOSTS]),
        pytest.param("databases", "kazoo", [*LOCAL, "--system", "zookeeper"], marks=pytest.mark.local),
        pytest.param("databases", "nats", [*LOCAL, "--system", "nats"], marks=pytest.mark.local),
        ("scale", "distributed", [*CAMPAIGN, "--engine", "dask", "--scheduler", "tcp://127.0.0.1:1"]),
    ],
)
def test_a_missing_package_is_named_in_one_line_with_its_extra(splitbrain, extra, package, words):
    ran = splitbrain(*words)
    assert (ran.returncode, ran.stdout) == (254, "")
    assert ran.stderr.count("\n") == 1
    assert f"the Python package {package} is missing: install splitbrain with its extra [{extra}]" in ran.stderr
    extras = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["optional-dependencies"]
    assert any(requirement.startswith(package) for requirement in extras[extra])
