"""Judge a run that was stopped, killed or timed out, from its history, its logs, its traces and its checkpoint.

Such a run is never valid. It is invalid only for a violation that no later operation could undo: an operation without
a completion is indeterminate, and a read that may still catch up proves nothing.
"""

from __future__ import annotations

import math
import os
from collections import defaultdict
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path, PurePosixPath

import msgspec
from msgspec.structs import replace

from splitbrain.checkers.budget import Budget
from splitbrain.checkers.history import Event, History
from splitbrain.checkers.models.properties import FINAL_READ
from splitbrain.checkers.result import Result, Verdict
from splitbrain.harness.agent.log_search.stream import CHUNK_BYTES, LogSearch, SearchedLog, Stream
from splitbrain.harness.checks.doubts import apply_doubts
from splitbrain.harness.checks.fetched_logs import FetchedLogs
from splitbrain.harness.checks.history import build_history, describe_result, require_result
from splitbrain.harness.checks.invariants import check_traces, describe_invariants
from splitbrain.harness.checks.judge import count_operations
from splitbrain.harness.checks.logs import check_log_patterns
from splitbrain.harness.checks.outcome import Check, CheckFailure, DescribedViolation, failed_check
from splitbrain.harness.checks.preceding import list_preceding_faults
from splitbrain.harness.checks.results import Results
from splitbrain.harness.checks.sightings import find_first_panic
from splitbrain.harness.cluster.ledger import EXITS, HISTORY_CHECK, LOGS, RECOVERY, Excuse
from splitbrain.harness.definition.builder import format_command
from splitbrain.harness.definition.test import Test
from splitbrain.harness.nemesis.impact import fault_rows
from splitbrain.harness.safety import untrusted
from splitbrain.harness.safety.untrusted import BadRecord, require_inside
from splitbrain.harness.systems.base import System
from splitbrain.harness.workloads.base import HasLaggingReads, Workload

NEVER_S = 1e9
"""The end of an excuse that has not ended."""

_STOPPED = "the run was stopped before its end"
_NO_VIOLATION = Check(Verdict.UNKNOWN, _STOPPED)


class UndecidedError(Exception):
    """The error for a stopped run that may have a violation, although none can be confirmed."""


class Checkpoint(msgspec.Struct, frozen=True, kw_only=True):
    """What the check of a stopped run needs, apart from its history and its logs. A run with results has none."""

    results: Results
    """The results as far as they are known, with the excuses and any crash or fatal line that the run has seen."""
    versions: str | None
    """The kind of versions that the system returns."""
    isolation: str | None
    """The isolation level that the system promises, if the workload has transactions."""
    fatal_log_patterns: Sequence[str] = ()
    """The adapter's patterns of fatal lines."""
    logs: Sequence[str] = ()
    """The names of each node's logs."""
    log_sizes: Mapping[str, int] | None = None
    """How much of each stored log is yet to be searched, and was written before the stop. None if the run was killed,
    so that all of each log counts.
    """
    has_traces: bool = False
    """Whether the nodes write Raft traces."""
    unconfirmed: Sequence[str] = ()
    """The checks of the live cluster that had failed, such as `recovery`. Only the end of a run rules out other
    causes, such as a node that something else has killed.
    """
    has_adapter_secrets: bool = False
    """Whether the nodes had secrets that only the adapter knows."""


def begin_checkpoint(test: Test, system: System | None, run: Path) -> Checkpoint:
    """Return the checkpoint of a run that has not begun. Imports the test's code. Logs need a `system`."""
    workload = test.new_workload()
    results = Results(
        verdict=Verdict.UNKNOWN,
        reason=_STOPPED,
        checks={},
        operations={},
        faults=(),
        skipped={},
        leader_changes=None,
        seed=test.seed,
        version=test.version,
        command=format_command(test, str(run)),
        tested=test.tested,
        spellings=test.spellings(),
        settings={name: str(value) for name, value in test.settings().items()} or msgspec.UNSET,
    )
    checkpoint = Checkpoint(results=results, versions=workload.versions, isolation=workload.isolation)
    if system is None:
        return checkpoint
    return replace(
        checkpoint,
        fatal_log_patterns=[*system.fatal_log_patterns],
        logs=[*system.logs],
        has_traces=system.has_raft_traces,
    )


