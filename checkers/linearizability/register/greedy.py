"""Guess a linearization of a register with very many concurrent operations, without backtracking.

Under high concurrency there is nearly always a pending write of whichever value is needed, and the hard part is to find
a position for each cas. So nothing is linearized until an operation has to return, and no value is overwritten while a
cas could use it. Among equivalent operations, the operation that returns first goes first.
"""

from bisect import insort
from collections.abc import Sequence
from operator import attrgetter

from splitbrain.checkers.budget import BudgetExceededError, Meter
from splitbrain.checkers.history import History, Operation
from splitbrain.checkers.models.model import ILLEGAL, Illegal, Model, State

MIN_CONCURRENCY = 40  # pending operations


def is_highly_concurrent(history: History) -> bool:
    """Return whether MIN_CONCURRENCY operations are ever pending at once, not counting indeterminate ones."""
    events = history.columns.events
    count = 0
    returns = set(events)
    for code in events:
        if code < 0:
            count -= 1
        elif ~code in returns:
            count += 1
        if count >= MIN_CONCURRENCY:
            return True
    return False


class GreedyLinearizer:
    """The pending operations that are not linearized yet, and the current value of the register."""

    def __init__(self, model: Model, meter: Meter) -> None:
        self._model = model
        self._meter = meter
        self._state = model.initial
        self._reads = list[Operation]()
        self._cas = list[Operation]()
        self._writes = list[Operation]()
        self._linearized: dict[int, Operation] = {}

    def linearize(self, history: History) -> Sequence[Operation] | None:
        """Return a linearization, or None, which proves nothing. Raises BudgetExceededError."""
        for code in history.columns.events:
            op = history.operations[max(code, ~code)]
            if not self._model.is_relevant(op):
                continue
            if code >= 0:
                self._add_pending(op)
            while code < 0 and op.call_rank not in self._linearized:
                if (update := self._choose_update(op)) is None:
                    return None
                self._apply_update(update)
        return [*self._linearized.values()]

    def _add_pending(self, op: Operation) -> None:
        """Add a pending operation. A read that is legal now is linearized immediately."""
        if not self._model.is_read_only(op):
            insort(self._writes if op.f == "write" else self._cas, op, key=attrgetter("return_rank"))
        elif self._step(self._state, op) is ILLEGAL:
            self._reads.append(op)
        else:
            self._linearized[op.call_rank] = op

    def _apply_update(self, update: Operation) -> None:
        """Linearize a write or a cas, and then the reads that it makes legal."""
        updates = self._writes if update.f == "write" else self._cas
        updates.remove(update)
        self._state = self._step(self._state, update)
        self._linearized[update.call_rank] = update
        waiting = self._reads
        self._reads = []
        for read in waiting:
            self._add_pending(read)

    def _choose_update(self, returning: Operation) -> Operation | None:
        """Return the next update to linearize in order to make a returning operation legal, or None."""
        return (
            (None if returning.f == "write" else self._find_enabling_cas(self._state, returning))
            or next((cas for cas in self._cas if self._step(self._state, cas) is not ILLEGAL), None)
            or next((write for write in self._writes if self._find_enabling_cas(write.value, returning)), None)
        )

    def _find_enabling_cas(self, start: State, returning: Operation) -> Operation | None:
        """Return the first cas of a shortest sequence of pending cas that makes `returning` legal from `start`.

        Returns `returning` itself if it is legal in `start`, and None if there is no such sequence.
        """
        first = {start: returning}
        reached = [start]
        for state in reached:
            if self._step(state, returning) is not ILLEGAL:
                return first[state]
            for cas in self._cas:
                if (after := self._step(state, cas)) is not ILLEGAL and after not in first:
                    first[after] = cas if state is start else first[state]
                    reached.append(after)
        return None

    def _step(self, state: State, op: Operation) -> State | Illegal:
        """Charge one step to the meter and apply the model. Raises BudgetExceededError."""
        if not self._meter.spend():
            raise BudgetExceededError
        return self._model.step(state, op)
