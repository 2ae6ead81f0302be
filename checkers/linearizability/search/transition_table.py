"""Memoize the transitions of any model in a table, so that the search can run on integers.

States and kinds of operations are numbered, and the model's step is called once for each transition, as in Knossos. The
table is filled only as far as searches need it.
"""

from collections.abc import Callable, Mapping, Sequence
from functools import cached_property

from splitbrain.checkers.history import History
from splitbrain.checkers.history.columnar.columns import Columns
from splitbrain.checkers.history.hashable_values import exact_key
from splitbrain.checkers.history.operation import Operation
from splitbrain.checkers.jit.python_backend import Backend, Integers
from splitbrain.checkers.linearizability.search.backends import memory_class
from splitbrain.checkers.linearizability.search.kernels.bytecode import ILLEGAL_STATE
from splitbrain.checkers.linearizability.search.kernels.transitions import (
    EMPTY,
    IRRELEVANT,
    OBSERVER,
    OVERWRITE,
    STATE_BITS,
)
from splitbrain.checkers.models import Illegal, Model, State

INITIAL_CELLS = 1 << 8


class TransitionTable:
    """A hash table from (kind, state) to the next state, in a flat array that compiled code can read."""

    def __init__(self, backend: Backend) -> None:
        self._backend = backend
        self.cells: dict[int, int] = {}
        self.words = backend.filled(2 * INITIAL_CELLS, EMPTY)

    def __len__(self) -> int:
        return len(self.cells)

    def put(self, cells: Mapping[int, int]) -> None:
        """Add new transitions to the hash table. `words` is replaced if the table has to grow."""
        self.cells.update(cells)
        size = len(self.words)
        while len(self.cells) * 4 > size:
            size *= 2
        if size > len(self.words):
            self.words, cells = self._backend.filled(2 * size, EMPTY), self.cells
        array = self._backend.array
        memory_class(self._backend).insert_transitions(self.words, array(list(cells)), array(list(cells.values())))


def classify_operation(model: Model, operation: Operation) -> int:
    """Return IRRELEVANT, OBSERVER for a read-only operation, OVERWRITE, or 0 for any other update."""
    if not model.is_relevant(operation):
        return IRRELEVANT
    if model.is_read_only(operation):
        return OBSERVER
    return OVERWRITE if operation.f in model.overwrites else 0


class StateTable:
    """The explored states and transitions of a model. State 0 is the initial state.

    Histories of one model share a table, and each adds its kinds of operations. A model with a `normalizer` needs a
    table for each `history`, which then uses that history's numbering of kinds.
    """

    def __init__(self, model: Model, backend: Backend, history: History | None = None) -> None:
        self.model = model
        self.backend = backend
        self.table = TransitionTable(backend)
        self.states: list[State] = [model.initial]
        self.kinds: list[Operation] = []
        self.flags = self.footprints = backend.filled(0, 0)  # one per kind
        self.rows = self.shape_flags = backend.filled(0, 0)  # unused; only `StringStates` needs them
        self.blob = backend.view_bytes(b"")
        self._history = history
        self._state_number: dict[object, int] = {exact_key(model.initial): 0}
        self._kind_number: dict[object, int] = {}
        self._footprint_number: dict[object, int] = {}
        self._last_registered: tuple[list[object], list[int]] = [], []
        if history is not None:
            self._add_kinds(history.columns.kinds)

    initial_string = (0, 0)  # unused; only `StringStates` needs it

    @property
    def words(self) -> Integers:
        """The array of the transition hash table, as the kernels read it."""
        return self.table.words

    def state(self, number: int) -> State:
        """Return the state of that number."""
        return self.states[number]

    def register_kinds(self, columns: Columns) -> Sequence[int]:
        """Return the number of each kind in the columns, adding new ones."""
        if self._history is not None:
            return range(len(self.kinds))
        if columns.names is not self._last_registered[0]:  # parts of one history ask repeatedly
            known, first = self._kind_number, len(self._kind_number)
            numbers = [*map(known.get, columns.names)]
            if None in numbers:
                pairs = zip(columns.names, columns.kinds, strict=True)
                self._add_kinds([kind for name, kind in pairs if known.setdefault(name, len(known)) >= first])
                numbers = [*map(known.get, columns.names)]
            self._last_registered = columns.names, numbers  # type: ignore[assignment]
        return self._last_registered[1]

    def _add_kinds(self, kinds: Sequence[Operation]) -> None:
        """Add kinds, with their flags and footprints."""
        model = self.model
        self.kinds = [*self.kinds, *kinds]
        touched = [None if model.footprint is None else model.footprint(operation) for operation in kinds]
        parts = [self._footprint_number.setdefault(part, len(self._footprint_number)) for part in touched]
        self.flags = self._extend_array(self.flags, [classify_operation(model, kind) for kind in kinds])
        self.footprints = self._extend_array(self.footprints, parts)

    def _extend_array(self, old: Integers, more: list[int]) -> Integers:
        """Return a copy of the array with `more` appended."""
        array = self.backend.filled(len(old) + len(more), 0)
        array[: len(old)] = old
        array[len(old) :] = self.backend.array(more)
        return array

    def step(self, kind: int, state: int) -> int:
        """Return the state after an operation of that kind, or ILLEGAL_STATE, asking the model at most once."""
        key = kind << STATE_BITS | state
        known = self.table.cells.get(key)
        if known is not None:
            return known
        after = self.model.step(self.states[state], self.kinds[kind])
        number = self._intern_state(after if isinstance(after, Illegal) else self._normalize(after))
        self.table.put({key: number})
        return number

    @cached_property
    def _normalize(self) -> Callable[[State], State | Illegal]:
        """The function that merges states which no operation can distinguish."""
        normalizer = self.model.normalizer
        return (lambda state: state) if normalizer is None or self._history is None else normalizer(self._history)

    def _intern_state(self, state: State | Illegal) -> int:
        """Return the number of the state, adding it if it is new."""
        if isinstance(state, Illegal):
            return ILLEGAL_STATE
        number = self._state_number.setdefault(exact_key(state), len(self.states))
        if number == len(self.states):
            self.states.append(state)
        return number
