"""Decide which isolation levels a history of transactions satisfies, from the strongest down.

A level holds once an order of the transactions has been replayed, and so do all levels that it implies. A level is
ruled out by an anomaly whose proof has been verified against the recorded operations. Any other level is undecided.
"""

from collections.abc import Sequence
from dataclasses import replace

import msgspec

from splitbrain.checkers.budget import BudgetExceededError, Meter
from splitbrain.checkers.history import History
from splitbrain.checkers.history.columnar.codes import OK
from splitbrain.checkers.kernels.words import Words
from splitbrain.checkers.models import Model
from splitbrain.checkers.models.find_mistyped_replies import MistypedReply
from splitbrain.checkers.models.transactions import LIST_APPEND, RW_REGISTER, built_in_name
from splitbrain.checkers.result import Isolation, IsolationAnomaly, Result, Verdict
from splitbrain.checkers.transactions.build_integer_table import require_budget
from splitbrain.checkers.transactions.explain_anomalies import ProofBuilder, explain_corrupt_read
from splitbrain.checkers.transactions.graph import LevelGraph
from splitbrain.checkers.transactions.infer_dependencies import Transactions
from splitbrain.checkers.transactions.kernels.read_flaws_and_dependencies import RW
from splitbrain.checkers.transactions.levels import (
    CYCLE_NAMES,
    LEVELS,
    READ_UNCOMMITTED,
    STRICT_SERIALIZABLE,
    Level,
    get_level,
)

ENGINE = "transactions"
SEARCH_STEPS, SEARCH_STEPS_PER_TRANSACTION = 1_000_000, 500  # the step budget of the search, for each level
_SEARCH_TIME_SHARE = 0.2  # of the remaining time, for a search that does not get the whole budget


def check_isolation(history: History, model: str, isolation: str | None, meter: Meter) -> Result:
    """Check whether the history satisfies an isolation level, by default the strongest. Raises ModelError.

    O(n) for lists, unless snapshot isolation requires ordering appends that no transaction read. The result also covers
    the other levels. The verdict is unknown if no transaction succeeded, or if the budget runs out first.
    """
    requested = STRICT_SERIALIZABLE if isolation is None else get_level(isolation)
    unknown = Result(verdict=Verdict.UNKNOWN, reason="", engine=ENGINE, operations=len(history))
    try:
        transactions = Transactions(history, model == LIST_APPEND, meter)
    except BudgetExceededError as error:
        return replace(unknown, reason=f"{error} before the dependencies were known")
    table = transactions.table
    status = memoryview(table.status)
    if not any(status[owner] == OK for owner in memoryview(table.transaction)):
        return replace(unknown, reason="no transaction succeeded")
    return _LevelChecker(transactions, requested, meter).build_result(unknown)


def with_corrupt_read(
    result: Result, history: History, model: Model, isolation: str | None, reply: MistypedReply
) -> Result:
    """Return the result of a history with a corrupt read, given its result without that read."""
    name, requested = built_in_name(model), STRICT_SERIALIZABLE if isolation is None else get_level(isolation)
    garbage = explain_corrupt_read(history, name == LIST_APPEND, reply)
    anomalies = _deduplicate_anomalies([garbage, *(result.isolation.anomalies if result.isolation else ())])
    return _build_invalid_result(
        history, Isolation(model=name, level=requested.name, strongest=[], undecided=[], anomalies=anomalies)
    )


def _build_invalid_result(history: History, isolation: Isolation) -> Result:
    anomaly = isolation.violation
    assert anomaly is not None, "the level is ruled out"
    reason = f"not {isolation.level}. {anomaly.title}: {anomaly.sentence}. {isolation.summary}."
    return Result(verdict=Verdict.INVALID, reason=reason, engine=ENGINE, operations=len(history), isolation=isolation)


