"""Decide which isolation levels a history of transactions satisfies, from the strongest down.

A level holds once an order of the transactions has been replayed, and so do all levels that it implies. A level is
ruled out by an anomaly whose proof has been verified against the recorded operations. Any other level is undecided.
"""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from typing import NamedTuple, cast

import msgspec

from splitbrain.checkers.budget import BudgetExceededError, Meter
from splitbrain.checkers.history import History
from splitbrain.checkers.history.columnar.codes import OK
from splitbrain.checkers.history.display import pluralize
from splitbrain.checkers.isolation import Isolation, IsolationAnomaly
from splitbrain.checkers.kernels.c_types import Words
from splitbrain.checkers.models import Model
from splitbrain.checkers.models.hooks import hooks_of
from splitbrain.checkers.models.predicate import PREDICATE
from splitbrain.checkers.models.replies.types import MistypedReply
from splitbrain.checkers.models.transactions import LIST_APPEND, RW_REGISTER, Store
from splitbrain.checkers.result import Result, Verdict, lack_operations
from splitbrain.checkers.transactions.anomalies import ProofBuilder, explain_corrupt_read
from splitbrain.checkers.transactions.dependencies import Transactions, require_budget
from splitbrain.checkers.transactions.graph import LevelGraph
from splitbrain.checkers.transactions.kernels.dependencies import PROCESS, REALTIME, RW, WR
from splitbrain.checkers.transactions.levels import (
    CYCLE_NAMES,
    NO_READS,
    READ_UNCOMMITTED,
    STRICT_SERIALIZABLE,
    Level,
    RequestedLevel,
    parse_level,
)
from splitbrain.checkers.transactions.predicates import PredicateProofs, PredicateTransactions

ENGINE = "transactions"

# The budget of the search, for each level.
SEARCH_STEPS = 1_000_000
SEARCH_STEPS_PER_TRANSACTION = 500
_SEARCH_TIME_SHARE = 0.2  # of the remaining time, for a search that does not get the whole budget
_TRIAL_TIME_SHARE = 0.5  # of a search's time, for the orders in which commits respect real time
_MORE_TIME_HINT = "a longer time limit may decide it"


class _Encoding(NamedTuple):
    """How the steps of a model become a table, and how its anomalies are explained."""

    are_lists: bool
    transactions: type[Transactions] = Transactions
    proofs: type[ProofBuilder] = ProofBuilder
    has_predicates: bool = False


_ENCODINGS = {
    LIST_APPEND: _Encoding(are_lists=True),
    RW_REGISTER: _Encoding(are_lists=False),
    PREDICATE: _Encoding(True, PredicateTransactions, PredicateProofs, has_predicates=True),
}


def check_transactions(history: History, model: Model, isolation: str | None, meter: Meter) -> Result:
    """Return the result of `check_isolation` for a model that has isolation levels."""
    return check_isolation(history, hooks_of(model).transaction_model, isolation, meter, cast(Store, model.initial))


def check_isolation(
    history: History, model: str, isolation: str | None, meter: Meter, initial: Store = frozenset()
) -> Result:
    """Check whether the history satisfies an isolation level, by default the strongest. Raises ModelError.

    O(n) for lists, unless snapshot isolation requires ordering appends that no transaction read. The result also covers
    the other levels. The verdict is unknown if no transaction succeeded, or if the budget runs out first.
    """
    encoding = _ENCODINGS[model]
    requested = parse_level(isolation, encoding.has_predicates)
    unknown = Result(verdict=Verdict.UNKNOWN, reason="", engine=ENGINE, operations=len(history))
    try:
        transactions = encoding.transactions(history, encoding.are_lists, meter, initial)
    except BudgetExceededError as error:
        return replace(unknown, reason=f"{error} before the dependencies were known")
    table = transactions.table
    status = memoryview(table.status)
    if not any(status[owner] == OK for owner in memoryview(table.transaction)):
        return lack_operations(unknown, "no transaction succeeded")
    return _LevelChecker(model, transactions, requested, meter).build_result()


def with_corrupt_read(
    result: Result, history: History, model: Model, isolation: str | None, reply: MistypedReply
) -> Result:
    """Return the result of a history with a corrupt read, given its result without that read."""
    name = hooks_of(model).transaction_model
    requested = parse_level(isolation)
    garbage = explain_corrupt_read(history, name == LIST_APPEND, reply, requested)
    others = result.isolation.anomalies if result.isolation else ()
    anomalies = _deduplicate_anomalies([garbage, *others])
    undecided = [] if requested.necessary else [requested.name]
    levels = Isolation(model=name, level=requested.name, strongest=[], undecided=undecided, anomalies=anomalies)
    return _build_result_without_witness(history, requested, levels, _describe_bounds(requested))


