"""Call the user's `--on-failure` command for each new kind of failure."""

from __future__ import annotations

import os
import signal
import subprocess
import tempfile
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import IO

from splitbrain.harness.failures.signature import Signature
from splitbrain.harness.store import ARTEFACT, RESULTS
from splitbrain.harness.stored_runs.row import Outcome, Row
from splitbrain.harness.stored_runs.secrets import read_secrets

_TIMEOUT_S = 60.0
_MAX_OUTPUT_LINES = 5
_ARTEFACTS = (ARTEFACT, RESULTS, "job.json")
"""The files that reproduce a failure, best first."""


class FailureHook:
    """A hook that calls the command once per signature, so that a bug found a hundred times is reported once."""

    def __init__(self, store: Path, command: str | None) -> None:
        self._store = store
        self._command = command
        self._seen_signatures: set[Signature | None] = set()

    def remember(self, row: Row) -> None:
        """Mark the failures of a run as seen, so that they do not trigger the command."""
        if row.verdict is Outcome.INVALID:
            self._seen_signatures.update(row.failures)

    def run_ended(self, row: Row, say: Callable[[str], None]) -> None:
        """Call the command if the run failed in a new way, and mark the run's failures as seen.

        The end of the command's output and its errors are passed to `say`, never raised.
        """
        new = [signature for signature in row.failures if signature not in self._seen_signatures]
        if self._command is None or not new:
            return
        self.remember(row)
        with tempfile.TemporaryFile("w+", errors="replace") as output:
            code = _run_command(self._command, build_environment(self._store, row, new[0]), output)
            output.seek(0)
            for line in output.read().splitlines()[-_MAX_OUTPUT_LINES:]:
                say(f"--on-failure: {read_secrets(self._store / row.run).hide(line)}")
        if code is None:
            say(f"--on-failure: stopped after {_TIMEOUT_S:g} s")
        elif code != 0:
            say(f"--on-failure: exit code {code}")


def build_environment(store: Path, row: Row, signature: Signature | None = None) -> dict[str, str]:
    """Return the environment variables that describe the failure with that signature, by default the first."""
    run = store / row.run
    artefact = next((run / name for name in _ARTEFACTS if (run / name).exists()), run)
    return {
        "SPLITBRAIN_RUN": str(run),
        "SPLITBRAIN_ARTEFACT": str(artefact),
        "SPLITBRAIN_VERDICT": row.verdict.value,
        "SPLITBRAIN_SIGNATURE": str(signature or row.signature or ""),
        "SPLITBRAIN_SIGNATURES": "\n".join(map(str, row.signatures)),
        "SPLITBRAIN_REASON": row.reason,
        "SPLITBRAIN_SEED": str(row.seed),
        "SPLITBRAIN_CELL": str(row.cell),
        "SPLITBRAIN_VERSION": row.version,
        "SPLITBRAIN_COMMAND": row.command,
    }


def _run_command(command: str, environment: Mapping[str, str], output: IO[str]) -> int | None:
    """Run a shell command, and return its exit code. On timeout, kill its process group and return None."""
    process = subprocess.Popen(
        ["sh", "-c", command],
        env={**os.environ, **{name: value.replace("\0", "") for name, value in environment.items()}},
        stdin=subprocess.DEVNULL,
        stdout=output,
        stderr=output,
        process_group=0,
    )
    try:
        return process.wait(_TIMEOUT_S)
    except subprocess.TimeoutExpired:
        return None
    finally:
        if process.returncode is None:
            os.killpg(process.pid, signal.SIGKILL)
            process.wait()
