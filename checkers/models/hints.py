"""What the hints of several models share: indexes of operations, and the rule that finds stale reads.

A stale read returns a value that was overwritten before the read was called, or that was never written. The rule
applies to any state made of cells that hold the value of their last update: a register, the registers of a
multi-register, the strings of a key-value map, and the elements of a set, which are present or absent.

Proof. The value that an operation r observed in a cell was written by the last update linearized before r. Let w be an
update that returned before r was called. The last update is w or is linearized after w, so it did not return before w
was called. It was also called before r returned. If no update that can produce the observed value meets both
conditions, w and r contradict each other, regardless of all other operations. The w with the latest call excludes the
most updates. If there is no w, r may also have observed the initial value.

The check takes O(n log n) time.
"""

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from itertools import accumulate
from operator import attrgetter
from typing import NamedTuple

import msgspec

from splitbrain.checkers.budget import interruptible
from splitbrain.checkers.history.display import format_key, format_value
from splitbrain.checkers.history.operation import NEVER, Operation
from splitbrain.checkers.history.phrases import describe_operation
from splitbrain.checkers.models.anomaly_names import AnomalyName, add_label
from splitbrain.checkers.models.model import Anomaly, Predicate, State

INSERTIONS = frozenset({"enqueue", "push", "add"})
RETRIEVALS = frozenset({"dequeue", "pop", "read"})

_call_rank = attrgetter("operation.call_rank")
_return_rank = attrgetter("operation.return_rank")


def as_items(value: State) -> tuple[State, ...]:
    """Return the elements of a list. Null counts as the empty list, and any other value as a one-element list."""
    if isinstance(value, tuple):
        return value
    return () if value is None else (value,)


def as_elements(value: State) -> frozenset[State]:
    """Return the elements of a set, or of a list in any order."""
    return value if isinstance(value, frozenset) else frozenset(as_items(value))


def find_duplicate(value: State) -> tuple[State] | None:
    """Return an element that occurs more than once in a list, wrapped in a 1-tuple, or None if there is none."""
    values = as_items(value) if not isinstance(value, frozenset) else ()
    if len(values) == len(frozenset(values)):
        return None
    first_index: dict[State, int] = {}
    return (next(value for index, value in enumerate(values) if first_index.setdefault(value, index) < index),)


def collection_satisfiable(initial: State) -> Callable[[Iterable[Operation]], Predicate]:
    """Return `satisfiable` for sets, queues and stacks: each returned element is an initial or an inserted one."""

    def satisfiable(operations: Iterable[Operation]) -> Predicate:
        available = {*as_elements(initial), *(op.value for op in operations if op.f in INSERTIONS)}

        def is_available(operation: Operation) -> bool:
            if operation.status != "ok" or operation.result is None or operation.f not in RETRIEVALS:
                return True
            if operation.f != "read":
                return operation.result in available
            return as_elements(operation.result) <= available and find_duplicate(operation.result) is None

        return is_available

    return satisfiable


class RemovalIndex(NamedTuple):
    """An index over the removes of one set element, or the releases of one lock owner.

    `returns` holds their return ranks in ascending order. `calls[i]` is the earliest call rank among the operations
    from position i on.
    """

    returns: Sequence[int] = ()
    calls: Sequence[int] = (NEVER,)

    @classmethod
    def of(cls, operations: Iterable[Operation]) -> "RemovalIndex":
        """Build the index over these removes or releases. O(n log n)."""
        latest_first = sorted(operations, key=lambda op: op.return_rank, reverse=True)
        calls = [*accumulate((op.call_rank for op in latest_first), min, initial=NEVER)]
        return cls([op.return_rank for op in reversed(latest_first)], calls[::-1])

    def first_call_after(self, operation: Operation) -> int:
        """Return the earliest call of a removal that can be linearized after `operation`, or NEVER. O(log n)."""
        return self.calls[bisect_right(self.returns, operation.call_rank)]


class Update(msgspec.Struct, frozen=True, gc=False):
    """A write of a value to a cell. If `appended`, the cell then holds a string that ends with the value."""

    cell: Hashable
    value: Hashable
    operation: Operation
    appended: bool = False

    def can_produce(self, observed: Hashable) -> bool:
        """Return whether `observed` can be in the cell right after the update."""
        if self.appended:
            return isinstance(observed, str) and observed.endswith(str(self.value))
        return observed == self.value


class Observation(msgspec.Struct, frozen=True, gc=False):
    """The value that a completed operation observed in a cell."""

    cell: Hashable
    value: Hashable
    operation: Operation


