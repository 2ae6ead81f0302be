"""Build a run's row from the files in its directory, and check those files against each other.

A row is a claim and `results.json` is its evidence. Where both exist, the signature and the proven faults come from the
results, and any other difference is a problem: such a row proves nothing.
"""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import Any

import msgspec

from splitbrain.harness.catalogue.cells import Cell, cell_of_command
from splitbrain.harness.catalogue.row import (
    COUNTED,
    CRASHES,
    KILLED_IN_CHECK,
    RESULTS_LOST,
    RESULTS_UNREADABLE,
    ROW_LOST,
    Outcome,
    Row,
)
from splitbrain.harness.catalogue.run_files import Assignment, load_assignment, load_row
from splitbrain.harness.catalogue.saved_run import (
    Facts,
    SavedResults,
    load_results,
    read_facts,
    read_results,
    read_test,
)
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.run import check_state
from splitbrain.harness.run.check_state import CheckState
from splitbrain.harness.store import DEFINITION, HISTORY, INTERRUPTED, RESULTS, save, sync
from splitbrain.harness.untrusted_files import Absent, BadRecord


class ProcessExit(msgspec.Struct, frozen=True):
    """How the process of a run ended, and the last line that it printed.

    `ended` is `ended` if there are results; otherwise `crash`, `refused` (bad arguments), `out of time`,
    `out of memory` or `interrupted`.
    """

    ended: str
    seconds: float
    last_line: str = ""


class RunRecord(msgspec.Struct, frozen=True, kw_only=True):
    """The files of one run, as read. `problem` says what is missing or contradictory.

    Without a row and without a problem, the run is still under way or was killed.
    """

    run: Path
    assignment: Assignment | None = None
    row: Row | None = None
    problem: str | None = None

    @property
    def finished(self) -> bool:
        return self.row is not None and self.row.verdict in COUNTED

    @property
    def job(self) -> str:
        return job_and_attempt(self.run.name)[0]


# -- from a process that ended


def row_of_exit(store: Path, run: Path, assignment: Assignment, end: ProcessExit) -> Row:
    """Return the row of a run whose process has just ended. Saving it in the run's directory makes it final.

    A run without results that may have found a violation is a crash however it ended, so it is never repeated.
    """
    facts = read_facts(run) if end.ended == "ended" else None
    if facts is not None:
        row = _row_of_facts(store, run, assignment, facts, end.seconds)
    elif end.ended == "ended":
        row = _row(store, run, assignment, Outcome.CRASH, "crash", RESULTS_UNREADABLE, end.seconds)
    elif (reason := _possible_violation(run)) is not None:
        ended = end.ended if end.ended in CRASHES else "crash"
        row = _row(store, run, assignment, Outcome.CRASH, ended, reason, end.seconds)
    else:
        outcome = Outcome.INTERRUPTED if end.ended == "interrupted" else Outcome.CRASH
        row = _row(store, run, assignment, outcome, end.ended, f"{end.ended}: {end.last_line}", end.seconds)
    _save_row(run, row)
    return row


def row_of_killed(store: Path, run: Path, assignment: Assignment) -> Row:
    """Return and save the row of a run that was under way when its campaign was killed.

    It counts if it has results, or if it may have found a violation. Otherwise it is marked as interrupted.
    """
    facts = read_facts(run)
    if facts is None:
        return row_of_exit(store, run, assignment, ProcessExit("interrupted", 0.0, "its campaign was killed"))
    row = _row_of_facts(store, run, assignment, facts, _modified(run / RESULTS) - assignment.began)
    _save_row(run, row)
    return row


def _possible_violation(run: Path) -> str | None:
    """Return why a run without readable results may have found a violation; None if it cannot have."""
    state = check_state.read(run)
    if state is CheckState.VIOLATION:
        return f"{RESULTS_LOST}; is the disk full?"
    if os.path.lexists(run / RESULTS):
        return RESULTS_UNREADABLE
    if state is CheckState.CHECKING:
        return f"{KILLED_IN_CHECK}; if that has no violation, delete the run and resume the campaign"
    return None