def judge_stopped_run(test: Test, checkpoint: Checkpoint, events: Sequence[Event], run: Path) -> Results | None:
    """Return the results of the run if it is invalid, or None if it shows no violation.

    Raises `UndecidedError`, or whatever a checker raises. Imports the test's workload, but not its system.
    """
    known = checkpoint.results
    workload = test.configure_workload(checkpoint.versions, checkpoint.isolation)
    excuses = known.excuses if known.lists_wrong_clocks else None
    logs = search_stored_logs(run, test.nodes, checkpoint.logs, checkpoint.fatal_log_patterns, checkpoint.log_sizes)
    searches = {
        HISTORY_CHECK: partial(check_stopped_history, workload, events, excuses, test.check_limit_s),
        "invariants": partial(_check_traces, test, checkpoint, run),
        LOGS: partial(_check_logs, checkpoint, logs),
        EXITS: partial(_rule_out_panics, logs),
    }
    checks: dict[str, Check] = {}
    undecided = [f"the check {name} had failed, but {_STOPPED}" for name in checkpoint.unconfirmed]
    for name, search in searches.items():
        try:
            checks[name] = known.checks.get(name) or search()
        except UndecidedError as error:
            undecided.append(str(error))
    checks |= known.checks

    despite_doubts = _apply_earlier_doubts(checks, known.excuses)
    failed = _select_failed(despite_doubts)
    if not failed:
        undecided += [despite_doubts[withdrawn].reason for withdrawn in _select_failed(checks)]
        if undecided:
            raise UndecidedError(undecided[0])
        return None
    deciding = next(iter(failed))
    end_s = events[-1].time / 1e9 if events else 0.0
    faults = fault_rows(events)
    return replace(
        known,
        verdict=Verdict.INVALID,
        reason=failed[deciding].reason,
        deciding_check=deciding,
        checks={**failed, RECOVERY: _NO_VIOLATION},
        untried=[_STOPPED],
        operations=count_operations(events),
        faults=faults,
        preceding_faults=list_preceding_faults(failed, faults, lambda _, failure: _date(failure)),
        excuses=[replace(excuse, end=min(excuse.end, max(end_s, excuse.begin))) for excuse in known.excuses],
    )


def _date(failure: CheckFailure) -> float:
    return failure.period.end_s if failure.period else math.inf


def _apply_earlier_doubts(checks: Mapping[str, Check], excuses: Sequence[Excuse]) -> dict[str, Check]:
    """Apply each doubt, unless it arose only after a violation was complete."""
    applied: dict[str, Check] = {}
    for name, check in checks.items():
        # The checkpoint has only such exits and log lines as came before any late doubt.
        end_s = min(map(_date, check.failures), default=math.inf) if name == HISTORY_CHECK else 0.0
        applied |= apply_doubts({name: check}, [excuse for excuse in excuses if excuse.begin <= end_s])
    return applied


def _select_failed(checks: Mapping[str, Check]) -> dict[str, Check]:
    return {name: check for name, check in checks.items() if check.verdict is Verdict.INVALID}


def check_stopped_history(
    workload: Workload, events: Sequence[Event], excuses: Sequence[Excuse] | None, limit_s: float
) -> Check:
    """Return an invalid check if no continuation of the events is valid, and otherwise an unknown one.

    Raises `UndecidedError` if the check cannot decide, for example because time runs out, or if a workload that needs
    a whole history rejects the events.
    """

    def check(history: History, budget: Budget) -> Result:
        return require_result(workload.check_prefix(history, budget))

    history = _drop_unsettled_reads(workload, build_history(events, excuses))
    result = check(history, Budget(seconds=limit_s))
    if result.verdict is Verdict.UNKNOWN and not result._lacks_operations:
        raise UndecidedError(result.reason)
    if result.verdict is not Verdict.INVALID:
        return _NO_VIOLATION
    if not workload.is_prefix_closed:
        raise UndecidedError(f"the workload {workload.name} rejects it, but does not set `is_prefix_closed`")
    return describe_result(result, history, events, (), check, limit_s)


