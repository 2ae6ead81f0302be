"""Memoize the transitions of any model in a table, so that the search can run on integers.

States and kinds of operations are numbered, and the model's step is called once for each transition, as in Knossos. The
table is filled only as far as searches need it.
"""

from collections.abc import Callable, Sequence
from functools import cached_property

from splitbrain.checkers.history import History
from splitbrain.checkers.history.columnar.arrays import as_words
from splitbrain.checkers.history.columnar.columns import Columns
from splitbrain.checkers.history.operation import Operation
from splitbrain.checkers.history.values import exact_key
from splitbrain.checkers.kernels.c_types import make_array
from splitbrain.checkers.linearizability.search.kernels.bytecode import ILLEGAL_STATE
from splitbrain.checkers.linearizability.search.kernels.layout import allocate_trie
from splitbrain.checkers.linearizability.search.kernels.transitions import (
    EMPTY,
    IRRELEVANT,
    OBSERVER,
    OVERWRITE,
    rehash_transitions,
)
from splitbrain.checkers.models import Illegal, Model, State

INITIAL_WORDS = 1 << 9
MIN_WORDS_PER_TRANSITION = 4  # a cell has two, and half of the cells stay empty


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

    def __init__(self, model: Model, history: History | None = None) -> None:
        self.model = model
        self.words = make_array(INITIAL_WORDS, EMPTY)
        """The hash table of transitions, which the kernels fill with what `step` returns."""
        self.transitions = 0
        self.states: list[State] = [model.initial]
        self.kinds: list[Operation] = []
        self.flags = self.footprints = make_array(0)  # one per kind
        self._history = history
        self._state_number: dict[object, int] = {exact_key(model.initial): 0}
        self._kind_number: dict[object, int] = {}
        self._footprint_number: dict[object, int] = {}
        self._last_registered: tuple[list[object], list[int]] = [], []
        if history is not None:
            self._add_kinds(history.columns.kinds)

    # Only the other representations of states need these.
    initial_string = (0, 0)
    trie = allocate_trie(0)
    rows = make_array(0)
    shape_flags = make_array(0)
    blob = b""

    @property
    def is_full(self) -> bool:
        """Whether the hash table must grow before another transition is added."""
        return self.transitions * MIN_WORDS_PER_TRANSITION >= len(self.words)

    def grow(self) -> None:
        """Replace the hash table by a larger one."""
        larger = make_array(4 * len(self.words), EMPTY)
        rehash_transitions(self.words, larger)
        self.words = larger

    def state(self, number: int) -> State:
        """Return the state of that number."""
        return self.states[number]

    def register_kinds(self, columns: Columns) -> Sequence[int]:
        """Return the number of each kind in the columns, adding new ones."""
        if self._history is not None:
            return range(len(self.kinds))
        if columns.names is not self._last_registered[0]:  # parts of one history ask repeatedly
            known = self._kind_number
            first = len(self._kind_number)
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
        self.flags = self.flags + as_words([classify_operation(model, kind) for kind in kinds])
        self.footprints = self.footprints + as_words(parts)

    def step(self, kind: int, state: int) -> int:
        """Ask the model for a new transition. Return the number of the next state, or ILLEGAL_STATE."""
        after = self.model.step(self.states[state], self.kinds[kind])
        self.transitions += 1
        return self._intern_state(after if isinstance(after, Illegal) else self._normalize(after))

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
