"""Programs that follow the manual still run, and what releases have stored still opens.

CONTRIBUTING.md says what may change here, and how to add to it.
"""

import json
import os
import signal
import subprocess
import sys
import tarfile
from contextlib import suppress
from pathlib import Path

import pytest

from splitbrain.harness.cli import call
from splitbrain.harness.stored_runs.artefact import read_artefact

HERE = Path(__file__).parent
BIN = Path(sys.executable).parent
PROGRAMS = sorted(path.name for path in HERE.glob("programs/*.py") if path.name != "kit.py")
ARCHIVES = sorted(HERE.glob("*/*.tar.*"))
RELEASES = sorted(path.name.removesuffix(".tar.xz") for path in HERE.glob("stored/*.tar.xz"))
TIMEOUT_S = 680


@pytest.fixture
def run(tmp_path_factory):
    """Return a function that runs a script as a user would: in an empty directory, outside of pytest and CI."""
    ours = ("PYTEST_", "GITHUB_", "PYTHONPATH", "ONLY", "JOBS")
    env = {name: value for name, value in os.environ.items() if not name.startswith(ours)}
    env["PATH"] = f"{BIN}:{env['PATH']}"
    output = tmp_path_factory.mktemp("output") / "output.txt"

    def run(*words):
        directory = tmp_path_factory.mktemp("program")
        env["SPLITBRAIN_STATE"] = str(directory / "state")
        with output.open("w") as file:
            process = subprocess.Popen(
                [sys.executable, *words], cwd=directory, env=env, stdout=file, stderr=file, process_group=0
            )
        try:
            assert process.wait(TIMEOUT_S) == 0, output.read_text()
        finally:
            with suppress(ProcessLookupError):  # a script that failed may have left its servers running
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()

    return run


@pytest.mark.slow
@pytest.mark.parametrize("release", RELEASES)
def test_what_a_release_stored_gives_the_same_answers(run, release):
    run(HERE / "open_stored.py", BIN, release)


@pytest.mark.slow
@pytest.mark.parametrize("program", PROGRAMS)
def test_a_program_of_a_user_still_runs(run, program):
    run(HERE / "programs" / program)


@pytest.mark.parametrize("archive", ARCHIVES, ids=lambda path: path.name)
def test_every_run_of_an_archive_opens(archive, tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    with tarfile.open(archive) as files:
        files.extraction_filter = getattr(tarfile, "data_filter", None)  # Python 3.11.2 has none
        files.extractall()
    records = list(tmp_path.rglob("*.json"))
    assert records

    for file in records:
        if file.name == "artefact.json":
            assert read_artefact(file).seed == json.loads(file.read_text())["seed"]
        if file.name == "results.json" and file.with_name("history.jsonl").exists():
            capsys.readouterr()
            assert call(["show", str(file.parent), "--json"]) == 0
            assert json.loads(capsys.readouterr().out)["verdict"] == json.loads(file.read_text())["verdict"]
            assert call(["report", str(file.parent)]) == 0
