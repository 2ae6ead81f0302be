"""A likely order for a register on which very many operations are open at once. Nothing is ever undone.

In a crowd there is nearly always an open write of whatever value is needed, and the hard part is to find a moment for
each cas. So nothing happens until an operation has to return, and no value is overwritten while a cas could use it.
Among equals, the operation that returns first goes first.
"""

from bisect import insort
from collections.abc import Sequence
from operator import attrgetter

from splitbrain.checkers.budget import Meter, SpentError
from splitbrain.checkers.history import History, Operation
from splitbrain.checkers.models.model import ILLEGAL, Illegal, Model, State

CROWD = 40  # open operations


def is_crowded(history: History) -> bool:
    """Return whether a crowd is open at some time, without counting operations that never return."""
    events, count = history.columns.events, 0
    returns = set(events)
    return any((count := count + (-1 if code < 0 else ~code in returns)) >= CROWD for code in events)


class Crowd:
    """The open operations that have not taken place yet, and the value that the others have left."""

    def __init__(self, model: Model, meter: Meter) -> None:
        self._model, self._meter, self._state = model, meter, model.initial
        self._reads, self._swaps, self._writes = list[Operation](), list[Operation](), list[Operation]()
        self._placed: dict[int, Operation] = {}

    def order(self, history: History) -> Sequence[Operation] | None:
        """Return a linearization, or None, which proves nothing. Raises SpentError."""
        for code in history.columns.events:
            one = history.operations[max(code, ~code)]
            if not self._model.is_relevant(one):
                continue
            if code >= 0:
                self._call(one)
            while code < 0 and one.call_rank not in self._placed:
                if (update := self._towards(one)) is None:
                    return None
                self._take(update)
        return [*self._placed.values()]

    def _call(self, one: Operation) -> None:
        if not self._model.is_read_only(one):
            insort(self._writes if one.f == "write" else self._swaps, one, key=attrgetter("return_rank"))
        elif self._step(self._state, one) is ILLEGAL:
            self._reads.append(one)
        else:
            self._placed[one.call_rank] = one

    def _take(self, update: Operation) -> None:
        (self._writes if update.f == "write" else self._swaps).remove(update)
        self._state, self._placed[update.call_rank] = self._step(self._state, update), update
        waiting, self._reads = self._reads, []
        for read in waiting:
            self._call(read)

    def _towards(self, due: Operation) -> Operation | None:
        """Return the next update on the way to an operation that has to take place."""
        return (
            (None if due.f == "write" else self._first_of_path(self._state, due))
            or next((cas for cas in self._swaps if self._step(self._state, cas) is not ILLEGAL), None)
            or next((write for write in self._writes if self._first_of_path(write.value, due)), None)
        )

    def _first_of_path(self, start: State, due: Operation) -> Operation | None:
        """Return the first of the fewest cas that make the operation legal, or itself if it is."""
        first, reached = {start: due}, [start]
        for state in reached:
            if self._step(state, due) is not ILLEGAL:
                return first[state]
            for cas in self._swaps:
                if (after := self._step(state, cas)) is not ILLEGAL and after not in first:
                    first[after] = cas if state is start else first[state]
                    reached.append(after)
        return None

    def _step(self, state: State, one: Operation) -> State | Illegal:
        if not self._meter.spend():
            raise SpentError
        return self._model.step(state, one)
