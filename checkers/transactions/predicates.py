"""Reduce inserts and selects to lists, and word the proofs in terms of the recorded steps.

Each row is a list of its own, to which its insert appends. A select reads every row that anyone may have inserted into
its group. No row is inserted twice or deleted, so an absent row can only be one that has not been inserted yet.
"""

from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import cached_property

from msgspec import UNSET
from msgspec.structs import replace

from splitbrain.checkers.budget import interruptible
from splitbrain.checkers.history import Operation
from splitbrain.checkers.history.display import format_key, format_value
from splitbrain.checkers.isolation import Dependency, IsolationAnomaly
from splitbrain.checkers.models.model import ModelError, State
from splitbrain.checkers.models.predicate import parse_predicate_steps
from splitbrain.checkers.models.transactions import TransactionStep
from splitbrain.checkers.transactions import levels
from splitbrain.checkers.transactions.anomalies import ProofBuilder, transaction_name
from splitbrain.checkers.transactions.dependencies import Transactions
from splitbrain.checkers.transactions.kernels.dependencies import RW, WR
from splitbrain.checkers.transactions.levels import Cycle, Level, Link


class PredicateTransactions(Transactions):
    """Transactions whose steps are on single rows, with the key (group, row). The history stays as it was recorded."""

    can_be_scanned = False

    @cached_property
    def _rows(self) -> dict[object, dict[State, None]]:
        """The rows of each group. All have the row UNSET, which stays absent, so that every select leaves a step."""
        rows: dict[object, dict[State, None]] = defaultdict(lambda: {UNSET: None})
        for op in self.history:
            if op.status == "fail":
                continue
            with suppress(ModelError):  # it is raised again, with its location, when the table is built
                for action, group, row in parse_predicate_steps(op):
                    if action != "r":
                        rows[op.key, group][row] = None
        return rows

    def parse(self, operation: Operation) -> list[TransactionStep]:
        return [part for step in parse_predicate_steps(operation) for part in self._split_by_row(operation, step)]

    def recorded_step(self, step: int) -> TransactionStep:
        owner = self.owner(step)
        op = self.operation(owner)
        origins = [recorded for recorded in parse_predicate_steps(op) for _ in self._split_by_row(op, recorded)]
        return origins[int(step - self.table.first_step[owner])]

    def _split_by_row(self, operation: Operation, step: TransactionStep) -> Iterator[TransactionStep]:
        """Yield the steps on single rows that stand for an insert or a select."""
        action, group, value = step
        if action != "r" or value is UNSET:
            yield TransactionStep(action, (group, value), value)
            return
        # A select may visit its rows in any order. With the absent ones first, it violates the fewest levels.
        counts = Counter(value)
        for row in [*(row for row in self._rows[operation.key, group] if row not in counts), *counts]:
            yield TransactionStep(action, (group, row), (row,) * counts[row])


class PredicateProofs(ProofBuilder):
    """Builds anomalies that have Adya's names for predicates, and that cite inserts and selects."""

    append_verb = "inserted"

    def explain_flawed_reads(self, checked_level: Level = levels.STRICT_SERIALIZABLE) -> Iterator[IsolationAnomaly]:
        yield from super().explain_flawed_reads(checked_level)
        if checked_level.implies(levels.REPEATABLE_READ) and (cycle := self._find_vanished_row()):
            yield self.explain_cycle(cycle)

    def _find_vanished_row(self) -> Cycle:
        """Return the cycle of a transaction that selects another's row and later misses it, or [] if there is none."""
        table = self._transactions.table
        versions = self._transactions.versions
        steps = zip(memoryview(table.transaction), memoryview(table.key), memoryview(versions.seen), strict=True)
        latest: dict[int, int] = {}  # for each row: the last read that found it
        for read, (reader, key, seen) in enumerate(interruptible(steps)):
            if seen > 0:
                latest[key] = read
            elif seen == 0 and latest.get(key, -1) >= table.first_step[reader]:
                write = int(table.values[table.first_value[latest[key]]])
                writer = self._transactions.owner(write)
                return [Link(writer, reader, WR, key, write, latest[key]), Link(reader, writer, RW, key, read, write)]
        return []

    def _name_cycle(self, cycle: Cycle) -> tuple[str, str]:
        if levels.is_changed_read(cycle) and not levels.REPEATABLE_READ.forbids(cycle):
            return "PMP", "phantom"
        name, common_name = super()._name_cycle(cycle)
        return name.removesuffix("-item"), common_name

    def _list_shown_steps(self, transaction: int) -> Sequence[TransactionStep]:
        steps = parse_predicate_steps(self._transactions.operation(transaction))
        return [step._replace(action="select" if step.action == "r" else "insert") for step in steps]

    def _explain_edge(self, link: Link) -> Dependency:
        edge = super()._explain_edge(link)
        return edge if edge.key is None else replace(edge, key=edge.key[0])

    def _describe_read(self, read: int, around: int | None = None) -> str:
        _, group, rows = self._transactions.recorded_step(read)
        reader = transaction_name(self._transactions.owner(read))
        return f"{reader} selected {format_value(rows)} from group {format_key(group)}"
