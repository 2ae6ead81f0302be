"""Check that a transaction that observes one write of another observes all of them. No search is needed.

At read-atomic this applies to all its reads, and at monotonic-atomic-view to the reads that follow the observation.
Such a read must return the other transaction's version of its key, or a later one. The order of a list's versions is
known, so a read either does or does not. For registers, each such read orders two writes, and these orders must not
form a cycle with the wr dependencies (Biswas and Enea, "On the Complexity of Checking Transactional Consistency",
2019).

The history must satisfy read-committed.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from splitbrain.checkers.budget import check_deadline, interruptible
from splitbrain.checkers.kernels.c_types import Words
from splitbrain.checkers.transactions.graph import LevelGraph
from splitbrain.checkers.transactions.kernels.dependencies import NONE, READ, RW, WR, WW
from splitbrain.checkers.transactions.levels import ALL_READS, Cycle, Link, WriteOrder


class _Obligation(NamedTuple):
    """A read that must return `write` or a later version, since its transaction `observed` that writer in `observer`.

    All are step numbers.
    """

    read: int
    write: int
    observer: int
    observed: int


class AtomicVisibility:
    """An extension of the acyclic `graph` of ww and wr dependencies by the orders of writes that its level requires."""

    def __init__(self, graph: LevelGraph) -> None:
        self.graph = graph
        table = graph.transactions.table
        versions = graph.transactions.versions
        self._are_lists = table.are_lists
        self._binds_earlier_reads = graph.level.atomic_for == ALL_READS
        self._owner = memoryview(table.transaction)
        self._key = memoryview(table.key)
        self._seen = memoryview(versions.seen)
        self._values = memoryview(table.values)
        self._first_value = memoryview(table.first_value)
        self._reads: dict[int, list[int]] = defaultdict(list)
        self._writes: dict[int, dict[int, int]] = defaultdict(dict)  # the final write of each transaction to each key
        steps = zip(memoryview(table.action), memoryview(versions.final), strict=True)
        for step, (action, final) in enumerate(interruptible(steps)):
            if final == step:
                self._writes[self._owner[step]][self._key[step]] = step
            elif action == READ and not self._returns_own_register(step):
                self._reads[self._owner[step]].append(step)

    def find_unavoidable_cycles(self) -> list[Cycle]:
        """Return cycles such that every order of the writes has one of them, or [] if `graph` now has a valid order."""
        required: dict[WriteOrder, _Obligation] = {}
        for obligation in self._list_obligations():
            versions = self._get_versions(obligation.read)
            if self._are_lists or not versions:
                return [self._build_fractured_read(obligation, None)]
            required.setdefault((obligation.write, versions[0]), obligation)
        if required:
            self.graph = LevelGraph(self.graph.transactions, self.graph.level, write_orders=[*required])
        if not self.graph.has_cycle:
            return []
        cycle = [
            link._replace(assumed_order=(link.before_step, link.after_step)) if link.kind == WW else link
            for link in self.graph.find_shortest_cycle()[0]
        ]
        orders = [link.assumed_order for link in cycle if link.assumed_order]
        return [*(self._build_fractured_read(required[order], order[::-1]) for order in orders), cycle]

    def _list_obligations(self) -> Iterator[_Obligation]:
        """Yield the obligations whose write the read does not show. Each binds only the next read of its key.

        That suffices, because every read is also bound by what the previous read of its key returned.
        """
        for reads in self._reads.values():
            check_deadline(len(self._key))
            pending: dict[int, list[tuple[int, int, int]]] = {self._key[read]: [] for read in reads}
            writers: set[int] = set()
            if self._binds_earlier_reads:
                for read in reads:
                    self._observe(read, writers, pending)
            for read in reads:
                key = self._key[read]
                versions = self._get_versions(read)
                shown = set(versions)
                yield from (_Obligation(read, *rest) for rest in pending[key] if rest[0] not in shown)
                self._observe(read, writers, pending)
                pending[key] = [(write, read, write) for write in versions[-1:]]

    def _observe(self, read: int, writers: set[int], pending: dict[int, list[tuple[int, int, int]]]) -> None:
        """Add the writers that a read shows to `writers`, and their writes to those `pending` for each key."""
        for observed in self._get_versions(read):
            if (writer := self._owner[observed]) not in writers:
                writers.add(writer)
                for key in self._writes[writer].keys() & pending.keys():
                    pending[key].append((self._writes[writer][key], read, observed))

    def _build_fractured_read(self, obligation: _Obligation, assumed_order: WriteOrder | None) -> Cycle:
        """Return the cycle of a read that misses a write of a transaction that it observed."""
        read, write, observer, observed = obligation
        reader = self._owner[read]
        writer = self._owner[write]
        return [
            Link(writer, reader, WR, self._key[observer], observed, observer),
            Link(reader, writer, RW, self._key[read], read, write, assumed_order),
        ]

    def verify(self, commits: Words) -> None:
        """Raise AssertionError if, in this commit order, a read is older than a write that it must observe."""
        position = {transaction: index for index, transaction in enumerate(commits)}
        for reads in self._reads.values():
            check_deadline(len(self._key))
            writers = {read: {self._owner[write] for write in self._get_versions(read)} for read in reads}
            oldest_allowed = {self._key[read]: NONE for read in reads}
            observed: set[int] = set()
            for read in reads:
                visible = set().union(*writers.values()) if self._binds_earlier_reads and read == reads[0] else set()
                for writer in (visible | writers[read]) - observed:
                    observed.add(writer)
                    for key in self._writes[writer].keys() & oldest_allowed.keys():
                        oldest_allowed[key] = max(oldest_allowed[key], position[writer])
                if max(map(position.__getitem__, writers[read]), default=NONE) < oldest_allowed[self._key[read]]:
                    raise AssertionError(f"the order that was found for {self.graph.level.name} does not replay")

    def _get_versions(self, read: int) -> Sequence[int]:
        """Return the writes of other transactions that a read shows, oldest first."""
        return self._values[self._first_value[read] : self._first_value[read] + self._seen[read]]

    def _returns_own_register(self, read: int) -> bool:
        """Return whether a read returns its own transaction's write, which is newer than all that it observed."""
        has_value = self._first_value[read] < self._first_value[read + 1]
        return not self._are_lists and has_value and not self._seen[read]