class _LevelChecker:
    """Decides every level on construction, collecting a witness or an anomaly for each."""

    def __init__(self, transactions: Transactions, requested: Level, meter: Meter) -> None:
        self._transactions, self._requested, self._meter = transactions, requested, meter
        self._proofs = ProofBuilder(transactions)
        self._anomalies = list(self._proofs.explain_flawed_reads())
        self._witnesses: dict[Level, tuple[Words, Words]] = {}
        self._budget_errors: dict[Level, str] = {}
        for level in LEVELS:
            # The first graph has the cycles of all levels, which are worth reporting even after a flawed read.
            if self._is_undecided(READ_UNCOMMITTED if level is STRICT_SERIALIZABLE else level):
                try:
                    self._decide(level)
                except BudgetExceededError as error:
                    self._budget_errors[level] = str(error)
        may_have_failed = any(status != OK for status in memoryview(transactions.table.status))
        if not self._witnesses and (self._is_undecided(READ_UNCOMMITTED) or may_have_failed):
            try:
                self._allow_dirty_reads()
            except BudgetExceededError as error:
                self._budget_errors[READ_UNCOMMITTED] = str(error)

    def _allow_dirty_reads(self) -> None:
        """Decide read-uncommitted again, ignoring the writes that may have been rolled back after they were read.

        Earlier anomalies no longer rule out that level, and `_transactions` is replaced by its dirty variant.
        """
        level, clean = READ_UNCOMMITTED, self._transactions
        self._anomalies = [
            msgspec.structs.replace(anomaly, rules_out=[name for name in anomaly.rules_out if name != level.name])
            for anomaly in self._anomalies
        ]
        self._transactions = Transactions(clean.history, clean.table.are_lists, self._meter, dirty=True)
        self._proofs = ProofBuilder(self._transactions)
        self._anomalies += self._proofs.explain_flawed_reads(level)
        if self._is_undecided(level):
            self._decide(level)

    def _is_undecided(self, level: Level) -> bool:
        """Return whether no witness proves the level, and no anomaly rules it out."""
        holds = any(stronger.implies(level) for stronger in self._witnesses)
        return not holds and not any(level.name in anomaly.rules_out for anomaly in self._anomalies)

    def _decide(self, level: Level) -> None:
        """Find and store anomalies or a witness for the level. Raises BudgetExceededError.

        Searches for an order of the writes if the level needs one. Read-uncommitted gets a witness only from
        `_allow_dirty_reads`.
        """
        require_budget(self._meter)
        graph = LevelGraph(self._transactions, level)
        if graph.has_cycle:
            pairs = graph.find_two_cycles() if level is STRICT_SERIALIZABLE else []
            self._anomalies += [*map(self._proofs.explain_cycle, pairs)] or [
                self._proofs.explain_cycle(*graph.find_shortest_cycle())
            ]
        # In a serial order, appends that no transaction read may come in any order.
        must_order_writes = level.snapshots if self._transactions.table.are_lists else level.last_kind == RW
        if self._is_undecided(level) and must_order_writes:
            from splitbrain.checkers.transactions.version_order_search import VersionOrderSearch

            if cycles := VersionOrderSearch(graph, self._create_search_meter(level)).find_unavoidable_cycles():
                self._anomalies.append(self._proofs.explain_cases(cycles))
        if self._is_undecided(level) and (level is not READ_UNCOMMITTED or self._transactions.is_dirty):
            self._witnesses[level] = graph.replay_order()

    def _create_search_meter(self, level: Level) -> Meter:
        """Return the meter for a search. The requested level may use the whole budget, if the user set one."""
        meter, steps = self._meter, SEARCH_STEPS + SEARCH_STEPS_PER_TRANSACTION * len(self._transactions.history)
        if level is self._requested and (meter.budget.seconds is not None or meter.budget.steps is not None):
            return meter
        return meter.part(steps=meter.at_most(steps), share=_SEARCH_TIME_SHARE)

    def build_result(self, unknown: Result) -> Result:
        """Return the result for the requested level. `unknown` supplies the fields that all verdicts share."""
        requested, history = self._requested, self._transactions.history
        isolation = Isolation(
            model=LIST_APPEND if self._transactions.table.are_lists else RW_REGISTER,
            level=requested.name,
            strongest=[level.name for level in self._witnesses],
            undecided=[level.name for level in LEVELS if self._is_undecided(level)],
            anomalies=_deduplicate_anomalies(self._anomalies),
        )
        unknown = replace(unknown, isolation=isolation)
        if isolation.violation is not None:
            return _build_invalid_result(history, isolation)
        level = next((level for level in self._witnesses if level.implies(requested)), None)
        if level is None:
            reason = (
                f"{requested.name} is undecided: {self._budget_errors[requested]}; a longer time limit may decide it"
            )
            return replace(unknown, reason=f"{reason}. {isolation.summary}.")
        schedule, commits = self._witnesses[level]
        order = "snapshots and commits" if level.snapshots else "serial order" if level.last_kind == RW else "commits"
        reason = f"{requested.name}, {len(history)} transaction{'s' * (len(history) != 1)} ({order} replayed)"
        if level is not STRICT_SERIALIZABLE or level is not requested:
            reason += f". {isolation.summary}."
        return replace(unknown, verdict=Verdict.VALID, reason=reason, witness=history.at(commits), schedule=schedule)


def _deduplicate_anomalies(anomalies: Sequence[IsolationAnomaly]) -> list[IsolationAnomaly]:
    """Return one anomaly of each name, the most severe first."""

    def severity(anomaly: IsolationAnomaly) -> tuple[int, bool, int]:
        rank = next((index for index, name in enumerate(CYCLE_NAMES) if anomaly.rule.startswith(name)), -1)
        return -len(anomaly.rules_out), bool(anomaly.cases), rank

    by_rule: dict[str, IsolationAnomaly] = {}
    for anomaly in sorted(anomalies, key=severity):
        by_rule.setdefault(anomaly.rule, anomaly)
    return list(by_rule.values())
