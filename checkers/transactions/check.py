"""Decide which isolation levels a history of transactions satisfies, from the strongest down.

A level holds once an order of the transactions was replayed, and then so do all that it implies. It is ruled out by an
anomaly, whose every sentence was checked against the recorded operations. Anything else is undecided.
"""

from collections.abc import Sequence
from dataclasses import replace

import msgspec

from splitbrain.checkers.budget import BudgetExceededError, Meter
from splitbrain.checkers.history import History
from splitbrain.checkers.history.columnar.events import OK
from splitbrain.checkers.jit.backend import Backend, Integers
from splitbrain.checkers.jit.loader import JIT_MIN_OPERATIONS, get_python_backend, load_numba_backend
from splitbrain.checkers.models import Model
from splitbrain.checkers.models.transactions import LIST_APPEND, RW_REGISTER, built_in_name
from splitbrain.checkers.models.type_mismatch import MistypedReply
from splitbrain.checkers.result import Isolation, IsolationAnomaly, Result, Verdict
from splitbrain.checkers.transactions.anomalies import Proofs, of_corrupt_read
from splitbrain.checkers.transactions.graph import LevelGraph
from splitbrain.checkers.transactions.kernels.dependencies import RW
from splitbrain.checkers.transactions.levels import (
    CYCLES,
    LEVELS,
    READ_UNCOMMITTED,
    STRICT_SERIALIZABLE,
    Level,
    level_named,
)
from splitbrain.checkers.transactions.table import Transactions, require_budget

ENGINE = "transactions"
SEARCH_STEPS, SEARCH_STEPS_MORE = 1_000_000, 500  # for one level; per transaction
_SHARE = 0.2  # of the time that is left, for the search of a level that nobody asked about


def check_isolation(
    history: History, model: str, isolation: str | None, meter: Meter, loops: Backend | None = None
) -> Result:
    """Return whether the history satisfies the level, by default the strongest. Raises ModelError.

    O(n) for lists, unless appends that nobody read must be put in order for snapshot isolation.
    """
    asked = STRICT_SERIALIZABLE if isolation is None else level_named(isolation)
    loops = loops or (load_numba_backend() if len(history) >= JIT_MIN_OPERATIONS else None) or get_python_backend()
    unknown = Result(verdict=Verdict.UNKNOWN, reason="", engine=ENGINE, operations=len(history))
    try:
        transactions = Transactions(history, model == LIST_APPEND, loops, meter)
    except BudgetExceededError as spent:
        return replace(unknown, reason=f"{spent} before the dependencies were known")
    table = transactions.table
    if not any(table.status[owner] == OK for owner in table.transaction):
        return replace(unknown, reason="no transaction succeeded")
    return _Findings(transactions, asked, meter).result(unknown)


def with_corrupt_read(
    result: Result, history: History, model: Model, isolation: str | None, reply: MistypedReply
) -> Result:
    """Return the result of a history with a corrupt read, given its result without that read."""
    name, asked = built_in_name(model), STRICT_SERIALIZABLE if isolation is None else level_named(isolation)
    garbage = of_corrupt_read(history, name == LIST_APPEND, reply)
    anomalies = _one_of_each([garbage, *(result.isolation.anomalies if result.isolation else ())])
    return _invalid(history, Isolation(model=name, level=asked.name, strongest=[], undecided=[], anomalies=anomalies))


def _invalid(history: History, isolation: Isolation) -> Result:
    anomaly = isolation.violation
    assert anomaly is not None, "the level is ruled out"
    reason = f"not {isolation.level}. {anomaly.title}: {anomaly.sentence}. {isolation.summary}."
    return Result(verdict=Verdict.INVALID, reason=reason, engine=ENGINE, operations=len(history), isolation=isolation)


