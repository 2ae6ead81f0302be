"""The states of a model that were reached, as a table that lets searches run on integers.

States and kinds of operations are numbered, and the model is asked for each transition once (memoization, as in
Knossos). The table is filled only as far as searches ask. `digraph` returns it as a networkx graph.
"""

from collections.abc import Callable, Mapping, Sequence
from functools import cached_property
from typing import TYPE_CHECKING

from splitbrain.checkers.history import History
from splitbrain.checkers.history.columnar.columns import Columns
from splitbrain.checkers.history.operation import Operation
from splitbrain.checkers.history.values import exact_key
from splitbrain.checkers.jit.backend import Loops
from splitbrain.checkers.linearizability.search.kernels.arrays import Integers
from splitbrain.checkers.linearizability.search.kernels.bytecode import ILLEGAL_STATE
from splitbrain.checkers.linearizability.search.kernels.transitions import (
    EMPTY,
    IRRELEVANT,
    OBSERVER,
    OVERWRITE,
    STATE_BITS,
)
from splitbrain.checkers.models import Illegal, Model, State

if TYPE_CHECKING:
    import networkx as nx

FIRST_SIZE = 1 << 8


class TransitionTable:
    """A hash from (kind, state) to the next state in a flat array (key, value, ...), which compiled code can read."""

    def __init__(self, loops: Loops) -> None:
        self._loops = loops
        self.cells: dict[int, int] = {}
        self.words = loops.filled(2 * FIRST_SIZE, EMPTY)

    def __len__(self) -> int:
        return len(self.cells)

    def put(self, cells: Mapping[int, int]) -> None:
        """Add new cells. `words` is another array afterwards if they needed more room."""
        self.cells.update(cells)
        size = len(self.words)
        while len(self.cells) * 4 > size:
            size *= 2
        if size > len(self.words):
            self.words, cells = self._loops.filled(2 * size, EMPTY), self.cells
        array = self._loops.array
        self._loops.search["insert"](self.words, array(list(cells.keys())), array(list(cells.values())))


def flag(model: Model, operation: Operation) -> int:
    """Return the flags of a kind of operation."""
    if not model.is_relevant(operation):
        return IRRELEVANT
    if model.is_read_only(operation):
        return OBSERVER
    return OVERWRITE if operation.f in model.overwrites else 0


class StateGraph:
    """The explored part of a model's transition graph. State 0 is the initial one.

    Histories of one model share a graph, and each adds its kinds of operations. A model with a `normalizer` needs a
    graph for each history: `of` that history, and with its numbers of kinds.
    """

    def __init__(self, model: Model, loops: Loops, of: History | None = None) -> None:
        self.model = model
        self.loops = loops
        self.table = TransitionTable(loops)
        self.states: list[State] = [model.initial]
        self.kinds: list[Operation] = []
        self.flags = self.footprints = loops.filled(0, 0)  # one per kind
        self.rows = self.shape_flags = loops.filled(0, 0)  # as `TextStates` has them
        self.blob = loops.bytes_of(b"")
        self._history = of
        self._state_number: dict[object, int] = {exact_key(model.initial): 0}
        self._kind_number: dict[object, int] = {}
        self._footprint_number: dict[object, int] = {}
        self._asked: tuple[list[object], list[int]] = [], []
        if of is not None:
            self._add(of.columns.kinds)

    initial_text = (0, 0)  # as `TextStates` has it

    @property
    def words(self) -> Integers:
        """The table as the search reads it."""
        return self.table.words

    def state(self, number: int) -> State:
        """Return the state of that number."""
        return self.states[number]

    def kinds_of(self, columns: Columns) -> Sequence[int]:
        """Return the number of each kind in the columns, adding new ones."""
        if self._history is not None:
            return range(len(self.kinds))
        if columns.names is not self._asked[0]:  # parts of one history ask repeatedly
            known, first = self._kind_number, len(self._kind_number)
            numbers = [*map(known.get, columns.names)]
            if None in numbers:
                pairs = zip(columns.names, columns.kinds, strict=True)
                self._add([kind for name, kind in pairs if known.setdefault(name, len(known)) >= first])
                numbers = [*map(known.get, columns.names)]
            self._asked = columns.names, numbers  # type: ignore[assignment]
        return self._asked[1]

    def _add(self, kinds: Sequence[Operation]) -> None:
        """Add kinds, with their flags and footprints."""
        model = self.model
        self.kinds = [*self.kinds, *kinds]
        touched = [None if model.footprint is None else model.footprint(operation) for operation in kinds]
        parts = [self._footprint_number.setdefault(part, len(self._footprint_number)) for part in touched]
        self.flags = self._extended(self.flags, [flag(model, kind) for kind in kinds])
        self.footprints = self._extended(self.footprints, parts)

    def _extended(self, old: Integers, more: list[int]) -> Integers:
        """Return the array with more elements."""
        array = self.loops.filled(len(old) + len(more), 0)
        array[: len(old)] = old
        array[len(old) :] = self.loops.array(more)
        return array

    def step(self, kind: int, state: int) -> int:
        """Return the state after an operation of that kind, or ILLEGAL_STATE, asking the model at most once."""
        key = kind << STATE_BITS | state
        known = self.table.cells.get(key)
        if known is not None:
            return known
        after = self.model.step(self.states[state], self.kinds[kind])
        number = self._number(after if isinstance(after, Illegal) else self._merged(after))
        self.table.put({key: number})
        return number

    @cached_property
    def _merged(self) -> Callable[[State], State | Illegal]:
        """The function that merges states which no operation can distinguish."""
        normalizer = self.model.normalizer
        return (lambda state: state) if normalizer is None or self._history is None else normalizer(self._history)

    def _number(self, state: State | Illegal) -> int:
        """Return the number of the state, adding it if it is new."""
        if isinstance(state, Illegal):
            return ILLEGAL_STATE
        number = self._state_number.setdefault(exact_key(state), len(self.states))
        if number == len(self.states):
            self.states.append(state)
        return number

    def digraph(self) -> "nx.MultiDiGraph[int]":
        """Return the graph with the `state` of each node and the `operation` of each edge."""
        import networkx as nx

        graph: nx.MultiDiGraph[int] = nx.MultiDiGraph()
        graph.add_nodes_from((number, {"state": state}) for number, state in enumerate(self.states))
        for key, after in self.table.cells.items():
            if after >= 0:
                graph.add_edge(key & (1 << STATE_BITS) - 1, after, operation=self.kinds[key >> STATE_BITS])
        return graph
