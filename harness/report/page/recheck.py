"""Get the counterexample for a page: from the stored results, or else by checking the history."""

from __future__ import annotations

from splitbrain.checkers import formats
from splitbrain.checkers.budget import Budget, Meter
from splitbrain.checkers.history import History
from splitbrain.checkers.inference.ambiguity import check_and_confirm
from splitbrain.checkers.inference.check import AUTO, ModelCheck, ModelResult
from splitbrain.checkers.inference.initial import InitialValue
from splitbrain.checkers.isolation import IsolationAnomaly
from splitbrain.checkers.linearizability.counterexample import record
from splitbrain.checkers.models.model import ModelError
from splitbrain.checkers.result import Result, Verdict
from splitbrain.checkers.violation import Counterexample
from splitbrain.harness.stored_runs.run import SavedResults, SavedTest, convert_or_none
from splitbrain.harness.workloads import WORKLOADS

Example = Counterexample | IsolationAnomaly
CHECK_LIMIT_S = 120.0
_LIVE_CHECK_LIMIT_S = 2.0
"""The time limit for checking a run that is still in progress, whose page is rebuilt every few seconds."""


def find_counterexample(
    history: History, results: SavedResults | None, test: SavedTest, isolation: str | None
) -> Example | None:
    """Return the run's stored counterexample, or else search for one. The search is brief for a run without results.

    Return None if the run has results and its check `linearizable` did not fail, or if no counterexample is found.
    """
    if results is None:
        return extract_counterexample(_check_with_workload(history, _LIVE_CHECK_LIMIT_S, test, isolation))
    if "linearizable" not in list_failed_checks(results):
        return None
    saved = results.checks["linearizable"].violation
    if saved is None:
        return extract_counterexample(_check_with_workload(history, CHECK_LIMIT_S, test, isolation))
    return convert_or_none(saved, Counterexample) or convert_or_none(saved, IsolationAnomaly)


def extract_counterexample(result: Result) -> Example | None:
    """Return the result's linearizability violation in stored form, or else its isolation anomaly, or None."""
    return result.anomaly if result.violation is None else record.serialize_violation(result.violation)


def _check_with_workload(history: History, limit_s: float, test: SavedTest, isolation: str | None) -> Result:
    """Check a history with its workload's checker. User code is never imported: its model is inferred instead."""
    budget = Budget(seconds=limit_s)
    workload = test.workload
    if workload in WORKLOADS or workload in WORKLOADS.installed:
        instance = WORKLOADS.find(workload)()
        instance.isolation = isolation
        instance.consistency = test.consistency or instance.consistency
        return instance.check(history, budget)
    loaded = formats.LoadedHistory(history, "jsonl", keyed=False)
    return check_with_guessed_model(loaded, limit_s, test.consistency).result


def check_with_guessed_model(
    loaded: formats.LoadedHistory, limit_s: float, consistency: str | None = None
) -> ModelResult:
    """Check a history with the default options of `splitbrain check`."""
    meter = Meter(Budget(seconds=limit_s))
    try:
        return check_and_confirm(ModelCheck(loaded, AUTO, InitialValue(), meter, consistency=consistency))
    except ModelError as error:
        return build_refused_outcome(loaded.history, error)


def build_refused_outcome(history: History, error: ModelError) -> ModelResult:
    """Return the unknown outcome of a history that is ambiguous or fits no model. Its operations can still be shown."""
    return ModelResult(
        "", Result(verdict=Verdict.UNKNOWN, reason=str(error), engine="none", operations=len(history)), ()
    )


def list_failed_checks(results: SavedResults) -> list[str]:
    return [name for name, check in results.checks.items() if check.verdict is Verdict.INVALID]
