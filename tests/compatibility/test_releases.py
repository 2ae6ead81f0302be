"""Programs written against released versions still run, and what those versions stored still opens.

`programs/` and `stored/` are frozen: a failure here is a broken promise, not an outdated test. docs/compatibility.md
says how to add to them.
"""

import os
import signal
import subprocess
import sys
import warnings
from contextlib import suppress
from pathlib import Path

import pytest

HERE = Path(__file__).parent
BIN = Path(sys.executable).parent
PROGRAMS = sorted(path.name for path in HERE.glob("programs/[0-9]*.py"))
RELEASES = sorted(path.name.removesuffix(".tar.xz") for path in HERE.glob("stored/*.tar.xz"))
TIMEOUT_S = 680

ATTEMPTS = {"58_explore.py": 3, "63_evidence.py": 3}
"""Their stored crash point has no context and names two calls, so a replay may hit the harmless one."""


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
    for attempt in range(1, ATTEMPTS.get(program, 1)):
        try:
            run(HERE / "programs" / program)
        except AssertionError as error:
            warnings.warn(f"{program} is repeated, because attempt {attempt} failed: {error}", stacklevel=1)
        else:
            return
    run(HERE / "programs" / program)


def test_the_first_releases_are_still_tested():
    assert {"e3ee581", "b8f9b3b"} <= set(RELEASES)
    assert set(range(1, 31)) <= {int(program.partition("_")[0]) for program in PROGRAMS}
