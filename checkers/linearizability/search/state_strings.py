"""States that are texts: nodes of the trie that the search builds (`kernels.string_trie`), without asking the model."""

from splitbrain.checkers.history import History
from splitbrain.checkers.history.columnar.strings import Texts, encode
from splitbrain.checkers.history.values import UNSEEN
from splitbrain.checkers.jit.backend import Loops
from splitbrain.checkers.linearizability.search.kernels.string_trie import ROOT, UNSEEN_NODE
from splitbrain.checkers.linearizability.search.state_table import flag
from splitbrain.checkers.models import Model, State

FIRST_NODES = 1 << 15  # initial room in the trie
LEAST_NODES = 16


class TextStates:
    """The texts that the operations on the current key can distinguish."""

    def __init__(self, initial: str, texts: Texts, flags: list[int], loops: Loops) -> None:
        start = encode(initial)
        self.loops, self.kind = loops, texts.kind
        self.initial_text = len(texts.blob), len(texts.blob) + len(start)
        self.flags = self.footprints = loops.filled(0, 0)  # the search finds those of each key
        self.rows = loops.view(texts.rows)
        self.shape_flags = loops.array(flags)
        self.blob = loops.bytes_of(texts.blob + start)
        self.room = min(FIRST_NODES, LEAST_NODES + len(self.blob))
        self.words = loops.trie_words(self.room)

    @classmethod
    def of(cls, history: History, model: Model, loops: Loops) -> "TextStates | None":
        """Return the states of the model in that history, or None if they are not texts."""
        if not model.appends or not isinstance(model.initial, str):
            return None
        texts = Texts.of(history.operations, model.reads, model.is_relevant)
        if texts is None:
            return None
        flags = [flag(model, shape) for shape in texts.shapes]
        known = model.reads | model.overwrites | model.appends
        if any(shape.f not in known for shape in texts.shapes):
            return None
        return cls(model.initial, texts, flags, loops)

    def grow(self) -> None:
        """Double the room. The trie has to be built again."""
        self.room *= 2
        self.words = self.loops.trie_words(self.room)

    def state(self, node: int) -> State:
        """Return the text of a node, or UNSEEN."""
        if node == UNSEEN_NODE:
            return UNSEEN
        trie = self.loops.trie(self.words)
        found = bytearray()
        while node != ROOT:
            found.append(int(trie.byte[node]))
            node = int(trie.parent[node])
        return found[::-1].decode("utf-8", "surrogatepass")
