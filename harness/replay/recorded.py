"""The signature of a recorded failure as it is computed today, with which its replays are compared.

Earlier releases named a crash only by its exit status, and a cluster with a dead thread only by its symptom. A replay
has the title instead, so the title of such a run is read from its logs.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from splitbrain.harness.agent.measurements import ProcessExit
from splitbrain.harness.agent.panics import MAX_OUTPUT_BYTES, add_output
from splitbrain.harness.agent.reports.formats import normalize
from splitbrain.harness.agent.reports.title import format_title
from splitbrain.harness.checks.causes import Causes
from splitbrain.harness.checks.findings import MISSING_DATA_RULE
from splitbrain.harness.checks.node_exits import ExitRow, is_named_by
from splitbrain.harness.checks.stopped import search_stored_logs
from splitbrain.harness.cluster.ledger import EXITS, RECOVERY
from splitbrain.harness.errors import UsageError
from splitbrain.harness.failures.rewording import reword_signatures
from splitbrain.harness.failures.signature import ANY_RULE, Signature
from splitbrain.harness.failures.titles import classify_exit, hide_secrets, is_exit_symptom, name_exit
from splitbrain.harness.safety import untrusted
from splitbrain.harness.safety.escape import short
from splitbrain.harness.safety.untrusted import BadRecord, require_inside
from splitbrain.harness.store import Say
from splitbrain.harness.stored_runs.artefact import Artefact
from splitbrain.harness.stored_runs.run import SavedResults, convert_or_none, read_results
from splitbrain.harness.stored_runs.secrets import read_secrets
from splitbrain.harness.timeline.violation import violation_s

_END_OF_TIME_NS = 1 << 62
_COMPARED_LENGTH = 100
"""Lines are recognized by their beginnings, since the results have shortened and escaped them."""


def find_run(path: Path, artefact: Artefact) -> tuple[Path, SavedResults] | None:
    """Return the directory and the results of the run that the artefact at `path` belongs to, if they are there."""
    run = path if path.is_dir() else path.parent
    results = read_results(run)
    if results is None or results.seed != artefact.seed or artefact.failure not in results.signatures:
        return None  # the artefact may have been copied into the directory of another run
    return run, results


def choose_failure(failures: Sequence[Signature], text: str) -> Signature:
    """Return the first of a run's failures whose signature contains the text, but prefer an exact match.

    Raises `UsageError` if there is none.
    """
    text = reword_signatures(text)
    matches = [failure for failure in failures if text in str(failure)]
    if not matches:
        choices = "; ".join(short(str(failure)) for failure in failures) or "none, since the run has not failed"
        raise UsageError(f"--signature {short(text)}: the run has no such failure; choose from {choices}")
    return min(matches, key=lambda match: str(match) != text)


def find_wanted_failure(artefact: Artefact, path: Path, text: str | None, say: Say) -> Signature | None:
    """Return today's signature of the failure that `--signature` names, or else of the run's first failure, if any."""
    _, results = find_run(path, artefact) or (None, None)
    failures = results.signatures if results else [*filter(None, [artefact.failure])]
    failure = artefact.failure if text is None else choose_failure(failures, text)
    if failure is None:
        return None
    others = [other for other in failures if other.rule != failure.rule]
    if text is None and others:
        say(
            f"this is about `{failure}`; --signature chooses another failure: {short('; '.join(map(str, others)), 500)}"
        )
    return update_signature(failure, artefact, path)


def update_signature(failure: Signature, artefact: Artefact, path: Path) -> Signature:
    """Return today's signature for a failure of the artefact at `path`.

    If the title of a crash cannot be read any more, the result stands for any failure of the same check.
    """
    run, results = find_run(path, artefact) or (None, None)
    has_titles = bool(results.preceding_faults) if results else bool(artefact.has_titles)
    if has_titles or failure.checker not in (EXITS, RECOVERY):
        return failure
    if run is None or results is None:
        return Signature(failure.checker, ANY_RULE) if is_exit_symptom(failure.rule) else failure
    if is_exit_symptom(failure.rule):
        return _name_by_exit(failure, run, results) or Signature(failure.checker, ANY_RULE)
    return _name_by_living_process(failure, run, results, artefact) or failure


def _name_by_exit(failure: Signature, run: Path, results: SavedResults) -> Signature | None:
    row = _find_exit(failure, results)
    output = _read_output(run, row) if row else None
    if row is None or output is None:
        return None
    ending = add_output(ProcessExit(0, row.status, row.signal), output)
    return Signature(failure.checker, name_exit(ending), "" if classify_exit(ending) else failure.shape)


def _find_exit(failure: Signature, results: SavedResults) -> ExitRow | None:
    rows = convert_or_none(results.exits, list[ExitRow]) or []
    if failure.checker == RECOVERY:
        return next((row for row in reversed(rows) if is_named_by(row, failure.rule)), None)
    time_s = violation_s(results.with_failure_first(failure), EXITS) or 0
    return min((row for row in rows if row.is_failure), key=lambda row: abs(row.time - time_s), default=None)


def _read_output(run: Path, row: ExitRow) -> str | None:
    """Return the node's log up to the last lines of the exit. In the row, they have lost their indentation."""
    try:
        log = untrusted.read(require_inside(run, run / row.node / "node.log"), max_bytes=4 * MAX_OUTPUT_BYTES)
    except BadRecord:
        return None
    lines = normalize(read_secrets(run).hide(log.decode(errors="replace"))).splitlines()
    last = [line[:_COMPARED_LENGTH] for line in row.last_lines]
    beginnings = [line.strip()[:_COMPARED_LENGTH] for line in lines]
    ends = (end for end in range(len(last), len(lines) + 1) if beginnings[end - len(last) : end] == last)
    end = next(ends, None)
    return None if end is None else "\n".join(lines[:end])


def _name_by_living_process(
    failure: Signature, run: Path, results: SavedResults, artefact: Artefact
) -> Signature | None:
    if failure.rule == MISSING_DATA_RULE:
        return None
    logs = search_stored_logs(run, artefact.definition.nodes, ["node.log"])
    sightings = Causes(logs, results.downtime, (), _END_OF_TIME_NS).list_reports()
    if not sightings:
        return None
    return Signature(RECOVERY, format_title(hide_secrets(sightings[0].report, read_secrets(run).hide)))
