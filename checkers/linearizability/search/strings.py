"""States that are strings, represented as nodes of a trie that the search builds without calling the model."""

from splitbrain.checkers.history import History
from splitbrain.checkers.history.columnar.arrays import as_words
from splitbrain.checkers.history.columnar.strings import StringTable, encode
from splitbrain.checkers.history.values import UNSEEN
from splitbrain.checkers.kernels.c_types import make_array
from splitbrain.checkers.linearizability.search.kernels.layout import allocate_trie
from splitbrain.checkers.linearizability.search.kernels.trie import ROOT, UNSEEN_NODE
from splitbrain.checkers.linearizability.search.table import classify_operation
from splitbrain.checkers.models import Model, State

INITIAL_NODES = 1 << 15
MIN_NODES = 16


class StringStates:
    """The strings that the operations on the current key can distinguish."""

    def __init__(self, initial: str, strings: StringTable, flags: list[int]) -> None:
        start = encode(initial)
        self.kind = strings.kind
        self.initial_string = len(strings.blob), len(strings.blob) + len(start)
        self.flags = self.footprints = make_array(0)  # the search finds those of each key
        self.words = make_array(0)  # unused
        self.rows = strings.rows
        self.shape_flags = as_words(flags)
        self.blob = strings.blob + start
        self.capacity = min(INITIAL_NODES, MIN_NODES + len(self.blob))
        self.trie = allocate_trie(self.capacity)

    @classmethod
    def for_history(cls, history: History, model: Model) -> "StringStates | None":
        """Return the states of the model in this history, or None if they are not strings."""
        if not model.appends or not isinstance(model.initial, str):
            return None
        strings = StringTable.of(history.operations, model.reads, model.is_relevant)
        if strings is None:
            return None
        flags = [classify_operation(model, shape) for shape in strings.shapes]
        known = model.reads | model.overwrites | model.appends
        if any(shape.f not in known for shape in strings.shapes):
            return None
        return cls(model.initial, strings, flags)

    def grow(self) -> None:
        """Double the capacity. The search has to rebuild the trie."""
        self.capacity *= 2
        self.trie = allocate_trie(self.capacity)

    def state(self, node: int) -> State:
        """Return the string of a node, or UNSEEN."""
        if node == UNSEEN_NODE:
            return UNSEEN
        byte = memoryview(self.trie.byte)
        parent = memoryview(self.trie.parent)
        reversed_bytes = bytearray()
        while node != ROOT:
            reversed_bytes.append(byte[node])
            node = parent[node]
        return reversed_bytes[::-1].decode("utf-8", "surrogatepass")