class _Findings:
    def __init__(self, transactions: Transactions, asked: Level, meter: Meter) -> None:
        self._transactions, self._asked, self._meter = transactions, asked, meter
        self._proofs = Proofs(transactions)
        self._anomalies = list(self._proofs.of_flaws())
        self._witnesses: dict[Level, tuple[Integers, Integers]] = {}
        self._given_up: dict[Level, str] = {}
        for level in LEVELS:
            # The first graph has the cycles of all levels, which are worth knowing of beside a flawed read.
            if self._is_open(READ_UNCOMMITTED if level is STRICT_SERIALIZABLE else level):
                try:
                    self._decide(level)
                except BudgetExceededError as spent:
                    self._given_up[level] = str(spent)
        may_have_failed = any(status != OK for status in transactions.loops.writable_view(transactions.table.status))
        if not self._witnesses and (self._is_open(READ_UNCOMMITTED) or may_have_failed):
            try:
                self._allow_dirty_reads()
            except BudgetExceededError as spent:
                self._given_up[READ_UNCOMMITTED] = str(spent)

    def _allow_dirty_reads(self) -> None:
        """Decide read-uncommitted again, ignoring the writes that may have been rolled back after they were read."""
        level, clean = READ_UNCOMMITTED, self._transactions
        self._anomalies = [
            msgspec.structs.replace(one, rules_out=[name for name in one.rules_out if name != level.name])
            for one in self._anomalies
        ]
        self._transactions = Transactions(clean.history, clean.table.are_lists, clean.loops, self._meter, dirty=True)
        self._proofs = Proofs(self._transactions)
        self._anomalies += self._proofs.of_flaws(level)
        if self._is_open(level):
            self._decide(level)

    def _is_open(self, level: Level) -> bool:
        holds = any(stronger.implies(level) for stronger in self._witnesses)
        return not holds and not any(level.name in anomaly.rules_out for anomaly in self._anomalies)

    def _decide(self, level: Level) -> None:
        require_budget(self._meter)
        graph = LevelGraph(self._transactions, level)
        if graph.has_cycle:
            pairs = graph.cycles_of_two() if level is STRICT_SERIALIZABLE else []
            self._anomalies += [*map(self._proofs.of_cycle, pairs)] or [self._proofs.of_cycle(*graph.shortest_cycle())]
        # In a serial order, appends that nobody read may stand in any order.
        must_order_writes = level.snapshots if self._transactions.table.are_lists else level.last_kind == RW
        if self._is_open(level) and must_order_writes:
            from splitbrain.checkers.transactions.version_order import Search

            if cycles := Search(graph, self._allowance(level)).refutation():
                self._anomalies.append(self._proofs.of_cases(cycles))
        if self._is_open(level) and (level is not READ_UNCOMMITTED or self._transactions.is_dirty):
            self._witnesses[level] = graph.replayed()

    def _allowance(self, level: Level) -> Meter:
        """Return the meter of a search. The level that was asked about may use all of a budget that the user set."""
        meter, steps = self._meter, SEARCH_STEPS + SEARCH_STEPS_MORE * len(self._transactions.history)
        if level is self._asked and (meter.budget.seconds is not None or meter.budget.steps is not None):
            return meter
        return meter.part(steps=meter.at_most(steps), share=_SHARE)

    def result(self, unknown: Result) -> Result:
        asked, history = self._asked, self._transactions.history
        found = Isolation(
            model=LIST_APPEND if self._transactions.table.are_lists else RW_REGISTER,
            level=asked.name,
            strongest=[level.name for level in self._witnesses],
            undecided=[level.name for level in LEVELS if self._is_open(level)],
            anomalies=_one_of_each(self._anomalies),
        )
        unknown = replace(unknown, isolation=found)
        if found.violation is not None:
            return _invalid(history, found)
        level = next((level for level in self._witnesses if level.implies(asked)), None)
        if level is None:
            reason = f"{asked.name} is undecided: {self._given_up[asked]}; a longer time limit may decide it"
            return replace(unknown, reason=f"{reason}. {found.summary}.")
        schedule, commits = map(self._transactions.loops.to_words, self._witnesses[level])
        order = "snapshots and commits" if level.snapshots else "serial order" if level.last_kind == RW else "commits"
        reason = f"{asked.name}, {len(history)} transaction{'s' * (len(history) != 1)} ({order} replayed)"
        if level is not STRICT_SERIALIZABLE or level is not asked:
            reason += f". {found.summary}."
        return replace(unknown, verdict=Verdict.VALID, reason=reason, witness=history.at(commits), schedule=schedule)


def _one_of_each(anomalies: Sequence[IsolationAnomaly]) -> list[IsolationAnomaly]:
    """Return one anomaly of each name, the gravest first."""

    def gravity(anomaly: IsolationAnomaly) -> tuple[int, bool, int]:
        rank = next((place for place, name in enumerate(CYCLES) if anomaly.rule.startswith(name)), -1)
        return -len(anomaly.rules_out), bool(anomaly.cases), rank

    found: dict[str, IsolationAnomaly] = {}
    for anomaly in sorted(anomalies, key=gravity):
        found.setdefault(anomaly.rule, anomaly)
    return list(found.values())
