"""The markers `docker` and `local`, on machines that support them and on others."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from splitbrain.harness.environments.local import namespaces
from support import ROOT

NO_ENGINE = {"DOCKER_HOST": "unix:///nowhere/docker.sock"}


def tried(test: str, *options: str, root: Path = ROOT, **environment: str) -> tuple[int, str]:
    """Return the exit code and the output of pytest running one test."""
    command = [sys.executable, "-m", "pytest", "-rsfE", "-p", "no:cacheprovider", *options, test]
    ran = subprocess.run(
        command, cwd=root, env={**os.environ, **environment}, capture_output=True, text=True, timeout=300, check=False
    )
    return ran.returncode, ran.stdout


@pytest.mark.slow
def test_without_an_engine_container_tests_are_skipped_with_a_reason() -> None:
    code, output = tried(
        "tests/harness/environments/docker/test_environment.py::test_dead_nodes_are_reaped", **NO_ENGINE
    )
    assert "no Docker Engine answers at unix:///nowhere/docker.sock" in output
    assert "1 skipped" in output
    assert code == 0


@pytest.mark.slow
def test_without_a_required_engine_container_tests_fail() -> None:
    test = "tests/harness/environments/docker/test_environment.py::test_dead_nodes_are_reaped"
    code, output = tried(test, "--require-docker", **NO_ENGINE)
    assert "--require-docker: no Docker Engine answers at" in output
    assert code == 1


LOCAL_TEST = """
import os
import pytest
from splitbrain.harness.environments.local import namespaces

def test_before():
    assert not namespaces.is_inside()

@pytest.mark.local
@pytest.mark.parametrize("what", ["fail", "skip", "die", "pass"])
def test_inside(what):
    assert namespaces.is_inside()
    if what == "skip":
        pytest.skip("for a good reason")
    if what == "die":
        os._exit(0)
    assert what == "pass"

def test_after():
    assert not namespaces.is_inside()
"""


@pytest.mark.slow
@pytest.mark.skipif(
    namespaces.why_unavailable() is not None or namespaces.is_inside(),
    reason="no namespace can be had here",
)
def test_results_from_inside_the_namespace_are_reported_outside(tmp_path: Path) -> None:
    shutil.copy(ROOT / "tests" / "conftest.py", tmp_path)
    shutil.copytree(ROOT / "tests" / "support", tmp_path / "support")
    (tmp_path / "test_local.py").write_text(LOCAL_TEST)
    (tmp_path / "pytest.ini").write_text("[pytest]\naddopts = -q\nmarkers =\n  local\n  docker\n")
    code, output = tried("test_local.py", root=tmp_path)
    assert "FAILED test_local.py::test_inside[fail]" in output
    assert ": for a good reason" in output
    assert "FAILED test_local.py::test_inside[die] - the session inside" in output
    assert "2 failed, 3 passed, 1 skipped" in output
    assert code == 1