def _drop_unsettled_reads(workload: Workload, history: History) -> History:
    """Return the history without the reads whose verdict later operations could change."""
    if isinstance(workload, HasLaggingReads):
        history = workload.drop_lagging_reads(history)
    if not any(op.f == FINAL_READ for op in history.columns.examples):
        return history
    # An indeterminate update may land until the last series of final reads begins, and that may be yet to come.
    unsettled = {op.key for op in history if op.status == "info" and op.f not in workload.reads}
    return history.part([index for index, op in enumerate(history) if op.f != FINAL_READ or op.key not in unsettled])


def measure_logs(run: Path, nodes: Sequence[str], logs: Sequence[str]) -> dict[str, int]:
    """Return the sizes of the logs that are in the run's directory, by paths such as `n1/node.log`."""
    sizes = {}
    for name in (f"{node}/{PurePosixPath(log).name}" for node in nodes for log in logs):
        with suppress(BadRecord, OSError):
            untrusted.require_file(require_inside(run, run / name))
            sizes[name] = (run / name).stat().st_size
    return sizes


def _check_traces(test: Test, checkpoint: Checkpoint, run: Path) -> Check:
    """Check Raft's invariants. Raises `UndecidedError` if a stored trace cannot be read."""
    if not checkpoint.has_traces:
        return _NO_VIOLATION
    origin = checkpoint.results.origin
    outcome = check_traces(run, test.nodes, origin)
    if outcome.is_unreadable:
        raise UndecidedError(outcome.reason)
    return describe_invariants(outcome, origin)


def _search_log(path: Path, size: int, patterns: Sequence[str]) -> SearchedLog:
    """Search the first `size` bytes of a stored log, whose middle may have been cut."""
    # Imported here, because simulated runs need none of its imports.
    from splitbrain.harness.agent.processes.supervisor import is_shortened, read_gap

    search = LogSearch(patterns)
    if size and is_shortened(path):
        search.omit("its middle was cut")
    with path.open("rb") as file:
        gap = read_gap(file)
        for begin, end in ((0, min(size, gap.begin)), (gap.end, size)):
            stream = Stream(gap.to_offset(begin))
            for offset in range(begin, end, CHUNK_BYTES):
                search.add_chunk(stream, os.pread(file.fileno(), min(CHUNK_BYTES, end - offset), offset))
            search.finish(stream)
    return search.report(())


def search_stored_logs(
    run: Path,
    nodes: Sequence[str],
    logs: Sequence[str],
    patterns: Sequence[str] = (),
    sizes: Mapping[str, int] | None = None,
) -> FetchedLogs:
    """Search the logs in a run's directory. With `sizes`, only so much of each counts; see `measure_logs`."""
    searched = defaultdict[str, dict[str, SearchedLog]](dict)
    for name, size in measure_logs(run, nodes, logs).items():
        node, _, log = name.partition("/")
        settled_size = size if sizes is None else min(size, sizes.get(name, 0))
        searched[node][log] = _search_log(run / name, settled_size, patterns)
    return FetchedLogs(run, searched)


def _rule_out_panics(logs: FetchedLogs) -> Check:
    """Raise `UndecidedError` if a log has a panic. Only the run could know whether it belongs to an allowed exit."""
    if panic := find_first_panic(logs):
        raise UndecidedError(f"{panic.node}/{panic.log} has a panic, but {_STOPPED}")
    return _NO_VIOLATION


def _check_logs(checkpoint: Checkpoint, logs: FetchedLogs) -> Check:
    """Judge the fatal lines. Raises `UndecidedError` unless all of the logs can be judged."""
    if not checkpoint.fatal_log_patterns or not logs.searched:
        return _NO_VIOLATION
    check = check_log_patterns(checkpoint.fatal_log_patterns, logs, checkpoint.results.excuses)
    # A run that was killed could not note where its logs have secrets, so no line of it may be quoted.
    if check.verdict is Verdict.UNKNOWN:
        raise UndecidedError("a part of its logs was not searched, or a fatal line may be due to a fault")
    if checkpoint.log_sizes is not None or not check.failures:
        return check
    violations = [each.violation for each in check.failures if isinstance(each.violation, DescribedViolation)]
    return failed_check([CheckFailure(f"{each.rule}: see {each.line}", "", each) for each in violations])
