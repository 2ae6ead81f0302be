"""Load the run to be shrunk, and select which of its failures to preserve."""

from __future__ import annotations

from pathlib import Path

import msgspec

from splitbrain.harness.errors import UsageError
from splitbrain.harness.escape import short
from splitbrain.harness.run.replay_artefact import Artefact, read_artefact
from splitbrain.harness.shrink.attempt import Target
from splitbrain.harness.shrink.summary_record import Size
from splitbrain.harness.stored_runs.saved_run import SavedResults, read_results


class RecordedFailure(msgspec.Struct, frozen=True):
    """A failure to shrink. `run` is the directory of the run, or None if only its artefact is known."""

    artefact: Artefact
    run: Path | None
    target: Target
    size: Size
    is_unrepeatable: bool = False


def find_run(path: Path, artefact: Artefact) -> tuple[Path, SavedResults] | None:
    """Return the directory and the results of the run that the artefact at `path` belongs to, if they are there."""
    run = path if path.is_dir() else path.parent
    results = read_results(run)
    if results is None or results.seed != artefact.seed or artefact.failure not in results.signatures:
        return None  # the artefact may have been copied into the directory of another run
    return run, results


def read_failure(path: Path, check: str | None = None, same_shape: bool = False, text: str = "") -> RecordedFailure:
    """Load a run directory or an artefact. The target is the first failure of `check` whose signature contains `text`.

    An exact match of `text` is preferred. Raises `UsageError` if there is no such failure.
    """
    artefact = read_artefact(path)
    run, results = find_run(path, artefact) or (None, None)
    failures = results.signatures if results else (artefact.failure,)
    candidates = [failure for failure in failures if failure and check in (None, failure.checker)]
    matches = sorted((failure for failure in candidates if text in str(failure)), key=lambda match: str(match) != text)
    if candidates and not matches:
        choices = "; ".join(short(str(failure)) for failure in candidates)
        raise UsageError(f"--signature {short(text)}: the run has no such failure; choose from {choices}")
    if not matches:
        subject = "nothing" if check is None else f"no check named {short(check)}"
        raise UsageError(
            f"{path}: {subject} failed in this run; `splitbrain runs --verdict invalid` lists those to shrink"
        )
    target = Target(matches[0], same_shape, may_be_legacy=not (results and results.legacy_signatures))
    test = artefact.definition
    operations = len(test.operations) if test.operations else results.operations.get("total") if results else None
    size = Size(len(artefact.schedule), operations, len(test.nodes), test.concurrency, test.time_limit_s)
    return RecordedFailure(artefact, run, target, size, results is not None and results.is_repeatable is False)
