"""All states that were possible at the moment when the blocked operation returned.

Everything that had returned before took place, the blocked operation did not, and operations that were open or never
returned may have taken place or not. The result is exact, or missing if it would take long. That rules out the
shortcuts of the searches, which drop configurations that do not affect the verdict. What remains is Lowe's walk along
the events with sets of pending operations and states, in which reads are taken at once, and crashed operations of one
kind are counted.
"""

from splitbrain.checkers.budget import Meter
from splitbrain.checkers.history import History
from splitbrain.checkers.history.operation import NEVER, Operation
from splitbrain.checkers.history.values import exact_key
from splitbrain.checkers.models import Illegal, Model, State

MOST_STEPS = 1_500
MOST_STATES = 10_000

Used = tuple[int, ...]


class _TooManyError(Exception):
    """The work exceeds its limits."""


def states_when_returned(shown: History, blocked: Operation, model: Model, meter: Meter) -> tuple[State, ...]:
    """Return all states possible just before the last operation of a prefix returned, sorted by their text.

    Returns () if that takes too long.
    """
    allowance = meter.part(steps=MOST_STEPS)
    try:
        states = _Walk(shown, blocked, model, allowance).states()
    except _TooManyError:
        return ()
    finally:
        meter.spend(allowance.steps)
    return tuple(sorted(states, key=repr))


class _Walk:
    """A walk along the events with all configurations: which open operations took place, and the state."""

    def __init__(self, shown: History, blocked: Operation, model: Model, meter: Meter) -> None:
        self._model, self._meter = model, meter
        operations = shown.operations
        self._events = shown.columns.events
        self._operations = operations
        self._blocked = next(n for n, one in enumerate(operations) if one.call_rank == blocked.call_rank)
        kinds = shown.columns.kind
        classes = dict.fromkeys(kinds[n] for n, one in enumerate(operations) if self._matters(n) and not _returns(one))
        self._class_of = {kind: number for number, kind in enumerate(classes)}
        self._kind = kinds
        self._examples: list[Operation | None] = [None] * len(classes)
        self._available = [0] * len(classes)
        self._open: dict[int, Operation] = {}  # those that return later, except the blocked one
        self._states: dict[object, State] = {exact_key(model.initial): model.initial}
        none = (0,) * len(classes)
        self._configurations: dict[tuple[frozenset[int], object], list[Used]] = {
            (frozenset(), exact_key(model.initial)): [none]
        }

    def _matters(self, place: int) -> bool:
        return place != self._blocked and self._model.is_relevant(self._operations[place])

    def states(self) -> list[State]:
        """Return the states when the blocked operation returned."""
        for code in self._events:
            place = code if code >= 0 else ~code
            if code == ~self._blocked:
                break
            if not self._matters(place):
                continue
            if code < 0:
                self._return(place)
            elif _returns(self._operations[place]):
                self._open[place] = self._operations[place]
                self._settle()
            else:
                number = self._class_of[self._kind[place]]
                self._available[number] += 1
                self._examples[number] = self._operations[place]
        self._expand(None)
        return [self._states[name] for name in dict.fromkeys(name for _, name in self._configurations)]

    def _return(self, place: int) -> None:
        """Keep the configurations in which the operation took place."""
        self._expand(place)
        del self._open[place]
        kept: dict[tuple[frozenset[int], object], list[Used]] = {}
        for (done, name), uses in self._configurations.items():
            if place in done:
                for used in uses:
                    _add(kept, (done - {place}, name), used)
        self._configurations = kept

    def _settle(self) -> None:
        """Take the open reads that agree, in all configurations."""
        settled: dict[tuple[frozenset[int], object], list[Used]] = {}
        for (done, name), uses in self._configurations.items():
            key = self._with_observers(done, self._states[name]), name
            for used in uses:
                _add(settled, key, used)
        self._configurations = settled

    def _with_observers(self, done: frozenset[int], state: State) -> frozenset[int]:
        agree = [
            place
            for place, one in self._open.items()
            if place not in done and self._model.is_read_only(one) and not isinstance(self._step(state, one), Illegal)
        ]
        return done.union(agree) if agree else done

    def _step(self, state: State, operation: Operation) -> State | Illegal:
        if not self._meter.spend():
            raise _TooManyError
        return self._model.step(state, operation)

    def _expand(self, target: int | None) -> None:
        """Add everything that open and crashed operations lead to, until the target has taken place."""
        waiting = [(done, name, used) for (done, name), uses in self._configurations.items() for used in uses]
        while waiting:
            done, name, used = waiting.pop()
            if target is not None and target in done:
                continue
            if used not in self._configurations.get((done, name), ()):
                continue  # a better one has replaced it
            state = self._states[name]
            for place, one in self._open.items():
                if place not in done and not self._model.is_read_only(one):
                    self._take(state, one, done | {place}, used, waiting)
            for number, example in enumerate(self._examples):
                if example is not None and used[number] < self._available[number]:
                    more = (*used[:number], used[number] + 1, *used[number + 1 :])
                    self._take(state, example, done, more, waiting)

    def _take(
        self,
        state: State,
        one: Operation,
        done: frozenset[int],
        used: Used,
        waiting: list[tuple[frozenset[int], object, Used]],
    ) -> None:
        after = self._step(state, one)
        if isinstance(after, Illegal):
            return
        name = exact_key(after)
        if name not in self._states and len(self._states) >= MOST_STATES:
            raise _TooManyError
        self._states.setdefault(name, after)
        done = self._with_observers(done, after)
        if _add(self._configurations, (done, name), used):
            waiting.append((done, name, used))


def _returns(operation: Operation) -> bool:
    return operation.return_rank != NEVER


def _add(
    found: dict[tuple[frozenset[int], object], list[Used]], key: tuple[frozenset[int], object], used: Used
) -> bool:
    """Add a configuration unless a known one used no crashed operation more often. Return whether it was added."""
    uses = found.setdefault(key, [])
    if any(all(map(int.__le__, other, used)) for other in uses):
        return False
    uses[:] = [other for other in uses if not all(map(int.__le__, used, other))]
    uses.append(used)
    return True
