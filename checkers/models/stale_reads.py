"""Stale reads: values that were overwritten before the read was invoked, or that nothing had written.

The rule applies to everything made of cells that hold what their last update left: a register, the registers of a
multi-register, the texts of a key-value map, and the elements of a set, which are present or absent.

Proof. What an operation r saw in a cell was left by the last update before r. Let w be an update that had returned
before r was called. The last update is w or comes after w, so it did not return before w was called. It was called
before r returned. If no update that could have left what r saw is like that, w and r contradict each other, whatever
else happened. The w that was called last excludes most. Without any w, r may also have seen the initial value. O(n log
n).
"""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from operator import attrgetter
from typing import NamedTuple

import msgspec

from splitbrain.checkers.budget import paced
from splitbrain.checkers.history.describe import did
from splitbrain.checkers.history.display import shown, shown_key
from splitbrain.checkers.history.operation import Operation
from splitbrain.checkers.models.model import Anomaly

_call_rank, _return_rank = attrgetter("operation.call_rank"), attrgetter("operation.return_rank")


class Update(msgspec.Struct, frozen=True, gc=False):
    """An operation that leaves a value in a cell. If `appended`, it leaves a text that ends with the value."""

    cell: Hashable
    value: Hashable
    operation: Operation
    appended: bool = False

    def leaves(self, seen: Hashable) -> bool:
        """Return whether `seen` can be in the cell right after the update."""
        if self.appended:
            return isinstance(seen, str) and seen.endswith(str(self.value))
        return seen == self.value


class Observation(msgspec.Struct, frozen=True, gc=False):
    """What an operation that returned saw in a cell."""

    cell: Hashable
    value: Hashable
    operation: Operation


class _Cell:
    """The updates of one cell that have been called so far."""

    def __init__(self) -> None:
        self.makers: dict[Hashable, int] = {}  # the latest return of those that leave each value
        self.endings: dict[Hashable, int] = {}  # and of those that append each text
        self.lengths: set[int] = set()
        self.returned: list[Update] = []  # each returned before all that were called after it
        self.ranks: list[int] = []  # of these returns

    def add(self, update: Update) -> None:
        """Add an update. Updates are added in order of their calls."""
        returns, value, back = self.makers, update.value, update.operation.return_rank
        if update.appended:
            returns, value = self.endings, str(value)
            self.lengths.add(len(value))
        returns[value] = max(back, returns.get(value, -1))
        while self.ranks and self.ranks[-1] > back:
            del self.returned[-1], self.ranks[-1]
        self.returned.append(update)
        self.ranks.append(back)

    def latest(self, before: int) -> Update | None:
        """Return the update that was called last among those that returned before that rank."""
        place = bisect_left(self.ranks, before)
        return self.returned[place - 1] if place else None

    def latest_return(self, seen: Hashable) -> int:
        """Return the latest return of the updates that could leave `seen`, or -1."""
        made = self.makers.get(seen, -1)
        if not isinstance(seen, str):
            return made
        ends = (seen[len(seen) - length :] for length in self.lengths if length <= len(seen))
        return max([made, *(self.endings.get(end, -1) for end in ends)])


class Stale(NamedTuple):
    """An impossible observation, and the update that had overwritten the value, or None if nothing had written it."""

    observation: Observation
    overwritten: Update | None


def stale_observations(
    updates: Iterable[Update], observations: Iterable[Observation], initial: Callable[[Hashable], Hashable]
) -> Iterator[Stale]:
    """Yield the impossible observations in order of their returns. `initial` returns what a cell held initially."""
    cells, coming = defaultdict[Hashable, _Cell](_Cell), paced(sorted(updates, key=_call_rank))
    update = next(coming, None)
    for seen in paced(sorted(observations, key=_return_rank)):
        cell, one = cells[seen.cell], seen.operation
        while update and update.operation.call_rank < one.return_rank:
            cells[update.cell].add(update)
            update = next(coming, None)
        latest = cell.latest(one.call_rank)
        at_first = seen.value == initial(seen.cell)
        if at_first if latest is None else latest.leaves(seen.value):
            continue
        made = cell.latest_return(seen.value)
        if made < (-1 if latest is None else latest.operation.call_rank) or made == -1:
            yield Stale(seen, latest if made >= 0 or at_first else None)


def as_anomaly(stale: Stale, overwrites: frozenset[str], projection: tuple[Hashable, ...] = ()) -> Anomaly | None:
    """Return a stale observation as an anomaly, or None if these operations do not suffice to prove it."""
    one, value = stale.observation.operation, shown(stale.observation.value)
    of = f" in {shown_key(stale.observation.cell)}" if projection else ""
    if stale.overwritten is None:
        return Anomaly((one,), one, f", but nothing had written {value}{of}", projection)
    update = stale.overwritten.operation
    if update.f not in overwrites and one.f == update.f and one.status == "ok":
        return None  # two cas: the first is only known to have replaced the value
    what = ": a stale read" if one.f in ("read", "get") else ""
    sentence = f" after {did(update)}, and nothing wrote {value}{of} in between{what}"
    relaxed = update.f not in overwrites and not projection
    return Anomaly((update, one), one, sentence, projection, relaxed)


FindAnomaly = Callable[[Sequence[Operation]], Anomaly | None]
CellAccess = Callable[[Operation], tuple[Sequence[Update], Sequence[Observation]]]


def stale_cells(
    access: CellAccess, initial: Callable[[Hashable], Hashable], overwrites: frozenset[str], *, projected: bool = False
) -> FindAnomaly:
    """Return the rule for a model, given what each operation does to cells. If `projected`, each cell
    is a projection.
    """

    def found(operations: Sequence[Operation]) -> Anomaly | None:
        updates: list[Update] = []
        observations: list[Observation] = []
        for one in paced(operations):
            new, seen = access(one)
            updates.extend(new)
            observations.extend(seen)
        for stale in stale_observations(updates, observations, initial):
            anomaly = as_anomaly(stale, overwrites, (stale.observation.cell,) if projected else ())
            if anomaly is not None:
                return anomaly
        return None

    return found
