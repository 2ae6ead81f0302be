"""Run the checker of a model's properties, and turn what it finds into a result."""

from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import partial
from operator import attrgetter
from pathlib import PurePath
from typing import NamedTuple

from splitbrain.checkers.history import History
from splitbrain.checkers.history.clocks import WrongClock
from splitbrain.checkers.history.display import format_key, one_line, pluralize
from splitbrain.checkers.history.times import TimeSpan
from splitbrain.checkers.models import Model
from splitbrain.checkers.properties import eventual, eventual_register, log, total_queue
from splitbrain.checkers.properties.findings import Caveat, Contradiction, Finding, Undecided
from splitbrain.checkers.properties.watch import check as watch
from splitbrain.checkers.result import NONE_COMPLETED, Result, Verdict
from splitbrain.checkers.violation import Violation

ENGINE = "properties"
WHY = "the model requires no linearization"


class _Checker(NamedTuple):
    """The checker of one property.

    If `find` yields no finding, `claim` holds. It stops at a key's first violation, unless it `finds_all` kinds.
    """

    find: Callable[[History, Model], Iterator[Finding | Caveat]]
    claim: str
    finds_all: bool = False


_CHECKERS = {
    "total-queue": _Checker(
        total_queue.find_violations,
        "every acknowledged value was delivered, and no value that no process tried to enqueue; order was not checked",
    ),
    "log": _Checker(
        log.find_violations,
        "every acknowledged record was polled, no offsets conflict, and no process saw a record duplicated, skipped or "
        "out of order; the order of appends by different processes was not checked",
    ),
    "watch": _Checker(watch.find_violations, "all replies agree on one log of revisions", finds_all=True),
    "eventual-set": _Checker(
        eventual.find_set_violations,
        "the final reads have every acknowledged element; earlier reads could be stale",
    ),
    "eventual-register": _Checker(
        eventual_register.find_violations,
        "the final reads of each key agree on the outcome of one of its updates; earlier reads could be stale",
        finds_all=True,
    ),
    "eventual-counter": _Checker(
        eventual.find_counter_violations,
        "the final reads count every acknowledged addition once; earlier reads could be stale",
    ),
}


class PropertyViolation(Violation):
    """A violation whose `window` holds the operations that prove it, and whose `prefix` is the whole history."""

    @property
    def misfit(self) -> str:
        """Just `statement`, since no operation was to be placed in an order."""
        return self.statement


def check_properties(history: History, model: Model, all_keys: bool) -> Result:
    """Return the result for a model of `properties`. May stop at the first invalid key unless `all_keys`.

    Raises ModelError for a malformed operation, and BudgetExceededError.
    """
    checker = _CHECKERS[model.datatype]
    size = len(history)
    contradictions: list[Contradiction] = []
    undecided: list[Undecided] = []
    excuses: list[WrongClock] = []
    claim = checker.claim
    for finding in checker.find(history, model):
        if isinstance(finding, Caveat):
            claim += f"; {finding.clause}"
            excuses += finding.excuses
        elif isinstance(finding, Undecided):
            undecided.append(finding)
        else:
            contradictions.append(finding)
            if not (all_keys or checker.finds_all):
                break

    result = partial(Result, engine=ENGINE, why=WHY, operations=size, _excuses=tuple(excuses))
    if contradictions:
        kinds = {contradiction.anomaly: contradiction for contradiction in reversed(contradictions)}
        first, *others = (_build_violation(c, history, model) for c in contradictions if kinds[c.anomaly] is c)
        violation = replace(first, others=tuple(others) if checker.finds_all else None)
        count = len({contradiction.key for contradiction in contradictions})
        reason = violation.statement + (f" {count} keys are invalid." if count > 1 else "")
        return result(verdict=Verdict.INVALID, reason=reason, violation=violation, key=violation.key)
    if not any(op.status == "ok" for op in history.columns.examples):
        return result(verdict=Verdict.UNKNOWN, reason=NONE_COMPLETED, _lacks_operations=True)
    if undecided:
        key, reason, lacks_operations = min(undecided, key=attrgetter("lacks_operations"))
        reason = reason if key is None else f"key {format_key(key)}: {reason}"
        return result(verdict=Verdict.UNKNOWN, reason=one_line(reason), _lacks_operations=lacks_operations)
    return result(verdict=Verdict.VALID, reason=f"{claim} ({size} {pluralize('operation', size)})")


def _build_violation(contradiction: Contradiction, history: History, model: Model) -> Violation:
    key, anomaly, sentence, blocked, others = contradiction
    operations = history.operations
    window = {op.call_rank: op for op in (*others, blocked)}
    where = f" ({PurePath(history.source).name}:{blocked.line})" if blocked.line else ""
    return PropertyViolation(
        key=key,
        blocked=blocked,
        states=(),
        prefix=operations,
        window=tuple(window[rank] for rank in sorted(window)),
        sentence=one_line(sentence + where),
        judge=model,
        span=TimeSpan(operations[0].call_time or 0, operations[-1].call_time or 0),
        anomaly=anomaly,
    )
