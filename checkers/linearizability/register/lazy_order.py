"""Guess a linearization of a register whose values are unique, except for null.

A complete search tries every subset of the indeterminate updates. Most of them are spare: no reply has their value, so
they matter only to fill a gap in the versions, or to explain an absence. This depth-first search takes a spare update
only if it is stuck, and then the oldest. It gives up after a number of steps that is linear in the history.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import takewhile
from typing import NamedTuple

from msgspec.structs import replace

from splitbrain.checkers.budget import check_deadline, interruptible
from splitbrain.checkers.history import NEVER, Operation
from splitbrain.checkers.models.model import ILLEGAL, Model, State
from splitbrain.checkers.models.register import cell_access, is_erase, is_update, value_after

MAX_STEPS_PER_OPERATION = 200


class _Position(NamedTuple):
    """A partial linearization. Of the first `called` required operations, only the `pending` ones are not in it."""

    state: State
    called: int
    pending: tuple[int, ...]
    used_spares: frozenset[int]
    last_update: int | None = None


class _Move(NamedTuple):
    """Operations that extend a partial linearization, and the position after them."""

    operations: Sequence[Operation]
    position: _Position


def find_lazy_order(operations: Sequence[Operation], model: Model) -> list[Operation] | None:
    """Return a likely linearization of the relevant operations, or None, which proves nothing."""
    order = _Search(operations, model).run()
    if order is None:
        return None
    originals = {op.call_rank: op for op in operations}
    return [originals[op.call_rank] for op in order]


class _Search:
    """The search for one register. Required operations are known by their index, and spare ones by their call rank."""

    def __init__(self, operations: Sequence[Operation], model: Model) -> None:
        self._model = model
        self._steps_left = MAX_STEPS_PER_OPERATION * len(operations)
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

        self._observers = defaultdict[State, list[int]](list)
        for index, op in enumerate(self._required):
            for value in _list_observed_values(op):
                self._observers[value].append(index)

    @staticmethod
    def _complete(update: Operation, observers: Sequence[Operation]) -> Operation:
        """Return an indeterminate update as if it had returned with the first reply that has its value."""
        versions = [op.version for op in observers if op.version is not None and not is_update(op)]
        return_rank = min(op.return_rank for op in observers)
        return replace(update, status="ok", return_rank=return_rank, version=min(versions, default=None))

    def run(self) -> list[Operation] | None:
        """Return the operations in a legal order, or None."""
        start = self._admit_calls(_Position(self._model.initial, 0, (), frozenset()))
        path = [(_Move((), start), self._list_moves(start))]
        seen = {start}
        while path and self._steps_left > 0:
            check_deadline(1)
            last, moves = path[-1]
            if not last.position.pending:
                return [op for move, _ in path for op in move.operations]
            move = next(moves, None)
            if move is None:
                path.pop()
            elif move.position not in seen:
                seen.add(move.position)
                path.append((move, self._list_moves(move.position)))
        return None

    def _find_deadline(self, pending: Sequence[int]) -> int:
        """Return the rank before which the next operation must have been called."""
        return min((self._required[index].return_rank for index in pending), default=NEVER)

    def _admit_calls(self, position: _Position) -> _Position:
        """Return the position in which every operation that may come next is pending."""
        called = position.called
        deadline = self._find_deadline(position.pending)
        while called < len(self._required) and self._required[called].call_rank < deadline:
            deadline = min(deadline, self._required[called].return_rank)
            called += 1
        return position._replace(called=called, pending=(*position.pending, *range(position.called, called)))

    def _list_moves(self, position: _Position) -> Iterator[_Move]:
        """Yield ways to linearize one more required operation, the most likely first."""
        candidates = sorted(position.pending, key=lambda index: _rank_candidate(self._required[index]))
        waiting = self._list_waiting_observers(position)
        for index in candidates:
            op = self._required[index]
            if is_update(op) and waiting not in ([], [index]):
                continue  # it would overwrite a value that is still needed
            if move := self._try_operation(_Move((), position), index):
                yield move
                if not is_update(op):
                    return  # nothing is gained by postponing a legal read
        if waiting:
            return
        for detour in self._list_detours(position):
            for index in candidates:
                if move := self._try_operation(detour, index):
                    yield move

    def _list_waiting_observers(self, position: _Position) -> list[int]:
        """Return operations that have yet to observe the current value: the pending ones, and the last two to come."""
        if position.last_update is None:
            return []
        observers = self._observers[value_after(self._required[position.last_update])]
        later = [index for index in observers[-2:] if index >= position.called]
        return [index for index in position.pending if index in observers] + later

    def _list_detours(self, position: _Position) -> Iterator[_Move]:
        """Yield ever longer sequences of spare updates: first those without an erase, then those after one."""
        deadline = self._find_deadline(position.pending)
        called = takewhile(lambda op: op.call_rank < deadline, self._spares)
        spares = [op for op in called if op.call_rank not in position.used_spares]
        # A cas that is legal now will never be again, whereas a write can fill any later gap.
        fillers = sorted((op for op in spares if not is_erase(op)), key=lambda op: op.f != "cas")
        erases = [op for op in spares if is_erase(op)]
        for sequence in (fillers, [*erases[:1], *fillers, *erases[1:]] if erases else []):
            detour = _Move((), position)
            for op in sequence:
                state = self._step(detour.position.state, op)
                if state is ILLEGAL:
                    continue
                used = detour.position.used_spares | {op.call_rank}
                detour = _Move((*detour.operations, op), position._replace(state=state, used_spares=used))
                yield detour
                if self._model.single_value or self._model.reads_change_state:
                    break  # only counted versions have gaps that take several updates

    def _try_operation(self, before: _Move, index: int) -> _Move | None:
        """Return the move extended by a pending operation, or None if that is illegal."""
        op = self._required[index]
        position = before.position
        state = self._step(position.state, op)
        if state is ILLEGAL:
            return None
        pending = tuple(other for other in position.pending if other != index)
        last_update = index if is_update(op) else position.last_update
        after = _Position(state, position.called, pending, position.used_spares, last_update)
        return _Move((*before.operations, op), self._admit_calls(after))

    def _step(self, state: State, op: Operation) -> State:
        self._steps_left -= 1
        return self._model.step(state, op)


def _list_observed_values(op: Operation) -> list[State]:
    """Return the value other than null that a completed operation found in the register, if any."""
    _, observations = cell_access(op)
    return [observation.value for observation in observations if observation.value is not None]


def _rank_candidate(op: Operation) -> tuple[bool, int, int]:
    """Return a sort key: reads come first, then low versions, then early returns."""
    return is_update(op), NEVER if op.version is None else op.version, op.return_rank
