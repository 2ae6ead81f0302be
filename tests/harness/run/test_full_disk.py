"""A disk of the harness' own that takes no more: the run ends, says why, and keeps what it has."""

from __future__ import annotations

import errno
import json
import os
import resource
import subprocess
import sys
from pathlib import Path

import pytest

from splitbrain.checkers import formats
from splitbrain.checkers.history import Event
from splitbrain.harness.cli import call
from splitbrain.harness.environments.digest import Digest
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.run.files.history import HistoryFile

_ENVIRONMENT = {**os.environ, "PYTHONDONTWRITEBYTECODE": "1"}
"""For processes whose files may not grow: Python would leave truncated bytecode for everybody else."""


def test_an_event_that_cannot_be_written_is_a_failure_of_the_environment():
    recorder = HistoryFile(Path("/dev/full"))
    with pytest.raises(EnvironmentFailure, match=r"/dev/full cannot be written: No space left on device"):
        recorder.record(Event(index=0, time=0, type="invoke", process=0, f="read", key=1, value=None))


@pytest.mark.parametrize("digest", [None, Digest()], ids=["event by event", "in batches"])
def test_a_history_has_no_gap_where_the_disk_was_full_for_a_while(tmp_path: Path, digest: Digest | None) -> None:
    """What is judged then is a prefix: without one write in the middle, a later read would seem to be wrong."""

    def record(count: int) -> None:
        for _ in range(count):
            made.append(Event(index=len(made), time=0, type="invoke", process=0, f="read", key=1, value=None))
            recorder.record(made[-1])

    made: list[Event] = []
    recorder = HistoryFile(tmp_path / "history.jsonl", digest)
    record(300)
    usual, most = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (30_000, most))
    try:
        with pytest.raises(EnvironmentFailure, match="cannot be written"):
            record(1_000)
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, (usual, most))
    record(1)
    recorder.close()
    assert recorder.events() == made


def test_an_event_is_written_once_although_ctrl_c_comes_during_the_write(tmp_path, monkeypatch):
    def write_and_be_interrupted(*arguments):
        monkeypatch.undo()
        os.write(*arguments)
        raise KeyboardInterrupt

    recorder = HistoryFile(tmp_path / "history.jsonl")
    monkeypatch.setattr(os, "write", write_and_be_interrupted)
    event = Event(index=0, time=0, type="invoke", process=0, f="read", key=1, value=None)
    with pytest.raises(KeyboardInterrupt):
        recorder.record(event)
    recorder.close()
    assert recorder.events() == [event]


@pytest.mark.integration
def test_a_run_whose_results_cannot_be_kept_prints_an_object_all_the_same(tmp_path):
    """The disk takes the definition, and hardly more."""
    run = [
        "run",
        "--env",
        "sim",
        "--nodes",
        "3",
        "--time-limit",
        "1",
        "--seed",
        "1",
        "--json",
        "--store",
        str(tmp_path),
    ]
    limited = ["prlimit", "--fsize=1200", sys.executable, "-m", "splitbrain", *run]
    done = subprocess.run(limited, env=_ENVIRONMENT, capture_output=True, text=True, timeout=120)
    assert done.returncode == 2, done.stderr
    printed = json.loads(done.stdout)
    assert printed["verdict"] == "unknown"
    assert printed["reason"].endswith("results.json cannot be written: File too large; earlier files are intact")
    assert Path(printed["run"], "history.jsonl").exists()
    assert "Traceback" not in done.stderr


def test_a_report_that_cannot_be_kept_does_not_keep_the_verdict_back(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    write = Path.write_text

    def refuse(path, *arguments, **options):
        if path.name == "report.txt":
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC), str(path))
        return write(path, *arguments, **options)

    monkeypatch.setattr(Path, "write_text", refuse)
    code = call(
        ["run", "--env", "sim", "--nodes", "3", "--time-limit", "1", "--seed", "1", "--nemesis", "none", "--json"]
    )
    printed = capsys.readouterr()
    assert (code, json.loads(printed.out)["verdict"]) == (0, "valid")
    assert "report.txt cannot be written: No space left on device" in printed.err.replace("\n", " ")


@pytest.mark.integration
def test_a_run_whose_files_may_not_grow_is_unknown_and_keeps_its_history(tmp_path):
    limited = f"ulimit -f 60; exec {sys.executable} -m splitbrain run --env sim --nodes 3 --time-limit 20 --seed 1"
    command = ["bash", "-c", f"{limited} --json --store {tmp_path}"]
    done = subprocess.run(command, env=_ENVIRONMENT, capture_output=True, text=True, timeout=120, check=False)
    assert done.returncode == 2, done.stderr
    results = json.loads(done.stdout)
    assert results["verdict"] == "unknown"
    assert "cannot be written: File too large" in results["reason"] + results["checks"]["recovery"]["reason"]
    history = formats.read(Path(results["run"]) / "history.jsonl")
    assert history.operations


@pytest.mark.integration
@pytest.mark.parametrize("error", [OSError(errno.EIO, "Input/output error"), LookupError("a bug")], ids=["disk", "bug"])
@pytest.mark.parametrize(
    "step", ["splitbrain.harness.run.runner.build_artefact", "splitbrain.harness.store.RunDirectory.finish"]
)
def test_what_fails_after_the_verdict_takes_nothing_from_it(tmp_path, monkeypatch, capsys, step, error):
    monkeypatch.chdir(tmp_path)

    def fail(*arguments):
        raise error

    monkeypatch.setattr(step, fail)
    words = ["run", "--env", "sim", "--nodes", "5", "--nemesis", "partition,kill,pause", "--interval", "1"]
    words += ["--time-limit", "5", "--rate", "100", "--mutant", "Q1", "--json"]
    for seed in range(1, 7):
        code = call([*words, "--directory", f"run-{seed}", "--seed", str(seed)])
        assert code != 255
        if code == 1:
            break
    assert code == 1, "the bug is seen under one of these seeds"
    assert json.loads((tmp_path / f"run-{seed}" / "results.json").read_text())["verdict"] == "invalid"
    assert "not everything could be saved" in capsys.readouterr().err


@pytest.mark.parametrize("store", ["absent", "file"])
def test_a_run_in_a_directory_of_its_own_does_not_need_a_store(tmp_path, monkeypatch, capsys, store):
    monkeypatch.chdir(tmp_path)
    if store == "file":
        (tmp_path / "store").write_text("not a directory")
    words = ["run", "--env", "sim", "--nodes", "3", "--time-limit", "1", "--seed", "1", "--nemesis", "none"]
    assert call([*words, "--directory", "kept"]) == 0
    assert json.loads((tmp_path / "kept" / "results.json").read_text())["verdict"] == "valid"
    printed = capsys.readouterr()
    assert printed.out.splitlines()[-1].startswith("valid: ")
    assert ("does not point to" in printed.err) == (store == "file")