def _build_result_without_witness(
    history: History, requested: RequestedLevel, isolation: Isolation, why_undecided: str
) -> Result:
    """Return the invalid result if an anomaly rules out the requested level, and otherwise the unknown one."""
    if (anomaly := isolation.violation) is None:
        verdict = Verdict.UNKNOWN
        reason = f"{requested.title} is undecided: {why_undecided}"
    else:
        verdict = Verdict.INVALID
        reason = f"not {requested.title}. {anomaly.title}: {anomaly.sentence}"
    reason = f"{reason}. {isolation.summary}."
    return Result(verdict=verdict, reason=reason, engine=ENGINE, operations=len(history), isolation=isolation)


def _describe_bounds(requested: RequestedLevel) -> str:
    """Return the explanation for an undecided level that has no check of its own."""
    fails = f", or if {requested.necessary.name} is violated" if requested.necessary else ""
    return f"it has no check of its own, and is decided only if {requested.sufficient.name} holds{fails}"


def _find_levels_without_their_order(history: History, levels: Sequence[Level]) -> dict[Level, str]:
    """Return the levels that need an order which was not recorded, each with an explanation."""
    missing = {}
    if not history.has_real_time:
        missing[REALTIME] = "the history has no invocations, so real-time order is unknown"
    if not history.has_sessions:
        missing[PROCESS] = "the history has no processes, so session order is unknown"
    advice = "record them, or choose a level without that order, such as --isolation"
    return {
        level: f"{missing[level.time]}; {advice} {'snapshot-isolation' if level.snapshots else 'serializable'}"
        for level in levels
        if level.time in missing
    }