def _save_row(run: Path, row: Row) -> None:
    """Save the row durably. Raises `EnvironmentFailure`, whose message is all that a remote worker can return."""
    try:
        save(run / "row.json", row)
    except EnvironmentFailure as failure:
        if row.verdict is Outcome.INVALID:
            raise EnvironmentFailure(f"{row.run}: {ROW_LOST}: {failure}") from failure
        if row.may_hide_failure:
            raise EnvironmentFailure(f"{row.run}: {row.reason} ({failure})") from failure
        raise
    sync(run / "row.json", run)
    check_state.release(run)


# -- from a directory


def row_of_directory(store: Path, run: Path) -> Row | None:
    """Return the row of the run in a directory, whether of a campaign or not; None if there is no run.

    The row of a run whose files are unreadable or contradictory is unknown.
    """
    record = read_record(run)
    if record.assignment is None:
        return _row_of_single_run(store, run)
    row = record.row or _incomplete(store, run, record.assignment)
    return row if record.problem is None else _unreadable(row, record.problem)


def read_record(run: Path) -> RunRecord:
    """Return what the files of a campaign's run say, checked against each other."""
    if run.is_symlink():
        return RunRecord(run=run, problem="a symbolic link")
    try:
        assignment = load_assignment(run)
    except BadRecord as error:
        return RunRecord(run=run, problem=f"job.json: {error.reason}")
    try:
        row = load_row(run)
    except Absent:
        return RunRecord(run=run, assignment=assignment)
    except BadRecord as error:
        return RunRecord(run=run, assignment=assignment, problem=f"row.json: {error.reason}")
    results, unreadable = _load_results(run)
    problem = _mismatch(row, assignment) or _impossible(row) or (_contradiction(row, results) if results else None)
    if problem is None and unreadable is not None and row.ended == "ended":
        problem = f"results.json: {unreadable}"
    if results is not None and problem is None:
        row = msgspec.structs.replace(row, faults=results.proven_faults(), **_signatures(results))
    return RunRecord(run=run, assignment=assignment, row=row, problem=problem)


def missing_file(record: RunRecord) -> str | None:
    """Return which file a row says was kept and is not there."""
    row = record.row
    if row is None or row.ended != "ended" or row.keeps == "row":
        return None
    if absent := next((name for name in (RESULTS, DEFINITION) if not (record.run / name).is_file()), None):
        return f"{absent} is missing"
    if row.keeps == "all" and row.verdict is Outcome.VALID and (results := read_results(record.run)) is not None:
        return results.find_truncated_file(record.run)
    return None


_ATTEMPT = r"(?s)(?P<job>.+?)(?:\.(?P<attempt>[1-9][0-9]{0,4}))?"


def job_and_attempt(name: str) -> tuple[str, int]:
    """Return the job and the number of the attempt from a directory's name: `003-17.2` is the second attempt."""
    match = re.fullmatch(_ATTEMPT, name)
    assert match is not None, name
    return match["job"], int(match["attempt"] or 1)


# -- rows


def _row(
    store: Path, run: Path, assignment: Assignment, verdict: Outcome, ended: str, reason: str, seconds: float
) -> Row:
    return Row(
        run=str(run.relative_to(store)),
        campaign=assignment.campaign,
        job=assignment.job,
        cell=assignment.cell,
        seed=assignment.seed,
        verdict=verdict,
        ended=ended,
        reason=reason,
        began=assignment.began,
        seconds=seconds,
        version=assignment.version,
    )


def _row_of_facts(store: Path, run: Path, assignment: Assignment, facts: Facts, seconds: float) -> Row:
    results = facts.results
    outcome, ended = results.ending
    return msgspec.structs.replace(
        _row(store, run, assignment, outcome, ended, results.reason, round(max(seconds, 0.0), 3)),
        **_signatures(results),
        version=results.version,
        system_version=results.system_version,
        command=results.command,
        operations=results.operations,
        faults=results.proven_faults(),
        leader_changes=results.leader_changes,
        minority_leader_cuts=facts.minority_leader_cuts,
        majority_leader_cuts=facts.majority_leader_cuts,
        statistics=facts.statistics,
    )