class _Cell:
    """The updates of one cell that have been called so far."""

    def __init__(self) -> None:
        # the latest return rank of an update that writes each value
        self.last_return_by_value: dict[Hashable, int] = {}
        self.last_return_by_suffix: dict[Hashable, int] = {}  # likewise for each appended string
        self.suffix_lengths: set[int] = set()
        self.returned: list[Update] = []  # the updates that returned before all updates called after them
        self.ranks: list[int] = []  # the return ranks of `returned`, ascending

    def add(self, update: Update) -> None:
        """Add an update. Updates are added in order of their calls."""
        returns = self.last_return_by_value
        value = update.value
        return_rank = update.operation.return_rank
        if update.appended:
            returns = self.last_return_by_suffix
            value = str(value)
            self.suffix_lengths.add(len(value))
        returns[value] = max(return_rank, returns.get(value, -1))
        while self.ranks and self.ranks[-1] > return_rank:
            del self.returned[-1], self.ranks[-1]
        self.returned.append(update)
        self.ranks.append(return_rank)

    def latest_update(self, before: int) -> Update | None:
        """Return the update that was called last among those that returned before that rank."""
        index = bisect_left(self.ranks, before)
        return self.returned[index - 1] if index else None

    def latest_return(self, observed: Hashable) -> int:
        """Return the latest return rank of the updates that can produce `observed`, or -1."""
        last_return = self.last_return_by_value.get(observed, -1)
        if not isinstance(observed, str):
            return last_return
        suffixes = (observed[len(observed) - length :] for length in self.suffix_lengths if length <= len(observed))
        return max([last_return, *(self.last_return_by_suffix.get(suffix, -1) for suffix in suffixes)])


class StaleObservation(NamedTuple):
    """An impossible observation, and the update that overwrote its value, or None if the value was never written."""

    observation: Observation
    overwritten: Update | None


def find_stale_observations(
    updates: Iterable[Update], observations: Iterable[Observation], initial: Callable[[Hashable], Hashable]
) -> Iterator[StaleObservation]:
    """Yield the impossible observations in order of their returns. `initial` returns what a cell held initially."""
    cells = defaultdict[Hashable, _Cell](_Cell)
    remaining_updates = interruptible(sorted(updates, key=_call_rank))
    update = next(remaining_updates, None)
    for observation in interruptible(sorted(observations, key=_return_rank)):
        cell = cells[observation.cell]
        op = observation.operation
        while update and update.operation.call_rank < op.return_rank:
            cells[update.cell].add(update)
            update = next(remaining_updates, None)
        latest = cell.latest_update(op.call_rank)
        is_initial = observation.value == initial(observation.cell)
        if is_initial if latest is None else latest.can_produce(observation.value):
            continue
        last_return = cell.latest_return(observation.value)
        if last_return < (-1 if latest is None else latest.operation.call_rank) or last_return == -1:
            yield StaleObservation(observation, latest if last_return >= 0 or is_initial else None)


def as_anomaly(
    stale: StaleObservation, overwrites: frozenset[str], projection: tuple[Hashable, ...] = ()
) -> Anomaly | None:
    """Return a stale observation as an anomaly, or None if these operations do not suffice to prove it.

    `overwrites` names the blind writes. `projection` holds the cell if it is a projection of the model. Otherwise, an
    update that is not blind makes the anomaly `relaxed`.
    """
    op = stale.observation.operation
    value = format_value(stale.observation.value)
    location = f" in {format_key(stale.observation.cell)}" if projection else ""
    if stale.overwritten is None:
        return Anomaly((op,), op, f", but nothing had written {value}{location}", projection)
    update = stale.overwritten.operation
    if update.f not in overwrites and op.f == update.f and op.status == "ok":
        return None  # two cas: the first is only known to have replaced the value
    sentence = f" after {describe_operation(update)}, and nothing wrote {value}{location} in between"
    if op.f in ("read", "get"):
        sentence = add_label(sentence, AnomalyName.STALE_READ)
    relaxed = update.f not in overwrites and not projection
    return Anomaly((update, op), op, sentence, projection, relaxed)


FindAnomaly = Callable[[Sequence[Operation]], Anomaly | None]
CellAccess = Callable[[Operation], tuple[Sequence[Update], Sequence[Observation]]]


def stale_read_finder(
    access: CellAccess, initial: Callable[[Hashable], Hashable], overwrites: frozenset[str], *, projected: bool = False
) -> FindAnomaly:
    """Return a `find_anomaly` hint that finds stale reads.

    `access` returns an operation's updates and observations, and `initial` a cell's initial value. `overwrites` names
    the blind writes. If `projected`, each cell is a projection of the model.
    """

    def find_anomaly(operations: Sequence[Operation]) -> Anomaly | None:
        updates: list[Update] = []
        observations: list[Observation] = []
        for op in interruptible(operations):
            op_updates, op_observations = access(op)
            updates.extend(op_updates)
            observations.extend(op_observations)
        for stale in find_stale_observations(updates, observations, initial):
            anomaly = as_anomaly(stale, overwrites, (stale.observation.cell,) if projected else ())
            if anomaly is not None:
                return anomaly
        return None

    return find_anomaly
