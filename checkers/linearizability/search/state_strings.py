"""States that are strings, represented as nodes of a trie that the search builds without calling the model."""

from splitbrain.checkers.history import History
from splitbrain.checkers.history.columnar.string_buffer import StringTable, encode
from splitbrain.checkers.history.hashable_values import UNSEEN
from splitbrain.checkers.jit.python_backend import Backend
from splitbrain.checkers.linearizability.search.backends import memory_class
from splitbrain.checkers.linearizability.search.kernels.string_trie import ROOT, UNSEEN_NODE
from splitbrain.checkers.linearizability.search.transition_table import classify_operation
from splitbrain.checkers.models import Model, State

INITIAL_NODES = 1 << 15
MIN_NODES = 16


class StringStates:
    """The strings that the operations on the current key can distinguish."""

    def __init__(self, initial: str, strings: StringTable, flags: list[int], backend: Backend) -> None:
        start = encode(initial)
        self.backend, self.kind = backend, strings.kind
        self.initial_string = len(strings.blob), len(strings.blob) + len(start)
        self.flags = self.footprints = backend.filled(0, 0)  # the search finds those of each key
        self.rows = backend.view(strings.rows)
        self.shape_flags = backend.array(flags)
        self.blob = backend.view_bytes(strings.blob + start)
        self.capacity = min(INITIAL_NODES, MIN_NODES + len(self.blob))
        self.words = memory_class(backend).allocate_trie(self.capacity)

    @classmethod
    def for_history(cls, history: History, model: Model, backend: Backend) -> "StringStates | None":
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
        return cls(model.initial, strings, flags, backend)

    def grow(self) -> None:
        """Double the capacity. The search has to rebuild the trie."""
        self.capacity *= 2
        self.words = memory_class(self.backend).allocate_trie(self.capacity)

    def state(self, node: int) -> State:
        """Return the string of a node, or UNSEEN."""
        if node == UNSEEN_NODE:
            return UNSEEN
        trie = memory_class(self.backend).view_trie(self.words)
        reversed_bytes = bytearray()
        while node != ROOT:
            reversed_bytes.append(int(trie.byte[node]))
            node = int(trie.parent[node])
        return reversed_bytes[::-1].decode("utf-8", "surrogatepass")
