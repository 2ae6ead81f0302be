"""Save the row of a campaign's run whose process has exited or was killed, without losing a violation.

The history of a run without results is checked later (`campaign.stopped`). A run that has marked a violation which its
files do not show is not repeated, because the repeat might pass, and the gate does not pass until the user deletes it.
"""

from __future__ import annotations

import os
from pathlib import Path

import msgspec

from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.run.files import violation_marker
from splitbrain.harness.store import CHECKPOINT, HISTORY, RESULTS, save, sync
from splitbrain.harness.stored_runs.files import Assignment
from splitbrain.harness.stored_runs.row import CRASH_ENDINGS, Outcome, Row
from splitbrain.harness.stored_runs.secrets import read_secrets
from splitbrain.harness.stored_runs.statistics import read_facts
from splitbrain.harness.stored_runs.verification import build_row, build_row_from_results, read_mtime

RESULTS_LOST = "it exited as invalid, but left no results; is the disk full?"
_RESULTS_UNREADABLE = "its results cannot be read"
_ROW_LOST = "it is invalid, but its row was not saved"
_NOT_CHECKED = "the campaign has not come to it"


class LostViolationError(EnvironmentFailure):
    """The row of a run that found a violation, or may have found one, could not be saved."""


class ProcessExit(msgspec.Struct, frozen=True):
    """How the process of a run ended, and the last line that it printed.

    `ended` is `ended` if there are results, and otherwise `crash`, `refused` (bad arguments), `out of time`, `out of
    memory` or `interrupted`. `may_have_lost_violation` is set if the executor has evidence of a violation that the
    run's directory may not show.
    """

    ended: str
    seconds: float
    last_line: str = ""
    may_have_lost_violation: bool = False


# -- rows of runs whose process has ended


def record_exit(store: Path, run: Path, assignment: Assignment, process_exit: ProcessExit) -> Row:
    """Build, save and return the row of a run whose process has just ended. Saving the row makes the outcome final.

    A run that has no results but has marked a violation is recorded as a crash however it ended, so that a resumed
    campaign never repeats it. Any run without results then awaits the check of what it has recorded.
    """
    facts = read_facts(run) if process_exit.ended == "ended" else None
    if facts is not None:
        row = build_row_from_results(store, run, assignment, facts, process_exit.seconds)
    elif reason := _RESULTS_UNREADABLE if process_exit.ended == "ended" else _explain_possible_violation(run):
        ended = process_exit.ended if process_exit.ended in CRASH_ENDINGS else "crash"
        row = build_row(store, run, assignment, Outcome.CRASH, ended, reason, process_exit.seconds)
        row = msgspec.structs.replace(row, may_have_lost_violation=True)
    else:
        outcome = Outcome.INTERRUPTED if process_exit.ended == "interrupted" else Outcome.CRASH
        reason = f"{process_exit.ended}: {read_secrets(run).hide(process_exit.last_line)}"
        row = build_row(store, run, assignment, outcome, process_exit.ended, reason, process_exit.seconds)
        row = msgspec.structs.replace(row, may_have_lost_violation=process_exit.may_have_lost_violation)
    if has_evidence(run):
        row = msgspec.structs.replace(row, unchecked=_NOT_CHECKED)
    save_row(run, row)
    return row


def recover_killed_run(store: Path, run: Path, assignment: Assignment) -> Row:
    """Build, save and return the row of a run that was in progress when its campaign was killed.

    The run counts as finished if it has results or may have found a violation. Otherwise it is marked as interrupted.
    """
    facts = read_facts(run)
    if facts is None:
        return record_exit(store, run, assignment, ProcessExit("interrupted", 0.0, "its campaign was killed"))
    row = build_row_from_results(store, run, assignment, facts, read_mtime(run / RESULTS) - assignment.began)
    save_row(run, row)
    return row


def _explain_possible_violation(run: Path) -> str | None:
    """Return why a run without readable results may have found a violation; None if it cannot have."""
    if violation_marker.is_set(run):
        return RESULTS_LOST
    return _RESULTS_UNREADABLE if os.path.lexists(run / RESULTS) else None


def has_evidence(run: Path) -> bool:
    """Return whether the run has no results, but has recorded something that may show a violation."""
    has_history = (run / HISTORY).is_file() and (run / HISTORY).stat().st_size > 0
    return (has_history or os.path.lexists(run / CHECKPOINT)) and not os.path.lexists(run / RESULTS)


def save_row(run: Path, row: Row) -> None:
    """Save the row durably, and remove `check.state` unless it shows a violation.

    Raises `EnvironmentFailure` if saving fails. The error is a `LostViolationError` if the run may have found a
    violation, because the exception is all that a campaign learns of such a run on a remote worker.
    """
    try:
        save(run / "row.json", row)
    except EnvironmentFailure as failure:
        if row.verdict is Outcome.INVALID:
            raise LostViolationError(f"{row.run}: {_ROW_LOST}: {failure}") from failure
        if row.may_hide_failure:
            raise LostViolationError(f"{row.run}: {row.reason} ({failure})") from failure
        raise
    sync(run / "row.json", run)
    violation_marker.release(run)
