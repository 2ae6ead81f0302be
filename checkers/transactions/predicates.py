"""Reduce inserts and selects to lists, and word the proofs in terms of the recorded steps.

Each row is a list of its own, to which its insert appends. A select reads every row that anyone may have inserted into
its group. No row is inserted twice or deleted, so an absent row can only be a row that has not been inserted yet.

A read of each absent row would take quadratic time. So the rows of a group are the leaves of a tree, whose inner nodes
are called blocks. A block is a list too: an insert appends to every block above its row, and a select that misses a
whole block reads it as empty. This gives the same dependencies, with O(log n) steps for each row in the history.
"""

from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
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

_FANOUT = 8
"""The most children of a node. A group with no more rows than this has no blocks."""


class _RowTree:
    """The rows of one group. A block is the `range` of its rows' positions, which equals no value of a history."""

    def __init__(self, rows: Iterable[State] = ()) -> None:
        self._rows = list(dict.fromkeys(rows))
        self._positions = {row: position for position, row in enumerate(self._rows)}
        self._top_size = 1  # the number of rows under each child of the root
        while self._top_size * _FANOUT < len(self._rows):
            self._top_size *= _FANOUT

    def list_blocks_above(self, row: State) -> Iterator[range]:
        """Yield the blocks that contain the row."""
        if row not in self._positions:
            return
        size = self._top_size
        while size > 1:
            start = self._positions[row] // size * size
            yield range(start, start + size)
            size //= _FANOUT

    def cover(self, single_rows: Iterable[State]) -> Iterator[State]:
        """Yield the fewest rows and blocks that make up the group, such that no block has one of `single_rows`."""
        singles = sorted(self._positions[row] for row in single_rows if row in self._positions)
        return self._cover_children(0, self._top_size, singles)

    def _cover_children(self, first: int, size: int, singles: Sequence[int]) -> Iterator[State]:
        """Cover the node that begins at the position `first`, and whose children have `size` rows each."""
        end = min(first + size * _FANOUT, len(self._rows))
        if size == 1:
            yield from self._rows[first:end]
            return
        for start in range(first, end, size):
            has_single = bisect_left(singles, start) < bisect_left(singles, start + size)
            if has_single:
                yield from self._cover_children(start, size // _FANOUT, singles)
            else:
                yield range(start, start + size)


class PredicateTransactions(Transactions):
    """Transactions whose steps have the key (group, row) or (group, block). The history stays as it was recorded."""

    can_be_scanned = False
    has_write_conflicts = False  # a row has one writer, and inserts into a block commute

    @cached_property
    def _trees(self) -> dict[object, _RowTree]:
        """The rows of each group that are known to be committed. To miss any other row orders nothing."""
        selected: set[tuple[object, State]] = set()
        attempts = []
        for op in self.history:
            inserted = []
            with suppress(ModelError):  # it is raised again, with its location, when the table is built
                for action, group, value in parse_predicate_steps(op):
                    if action != "r":
                        inserted.append(((op.key, group), value))
                    elif value is not UNSET:
                        selected.update(((op.key, group), row) for row in value)
            attempts.append((op.status, inserted))

        committed = defaultdict(list)
        for status, inserted in interruptible(attempts):
            if status == "ok" or (status == "info" and not selected.isdisjoint(inserted)):
                for group, row in inserted:
                    committed[group].append(row)
        return defaultdict(_RowTree, {group: _RowTree(rows) for group, rows in committed.items()})

    def parse(self, operation: Operation) -> list[TransactionStep]:
        return [part for _, parts in self._split_steps(operation) for part in parts]

    def recorded_step(self, step: int) -> TransactionStep:
        owner = self.owner(step)
        origins = [recorded for recorded, parts in self._split_steps(self.operation(owner)) for _ in parts]
        return origins[int(step - self.table.first_step[owner])]

    def _split_steps(self, operation: Operation) -> Iterator[tuple[TransactionStep, Iterator[TransactionStep]]]:
        """Yield each insert and select, with the steps on rows and blocks that stand for it."""
        steps = parse_predicate_steps(operation)
        # To miss a row that the same transaction inserts or selects has rules of its own, so no block may hide it.
        touched = defaultdict[State, set[State]](set)
        for action, group, value in steps:
            if action != "r":
                touched[group].add(value)
            elif value is not UNSET:
                touched[group].update(value)

        for step in steps:
            yield step, _split_step(step, self._trees[operation.key, step.key], touched[step.key])


def _split_step(step: TransactionStep, tree: _RowTree, single_rows: Iterable[State]) -> Iterator[TransactionStep]:
    """Yield the steps that stand for an insert or a select. A select reads `single_rows` one by one."""
    action, group, value = step
    if action != "r" or value is UNSET:
        for target in (value, *tree.list_blocks_above(value)):
            yield TransactionStep(action, (group, target), value)
        return

    counts = Counter(value)
    # No transaction inserts the row UNSET. With it, even a select of an empty group leaves a step.
    absent = [UNSET, *(target for target in tree.cover(single_rows) if target not in counts)]
    # A select may visit its rows in any order. With the absent ones first, it violates the fewest levels.
    for target in absent:
        yield TransactionStep(action, (group, target), ())
    for row, count in counts.items():
        yield TransactionStep(action, (group, row), (row,) * count)


class PredicateProofs(ProofBuilder):
    """A builder of anomalies that have Adya's names for predicates, and that cite inserts and selects."""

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

    def _explain_rw(self, link: Link) -> tuple[bool, str]:
        holds, why = super()._explain_rw(link)
        select = self._transactions.recorded_step(link.before_step)
        insert = self._transactions.recorded_step(link.after_step)
        return holds and insert.value not in select.value, why

    def _describe_read(self, read: int, around: int | None = None) -> str:
        _, group, rows = self._transactions.recorded_step(read)
        reader = transaction_name(self._transactions.owner(read))
        return f"{reader} selected {format_value(rows)} from group {format_key(group)}"
