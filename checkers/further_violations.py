"""Find one violation of each kind in a history that is not linearizable, so that one bug cannot hide another.

`check` stops at the first violation. Here each key is checked again without the anomaly that was found, until the
remainder is linearizable. Every violation comes from `check`, so each is confirmed.
"""

from collections.abc import Sequence
from dataclasses import replace
from typing import NamedTuple

from splitbrain.checkers.anomalies.diagnosis import Diagnoser, KeyAnomalies
from splitbrain.checkers.anomalies.signature import BrokenRule, find_violated_rule
from splitbrain.checkers.api import check_source
from splitbrain.checkers.budget import BudgetExceededError, Meter, interruptible_by
from splitbrain.checkers.history import History
from splitbrain.checkers.linearizability.keys import has_completed_operation
from splitbrain.checkers.models import ModelError
from splitbrain.checkers.models.validation import wrap_model
from splitbrain.checkers.result import Result, Verdict
from splitbrain.checkers.violation import Violation, ViolationSource

MAX_ROUNDS = 10
"""The maximum number of checks per key. Unnamed anomalies are removed one at a time, and each slows the next check."""

MAX_STEPS_PER_ROUND = 1_000_000
MAX_STEPS_PER_OPERATION = 100


class Violations(NamedTuple):
    """One violation for each rule and shape. If `is_complete`, the history has no other kind."""

    violations: Sequence[Violation]
    is_complete: bool


def find_all_violations(result: Result, meter: Meter, fault_times: Sequence[float] = ()) -> Violations:
    """Return the violations of the history that the result is about, beginning with the result's own.

    `fault_times` are the times at which faults began or ended, in ascending order. The list is marked incomplete if the
    budget or MAX_ROUNDS runs out, or if the model raises ModelError.
    """
    first = result.violation
    assert first is not None, "the result has a violation"
    if first.others is not None:
        return Violations([first, *first.others], is_complete=True)
    if first.source is None:  # made by a user, not by `check`
        return Violations([first], is_complete=False)
    valid_keys = {part.key for part in result.keys if part.verdict is Verdict.VALID}
    search = _Search(first.source, meter, fault_times)
    try:
        with interruptible_by(meter):
            search.check_key(search.diagnoser.keys[first.key], first)
            for key, anomalies in search.diagnoser.keys.items():
                if key != first.key and key not in valid_keys:
                    search.check_key(anomalies)
    except (BudgetExceededError, ModelError):  # a user's model may reject what no engine had reached before
        search.is_complete = False
    return Violations(list(search.violations.values()) or [first], search.is_complete)


class _Search:
    def __init__(self, source: ViolationSource, meter: Meter, fault_times: Sequence[float]) -> None:
        self.diagnoser = Diagnoser(source, fault_times)
        self.violations: dict[BrokenRule, Violation] = {}
        self.is_complete = True
        self._source = source
        self._meter = meter

    def check_key(self, anomalies: KeyAnomalies, violation: Violation | None = None) -> None:
        """Add the violations of one key. `violation` is its first, if that is known.

        Clears `is_complete` if a check is undecided or MAX_ROUNDS are used up.
        """
        remainder = anomalies.original
        for _ in range(MAX_ROUNDS):
            if violation is None:
                history = History(remainder.ops, self._source.history.source)
                if not has_completed_operation(history, remainder.model):
                    return
                meter = self._meter.part(steps=MAX_STEPS_PER_ROUND + MAX_STEPS_PER_OPERATION * len(history))
                result = check_source(ViolationSource(history, wrap_model(remainder.model), self._source.survey), meter)
                if result.verdict is Verdict.VALID:
                    return
                if (violation := result.violation) is None:
                    break
            violation = self.diagnoser.diagnose(replace(violation, source=self._source))
            self.violations.setdefault(find_violated_rule(violation), violation)
            remainder = anomalies.remove(violation, remainder)
            violation = None
        self.is_complete = False
