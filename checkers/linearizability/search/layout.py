"""A history laid out for the search, and the results of the search in terms of the history."""

from splitbrain.checkers.history.columnar.columns import Columns
from splitbrain.checkers.jit.backend import Loops
from splitbrain.checkers.linearizability.search.kernels.arrays import CONFIGURATION_WORDS, SLOT_BITS, Sizes, words
from splitbrain.checkers.linearizability.search.kernels.vector_set import FIRST
from splitbrain.checkers.linearizability.search.state_strings import TextStates
from splitbrain.checkers.linearizability.search.state_table import StateGraph
from splitbrain.checkers.linearizability.search.state_vectors import VectorStates

States = StateGraph | TextStates | VectorStates
FIRST_CAPACITY, LEAST_CAPACITY = 256, 4
FIRST_WORDS = 1 << 16  # of configurations, which are long if many kinds crashed
BYTES_OF_A_KIND = 250  # in the graph of states


class NoRoomError(Exception):
    """Laying out the history takes more bytes than there are."""

    def __init__(self, size: int) -> None:
        self.size = size


def require_room(size: int, most_bytes: int | None) -> None:
    """Raise NoRoomError if `size` exceeds the bytes that there are."""
    if most_bytes is not None and size > most_bytes:
        raise NoRoomError(size)


class Layout:
    """The memory of a search. Keys are numbered in order of size, the smallest first."""

    def __init__(self, columns: Columns, graph: States, loops: Loops, keys: int, most_bytes: int | None) -> None:
        """Raise NoRoomError if there are not enough bytes."""
        self.graph, self.loops = graph, loops
        count, events = len(columns.key), len(columns.events)
        if isinstance(graph, TextStates):
            kind, kinds = loops.view(graph.kind), count
        else:
            kind, kinds = loops.view(columns.kind), len(columns.kinds)
        self.bytes_beside = BYTES_OF_A_KIND * kinds
        if isinstance(graph, StateGraph):
            kind, kinds = loops.gather(graph.kinds_of(columns), kind), len(graph.kinds)
        classes = min(2 * count - events, kinds)  # operations without a return have crashed
        capacity = FIRST_CAPACITY
        while capacity > LEAST_CAPACITY and capacity * (CONFIGURATION_WORDS + classes) > FIRST_WORDS:
            capacity //= 2
        self._sizes = sizes = Sizes(kinds, count, events, keys, classes, min(count, SLOT_BITS), capacity)
        if most_bytes is not None:
            require_room(self.bytes_beside + words(sizes) * loops.word_bytes, most_bytes)
        self._memory = loops.memory(sizes)
        self.now = now = self._memory.now
        now.texts, now.vectors = int(isinstance(graph, TextStates)), int(isinstance(graph, VectorStates))
        now.initial = FIRST if now.vectors else 0
        now.initial_text, now.initial_text_end = graph.initial_text
        self._memory.fill(graph.flags, graph.footprints, kind, columns.key, columns.events)

    @property
    def bytes(self) -> int:
        """Bytes used, which increase when the memory grows."""
        return self._memory.words * self.loops.word_bytes

    def skip_key(self) -> None:
        """Leave the current key and go on with the next."""
        self.now.key += 1
        self.now.key_begun = 0

    def start(self, width: int, steps_an_event: int, thrifty: int = False) -> None:
        """Begin another pass over the current key."""
        now = self.now
        now.width, now.pass_limit = width, now.steps + steps_an_event * now.event_count
        now.pass_begun, now.thrifty = 0, int(thrifty)

    def run(self, most_steps: int) -> int:
        """Run for at most that many steps, and return why the search stopped."""
        graph = self.graph
        self.now.step_limit = self.now.steps + most_steps
        return self._memory.run(graph.words, graph.rows, graph.shape_flags, graph.blob)

    @property
    def _larger(self) -> Sizes:
        if self.now.most_open > self._sizes.slots:
            return self._sizes._replace(slots=self.now.most_open)
        return self._sizes._replace(capacity=2 * self._sizes.capacity)

    @property
    def bytes_when_grown(self) -> int:
        return words(self._larger) * self.loops.word_bytes

    def grow(self) -> None:
        """Make room for all open operations, or for twice as many configurations. The current return starts over."""
        self._sizes = self._larger
        self._memory.resize(self._sizes)
        self.now = now = self._memory.now
        now.configuration_count = now.first_new
        now.returning = 0

    def open_kinds(self) -> list[int]:
        """Return the kinds of the open operations."""
        kinds, mask = self._memory.array("slot_kind"), self._memory.array("open")
        return [
            int(kinds[slot]) for slot in range(self.now.most_open) if mask[slot // SLOT_BITS] >> slot % SLOT_BITS & 1
        ]

    def states(self, most: int) -> set[int]:
        """Return the numbers of the states found at the current return, in at most that many configurations."""
        state, work, loops = self._memory.array("state"), self._memory.array("worklist"), self.loops
        return {*loops.listed(loops.gather(state, work[: min(self.now.worklist_size, most)]))}

    def blocked(self) -> int:
        """Return the place of the operation that is returning, among the operations of its key."""
        return ~int(self._memory.array("events")[self.now.event]) - self._first(self.now.key)

    def order(self, key: int) -> list[int]:
        """Return the witness of a key as places among its operations."""
        array, first = self._memory.array, self._first(key)
        order = self.loops.listed(array("order")[first : first + int(array("ordered")[key])])
        return [operation - first for operation in order] if first else order

    def orders(self, keys: int) -> list[int]:
        """Return the witnesses of the first keys one after the other, as places among all their operations."""
        order, firsts, sizes = (
            self.loops.listed(self._memory.array(it)) for it in ("order", "first_operation", "ordered")
        )
        return [place for key in range(keys) for place in order[firsts[key] : firsts[key] + sizes[key]]]

    def _first(self, key: int) -> int:
        """Return the number of the first operation on a key."""
        return int(self._memory.array("first_operation")[key]) if key else 0
