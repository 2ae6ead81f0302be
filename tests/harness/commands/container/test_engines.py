"""`splitbrain container` with engines that differ or fail, as imitated by a stand-in for `docker`."""

from __future__ import annotations

import json
import os
import subprocess
import sys

import pytest

from support import SUPPORT

pytestmark = pytest.mark.integration


@pytest.fixture
def list_calls(tmp_path, monkeypatch):
    """Put the stand-in on the path, and return a function that lists its calls of one kind."""
    program = tmp_path / "bin/docker"
    program.parent.mkdir()
    program.write_text(f'#!/bin/sh\nexec {sys.executable} -IS {SUPPORT / "machines" / "stand_in_docker.py"} "$@"\n')
    program.chmod(0o755)
    monkeypatch.setenv("PATH", f"{program.parent}:{os.environ['PATH']}")
    monkeypatch.setenv("DOCKER_LOG", str(tmp_path / "calls.jsonl"))

    def list_calls(kind):
        calls = map(json.loads, (tmp_path / "calls.jsonl").read_text().splitlines())
        return [call for call in calls if call[0] == kind]

    yield list_calls
    assert [call[2] for call in list_calls("create")] == [call[-1] for call in list_calls("rm")]
    assert not list(tmp_path.glob(".splitbrain-*"))


@pytest.mark.parametrize(
    ("state", "code"),
    [({"ExitCode": 1}, 1), ({"Status": "created", "Error": "no space left"}, 2), ({"ExitCode": 137}, 2)],
    ids=str,
)
def test_only_the_command_itself_gives_a_verdict(splitbrain, list_calls, monkeypatch, state, code):
    monkeypatch.setenv("DOCKER_STATE", json.dumps(state))
    assert splitbrain("container", "run")[0] == code


@pytest.mark.parametrize(
    ("defect", "cause"), [("forbidden", "group `docker`"), ("no namespaces", "unshare"), ("remote", "cannot see")]
)
def test_an_unfit_engine_is_refused_with_the_cause(splitbrain, list_calls, monkeypatch, defect, cause):
    monkeypatch.setenv("DOCKER_DEFECT", defect)
    code, out, err = splitbrain("container", "run")
    assert (code, out, err.count("\n"), cause in err) == (254, "", 1, True)


def test_without_fuse_it_says_so_and_runs(splitbrain, list_calls, monkeypatch):
    monkeypatch.setenv("DOCKER_DEFECT", "no fuse")
    code, _, err = splitbrain("container", "run")
    assert (code, "/dev/fuse" in err, "/dev/fuse" in list_calls("create")[-1]) == (0, True, False)


@pytest.mark.parametrize(("defect", "user"), [("", "501"), ("rootless", "0")])
def test_the_command_runs_as_the_owner_of_the_shared_files(splitbrain, list_calls, monkeypatch, tmp_path, defect, user):
    monkeypatch.setenv("DOCKER_DEFECT", defect)
    monkeypatch.setattr(os, "getuid", lambda: 501)
    splitbrain("container", "run")
    created = list_calls("create")[-1]
    assert created[created.index(str(tmp_path)) - 3] == user


def test_it_works_on_macos_and_passes_the_options_on(list_calls, tmp_path):
    platform = {"PYTHONPATH": str(SUPPORT / "processes" / "other_platforms"), "IMITATED_PLATFORM": "darwin"}
    command = [sys.executable, "-m", "splitbrain", "container", "--variable", "A=1", "run", "--base-image", "inner"]
    subprocess.run(command, cwd=tmp_path, env=os.environ | platform, check=True, timeout=60)
    assert list_calls("create")[-1][-6:] == ["splitbrain", "run", "--env", "local", "--base-image", "inner"]
    assert "--env=A=1" in list_calls("create")[-1]