def _signatures(results: SavedResults) -> dict[str, Any]:
    """Return the fields of a row that a baseline is compared with."""
    signatures = results.signatures
    return {
        "signature": signatures[0] if signatures else None,
        "signatures": signatures,
        "legacy_signatures": results.legacy_signatures,
        "is_fully_checked": results.is_fully_checked,
        "spellings": results.spellings,
    }


def _row_of_single_run(store: Path, run: Path) -> Row | None:
    """Return the row of a run made by `splitbrain run`."""
    if not (run / DEFINITION).exists():
        return None
    began = _modified(run / DEFINITION)
    facts = read_facts(run)
    placed = cell_of_command(facts.results.command) if facts is not None else None
    saved = read_test(run)
    cell, seed = placed or (Cell(env=saved.environment, mutant=saved.mutant), saved.seed)
    alone = Assignment(campaign="", job="", cell=cell, seed=seed or 0, attempt=1, began=began, version=saved.version)
    if facts is not None:
        row = _row_of_facts(store, run, alone, facts, _modified(run / RESULTS) - began)
        if (
            row.verdict is Outcome.VALID
            and (run / HISTORY).exists()
            and (problem := facts.results.find_truncated_file(run))
        ):
            row = _unreadable(row, problem)
    else:
        row = _incomplete(store, run, alone)
        try:
            load_results(run)
        except Absent:
            pass  # it has not ended
        except BadRecord as error:
            row = _unreadable(row, f"{RESULTS}: {error.reason}")
    return msgspec.structs.replace(row, campaign=None, job=None, seed=seed)


def _incomplete(store: Path, run: Path, assignment: Assignment) -> Row:
    if (run / INTERRUPTED).exists():
        reason = "a signal stopped it before it was checked"
        return _row(store, run, assignment, Outcome.INTERRUPTED, "interrupted", reason, 0.0)
    return _row(store, run, assignment, Outcome.INCOMPLETE, "", "it has not ended yet, or was killed", 0.0)


def _unreadable(row: Row, problem: str) -> Row:
    return msgspec.structs.replace(row, verdict=Outcome.UNKNOWN, ended="ended", reason=problem, signature=None)


def _modified(path: Path) -> float:
    return path.stat().st_mtime


# -- problems


def _load_results(run: Path) -> tuple[SavedResults | None, str | None]:
    """Return the results, or why an existing file has none."""
    try:
        results = load_results(run)
    except Absent:
        return None, None
    except BadRecord as error:
        return None, error.reason
    return (results, None) if results.contradiction is None else (None, results.contradiction)


def _mismatch(row: Row, assignment: Assignment) -> str | None:
    """Return what shows that the row belongs to another run."""
    for name in ("campaign", "job", "cell", "seed", "began"):
        if getattr(row, name) != getattr(assignment, name):
            return f"row.json belongs to another run: its {name} differs from job.json"
    return None


def _impossible(row: Row) -> str | None:
    """Return what no row can say."""
    crashed, ended = row.ended in CRASHES, row.ended == "ended"
    if row.verdict is Outcome.INCOMPLETE or (row.verdict is Outcome.CRASH) != crashed:
        return f"row.json contradicts itself: verdict {row.verdict}, ended {row.ended or 'never'}"
    if row.verdict.conclusive and not ended:
        return f"row.json contradicts itself: verdict {row.verdict}, although the run was {row.ended}"
    if row.keeps not in ("all", "results", "row"):
        return "row.json does not say which files were kept"
    if row.keeps != "all" and row.verdict is not Outcome.VALID:
        return f"row.json says that files were pruned, but the run is {row.verdict}"
    return None


def _contradiction(row: Row, results: SavedResults) -> str | None:
    """Return where the row differs from what its results imply."""
    outcome, ended = results.ending
    if row.verdict is not outcome:
        return f"row.json says {row.verdict}, results.json {outcome}"
    claimed = {
        "ended": (row.ended, ended),
        "reason": (row.reason, results.reason),
        "seed": (row.seed, results.seed if results.seed is not None else row.seed),
        "version": (row.version, results.version),
        "operations": (row.operations, results.operations),
        "leader_changes": (row.leader_changes, results.leader_changes),
    }
    differing = next((name for name, (claim, fact) in claimed.items() if claim != fact), None)
    return None if differing is None else f"row.json and results.json differ in {differing}"
