"""Enumerate the states that were possible when the operation that cannot be linearized returned.

Every operation that had returned earlier took effect, the blocked operation did not, and pending or indeterminate
operations may or may not have. The result is exact, or empty if it would take too long. So the reductions of the
searches cannot be used, since they drop configurations that do not affect the verdict. What remains is Lowe's pass over
the events with sets of configurations, in which reads are linearized immediately and equivalent indeterminate
operations are counted.
"""

from splitbrain.checkers.budget import Meter
from splitbrain.checkers.history import History
from splitbrain.checkers.history.operation import NEVER, Operation
from splitbrain.checkers.history.values import exact_key
from splitbrain.checkers.models import Illegal, Model, State

MAX_STEPS = 1_500
MAX_STATES = 10_000

Used = tuple[int, ...]


class _LimitExceededError(Exception):
    """The work exceeds its limits."""


def find_possible_states(prefix: History, blocked: Operation, model: Model, meter: Meter) -> tuple[State, ...]:
    """Return all states possible just before `blocked` returned, sorted by `repr`, or () if that takes too long."""
    limited_meter = meter.part(steps=MAX_STEPS)
    try:
        states = _StateEnumerator(prefix, blocked, model, limited_meter).enumerate_states()
    except _LimitExceededError:
        return ()
    finally:
        meter.spend(limited_meter.steps)
    return tuple(sorted(states, key=repr))


class _StateEnumerator:
    """A pass over the events that tracks every configuration: the state, and the linearized pending operations."""

    def __init__(self, prefix: History, blocked: Operation, model: Model, meter: Meter) -> None:
        self._model = model
        self._meter = meter
        operations = prefix.operations
        self._events = prefix.columns.events
        self._operations = operations
        self._blocked = next(n for n, op in enumerate(operations) if op.call_rank == blocked.call_rank)
        kinds = prefix.columns.kind
        classes = dict.fromkeys(
            kinds[n] for n, op in enumerate(operations) if self._is_relevant(n) and not _returns(op)
        )
        self._class_of = {kind: number for number, kind in enumerate(classes)}
        self._kind = kinds
        self._examples: list[Operation | None] = [None] * len(classes)
        self._available = [0] * len(classes)
        self._pending: dict[int, Operation] = {}  # those that return later, except the blocked one
        self._states: dict[object, State] = {exact_key(model.initial): model.initial}
        none = (0,) * len(classes)
        self._configurations: dict[tuple[frozenset[int], object], list[Used]] = {
            (frozenset(), exact_key(model.initial)): [none]
        }

    def _is_relevant(self, index: int) -> bool:
        """Return whether the operation at `index` can affect the verdict and is not the blocked one."""
        return index != self._blocked and self._model.is_relevant(self._operations[index])

    def enumerate_states(self) -> list[State]:
        """Return the states when the blocked operation returned."""
        for code in self._events:
            index = code if code >= 0 else ~code
            if code == ~self._blocked:
                break
            if not self._is_relevant(index):
                continue
            if code < 0:
                self._process_return(index)
            elif _returns(self._operations[index]):
                self._pending[index] = self._operations[index]
                self._linearize_reads()
            else:
                number = self._class_of[self._kind[index]]
                self._available[number] += 1
                self._examples[number] = self._operations[index]
        self._expand(None)
        return [self._states[name] for name in dict.fromkeys(name for _, name in self._configurations)]

    def _process_return(self, index: int) -> None:
        """Keep the configurations in which the returning operation is linearized."""
        self._expand(index)
        del self._pending[index]
        kept: dict[tuple[frozenset[int], object], list[Used]] = {}
        for (linearized, name), uses in self._configurations.items():
            if index in linearized:
                for used in uses:
                    _add_configuration(kept, (linearized - {index}, name), used)
        self._configurations = kept

    def _linearize_reads(self) -> None:
        """Linearize the pending reads in every configuration in which they are legal."""
        settled: dict[tuple[frozenset[int], object], list[Used]] = {}
        for (linearized, name), uses in self._configurations.items():
            key = self._add_legal_reads(linearized, self._states[name]), name
            for used in uses:
                _add_configuration(settled, key, used)
        self._configurations = settled

    def _add_legal_reads(self, linearized: frozenset[int], state: State) -> frozenset[int]:
        """Return `linearized` plus the pending reads that are legal in the state."""
        legal = [
            index
            for index, op in self._pending.items()
            if index not in linearized
            and self._model.is_read_only(op)
            and not isinstance(self._step(state, op), Illegal)
        ]
        return linearized.union(legal) if legal else linearized

    def _step(self, state: State, operation: Operation) -> State | Illegal:
        """Charge one step to the meter and apply the model. Raises _LimitExceededError if the budget is spent."""
        if not self._meter.spend():
            raise _LimitExceededError
        return self._model.step(state, operation)

    def _expand(self, target: int | None) -> None:
        """Add all configurations reachable by pending and indeterminate operations, until `target` is linearized."""
        waiting = [
            (linearized, name, used) for (linearized, name), uses in self._configurations.items() for used in uses
        ]
        while waiting:
            linearized, name, used = waiting.pop()
            if target is not None and target in linearized:
                continue
            if used not in self._configurations.get((linearized, name), ()):
                continue  # a better one has replaced it
            state = self._states[name]
            for index, op in self._pending.items():
                if index not in linearized and not self._model.is_read_only(op):
                    self._try_operation(state, op, linearized | {index}, used, waiting)
            for number, example in enumerate(self._examples):
                if example is not None and used[number] < self._available[number]:
                    more = (*used[:number], used[number] + 1, *used[number + 1 :])
                    self._try_operation(state, example, linearized, more, waiting)

    def _try_operation(
        self,
        state: State,
        op: Operation,
        linearized: frozenset[int],
        used: Used,
        waiting: list[tuple[frozenset[int], object, Used]],
    ) -> None:
        """Add the configuration after `op`, if that is legal and new, and append it to `waiting`.

        Raises _LimitExceededError above MAX_STATES.
        """
        after = self._step(state, op)
        if isinstance(after, Illegal):
            return
        name = exact_key(after)
        if name not in self._states and len(self._states) >= MAX_STATES:
            raise _LimitExceededError
        self._states.setdefault(name, after)
        linearized = self._add_legal_reads(linearized, after)
        if _add_configuration(self._configurations, (linearized, name), used):
            waiting.append((linearized, name, used))


def _returns(operation: Operation) -> bool:
    """Return whether the operation has a return event, that is, is not indeterminate."""
    return operation.return_rank != NEVER


def _add_configuration(
    configurations: dict[tuple[frozenset[int], object], list[Used]], key: tuple[frozenset[int], object], used: Used
) -> bool:
    """Add a configuration unless a known one used no more indeterminate operations. Return whether it was added.

    Known ones that it improves on are removed.
    """
    uses = configurations.setdefault(key, [])
    if any(all(map(int.__le__, other, used)) for other in uses):
        return False
    uses[:] = [other for other in uses if not all(map(int.__le__, used, other))]
    uses.append(used)
    return True
