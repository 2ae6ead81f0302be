"""Guess a linearization of a register whose values are unique, except for null.

A complete search tries every subset of the indeterminate updates. Most of them are spare: no reply has their value, so
they matter only to fill a gap in the versions, or to explain an absence. This depth-first search takes a spare update
only if it is stuck, and then the oldest.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import takewhile
from typing import NamedTuple

from msgspec.structs import replace

from splitbrain.checkers.budget import interruptible
from splitbrain.checkers.history import NEVER, Operation
from splitbrain.checkers.models.backtracking import Move, Progress, find_order
from splitbrain.checkers.models.model import ILLEGAL, Model, State
from splitbrain.checkers.models.register import cell_access, is_erase, is_update, value_after


class _Position(NamedTuple):
    """The state after a partial linearization, the spare updates in it, and its last required update."""

    state: State
    used_spares: frozenset[int] = frozenset()
    last_update: int | None = None


_Move = Move[_Position]


def find_lazy_order(operations: Sequence[Operation], model: Model) -> list[Operation] | None:
    """Return a likely linearization of the relevant operations, or None, which proves nothing."""
    order = _Search(operations, model).run()
    if order is None:
        return None
    originals = {op.call_rank: op for op in operations}
    return [originals[op.call_rank] for op in order]


class _Search:
    """The search for one register.

    Required operations are known by their index, and spare operations by their call rank.
    """

    def __init__(self, operations: Sequence[Operation], model: Model) -> None:
        self._model = model
        observers = defaultdict[State, list[Operation]](list)
        for op in interruptible(operations):
            for value in _list_observed_values(op):
                observers[value].append(op)

        self._required: list[Operation] = []
        self._spares: list[Operation] = []
        for op in interruptible(operations):
            if op.returned:
                self._required.append(op)
            elif value_after(op) in observers:
                self._required.append(self._complete(op, observers[value_after(op)]))
            else:
                self._spares.append(op)

        self._observed = [_list_observed_values(op) for op in interruptible(self._required)]
        self._last_observer = {value: index for index, values in enumerate(self._observed) for value in values}

    @staticmethod
    def _complete(update: Operation, observers: Sequence[Operation]) -> Operation:
        """Return an indeterminate update as if it had returned with the first reply that has its value."""
        versions = [op.version for op in observers if op.version is not None and not is_update(op)]
        return_rank = min(op.return_rank for op in observers)
        return replace(update, status="ok", return_rank=return_rank, version=min(versions, default=None))

    def run(self) -> list[Operation] | None:
        """Return the operations in a legal order, or None."""
        return find_order(self._required, _Position(self._model.initial), self._list_moves)

    def _list_moves(self, progress: Progress, position: _Position) -> Iterator[_Move]:
        """Yield ways to linearize one more required operation, the most likely first."""
        candidates = sorted(progress.pending, key=lambda index: _rank_candidate(self._required[index]))
        waiting = self._list_waiting_observers(progress, position)
        for index in candidates:
            op = self._required[index]
            if is_update(op) and waiting not in ([], [index]):
                continue  # it would overwrite a value that is still needed
            if move := self._try_operation(Move((), progress, position), index):
                yield move
                if not is_update(op):
                    return  # nothing is gained by postponing a legal read
        if waiting:
            return
        for detour in self._list_detours(progress, position):
            for index in candidates:
                if move := self._try_operation(detour, index):
                    yield move

    def _list_waiting_observers(self, progress: Progress, position: _Position) -> list[int]:
        """Return operations that have yet to observe the current value: the pending ones, and the last of the rest."""
        if position.last_update is None:
            return []
        value = value_after(self._required[position.last_update])
        waiting = [index for index in progress.pending if value in self._observed[index]]
        if self._last_observer.get(value, -1) >= progress.called:
            waiting.append(self._last_observer[value])
        return waiting

    def _list_detours(self, progress: Progress, position: _Position) -> Iterator[_Move]:
        """Yield ever longer sequences of spare updates: first those without an erase, then those after one."""
        called = takewhile(lambda op: op.call_rank < progress.deadline, interruptible(self._spares))
        spares = [op for op in called if op.call_rank not in position.used_spares]
        # A cas that is legal now will never be again, whereas a write can fill any later gap.
        fillers = sorted((op for op in spares if not is_erase(op)), key=lambda op: op.f != "cas")
        sequences = [fillers]
        if erases := [op for op in spares if is_erase(op)]:
            sequences.append([erases[0], *fillers, *erases[1:]])
        for sequence in sequences:
            detour = Move((), progress, position)
            for op in sequence:
                state = self._model.step(detour.position.state, op)
                if state is ILLEGAL:
                    continue
                used = detour.position.used_spares | {op.call_rank}
                detour = Move((*detour.operations, op), progress, _Position(state, used))
                yield detour
                if not self._model.versioned:
                    break  # only counted versions have gaps that take several updates

    def _try_operation(self, before: _Move, index: int) -> _Move | None:
        """Return the move extended by a pending operation, or None if that is illegal."""
        op = self._required[index]
        position = before.position
        state = self._model.step(position.state, op)
        if state is ILLEGAL:
            return None
        last_update = index if is_update(op) else position.last_update
        progress = before.progress.advance(self._required, [index])
        return Move((*before.operations, op), progress, _Position(state, position.used_spares, last_update))


def _list_observed_values(op: Operation) -> list[State]:
    """Return the value other than null that a completed operation found in the register, if any."""
    _, observations = cell_access(op)
    return [observation.value for observation in observations if observation.value is not None]


def _rank_candidate(op: Operation) -> tuple[bool, int, int]:
    """Return a sort key: reads come first, then low versions, then early returns."""
    return is_update(op), NEVER if op.version is None else op.version, op.return_rank