class _LevelChecker:
    """A checker that decides every level on construction, collecting a witness or an anomaly for each."""

    def __init__(self, model: str, transactions: Transactions, requested: RequestedLevel, meter: Meter) -> None:
        self._model = model
        self._encoding = _ENCODINGS[model]
        self._transactions = transactions
        self._requested = requested
        self._meter = meter
        self._search_steps = SEARCH_STEPS + SEARCH_STEPS_PER_TRANSACTION * len(transactions.history)
        self._proofs = self._encoding.proofs(transactions, requested)
        self._anomalies = list(self._proofs.explain_flawed_reads())
        self._witnesses: dict[Level, tuple[Words, Words]] = {}
        self._obstacles: dict[Level, str] = {}  # why a level is undecided
        self._obstacles |= _find_levels_without_their_order(transactions.history, requested.levels)
        levels = [level for level in requested.levels if level not in self._obstacles]
        self._first_level = levels[0]
        for level in levels:
            # The first graph has the cycles of all levels, which are worth reporting even after a flawed read.
            if self._is_undecided(READ_UNCOMMITTED if level is self._first_level else level):
                try:
                    self._decide(level)
                except BudgetExceededError as error:
                    self._obstacles[level] = f"{error}; {_MORE_TIME_HINT}"
        may_have_failed = any(status != OK for status in memoryview(transactions.table.status))
        if not self._witnesses and (self._is_undecided(READ_UNCOMMITTED) or may_have_failed):
            try:
                self._allow_dirty_reads()
            except BudgetExceededError as error:
                self._obstacles[READ_UNCOMMITTED] = f"{error}; {_MORE_TIME_HINT}"

    def _allow_dirty_reads(self) -> None:
        """Decide read-uncommitted again, ignoring the writes that may have been rolled back after they were read.

        Earlier anomalies no longer rule out that level, and `_transactions` is replaced by its dirty variant.
        """
        level = READ_UNCOMMITTED
        clean = self._transactions
        reopened = self._requested.list_ruled_out(lambda other: other is level)
        self._anomalies = [
            msgspec.structs.replace(anomaly, rules_out=[name for name in anomaly.rules_out if name not in reopened])
            for anomaly in self._anomalies
        ]
        self._transactions = type(clean)(clean.history, clean.table.are_lists, self._meter, clean.initial, dirty=True)
        self._proofs = self._encoding.proofs(self._transactions, self._requested)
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
            pairs = graph.find_two_cycles() if level is self._first_level else []
            self._anomalies += [*map(self._proofs.explain_cycle, pairs)] or [
                self._proofs.explain_cycle(*graph.find_shortest_cycle())
            ]
        # In a serial order, appends that no transaction read may come in any order.
        must_order_writes = level.snapshots if self._transactions.table.are_lists else level.last_kind == RW
        if self._is_undecided(level) and must_order_writes and self._transactions.has_write_conflicts:
            graph = self._order_writes(graph)
        if self._is_undecided(level) and level.last_kind == WR and level.atomic_for != NO_READS:
            self._decide_atomic_visibility(graph)
        if self._is_undecided(level) and (level is not READ_UNCOMMITTED or self._transactions.is_dirty):
            self._witnesses[level] = graph.replay_order()

    def _order_writes(self, graph: LevelGraph) -> LevelGraph:
        """Return a graph whose order has the writes of each key in sequence, or else store an anomaly.

        Without real time, any two writes of a register may come in either order. But databases commit a write while
        its client waits, and only their snapshots lag, so the search first tries the far fewer orders of that kind.
        """
        from splitbrain.checkers.transactions.search import VersionOrderSearch

        level = graph.level
        meter = self._create_search_meter(graph.level)
        if level.time != REALTIME and not self._transactions.table.are_lists:
            stricter = LevelGraph(self._transactions, level, commits_in_real_time_order=True)
            trial_meter = meter.part(steps=meter.at_most(self._search_steps), share=_TRIAL_TIME_SHARE)
            with suppress(BudgetExceededError):
                if not (stricter.has_cycle or VersionOrderSearch(stricter, trial_meter).find_unavoidable_cycles()):
                    return stricter
        if cycles := VersionOrderSearch(graph, meter).find_unavoidable_cycles():
            self._anomalies.append(self._proofs.explain_cases(cycles))
        return graph

    def _decide_atomic_visibility(self, graph: LevelGraph) -> None:
        """Store an anomaly or a witness for read-atomic or monotonic-atomic-view, given its acyclic graph."""
        from splitbrain.checkers.transactions.visibility import AtomicVisibility

        visibility = AtomicVisibility(graph)
        if cycles := visibility.find_unavoidable_cycles():
            is_direct = len(cycles) == 1
            self._anomalies.append(
                self._proofs.explain_cycle(cycles[0]) if is_direct else self._proofs.explain_cases(cycles)
            )
            return
        schedule, commits = visibility.graph.replay_order()
        visibility.verify(commits)
        self._witnesses[graph.level] = schedule, commits

    def _create_search_meter(self, level: Level) -> Meter:
        """Return the meter for a search. The requested level may use the whole budget, if the user set one."""
        meter = self._meter
        if level is self._requested.sufficient and (meter.budget.seconds is not None or meter.budget.steps is not None):
            return meter
        return meter.part(steps=meter.at_most(self._search_steps), share=_SEARCH_TIME_SHARE)

    def build_result(self) -> Result:
        """Return the result for the requested level."""
        requested = self._requested
        history = self._transactions.history
        level = next((level for level in self._witnesses if level.implies(requested.sufficient)), None)
        undecided = [level.name for level in requested.levels if self._is_undecided(level)]
        if level is None and not any(requested.name in anomaly.rules_out for anomaly in self._anomalies):
            undecided = [*dict.fromkeys([*undecided, requested.name])]
        isolation = Isolation(
            model=self._model,
            level=requested.name,
            strongest=[level.name for level in self._witnesses],
            undecided=undecided,
            anomalies=_deduplicate_anomalies(self._anomalies),
        )
        if level is None:
            why = self._obstacles.get(requested.sufficient) or _describe_bounds(requested)
            return _build_result_without_witness(history, requested, isolation, why)
        schedule, commits = self._witnesses[level]
        if level.snapshots:
            order = "snapshots and commits"
        elif level.last_kind == RW:
            order = "serial order"
        else:
            order = "commits"
        reason = f"{requested.title}, {len(history)} {pluralize('transaction', len(history))} ({order} replayed)"
        if requested.name != STRICT_SERIALIZABLE.name:
            reason += f". {isolation.summary}."
        valid = Result(verdict=Verdict.VALID, reason=reason, engine=ENGINE, operations=len(history))
        return replace(valid, isolation=isolation, witness=history.at(commits), schedule=schedule)


def _deduplicate_anomalies(anomalies: Sequence[IsolationAnomaly]) -> list[IsolationAnomaly]:
    """Return one anomaly of each name, the most severe first."""

    def severity(anomaly: IsolationAnomaly) -> tuple[int, bool, int]:
        rank = next((index for index, name in enumerate(CYCLE_NAMES) if anomaly.rule.startswith(name)), -1)
        return -len(anomaly.rules_out), bool(anomaly.cases), rank

    by_rule: dict[str, IsolationAnomaly] = {}
    for anomaly in sorted(anomalies, key=severity):
        by_rule.setdefault(anomaly.rule, anomaly)
    return list(by_rule.values())
