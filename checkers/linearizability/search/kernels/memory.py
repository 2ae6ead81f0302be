"""The memory of an interpreted search."""

from splitbrain.checkers.budget import between_passes
from splitbrain.checkers.linearizability.search.kernels import per_key
from splitbrain.checkers.linearizability.search.kernels.arrays import (
    CELL_WORDS,
    GROUPS,
    PLACE,
    Integers,
    Registers,
    Search,
    Sizes,
    Trie,
    lengths,
    words,
)

NO_TRIE = Trie([], [], [], [])

WORDS_AT_ONCE = 1 << 22  # copying gigabytes takes seconds


class Memory:
    """The registers and arrays of a search. Arrays are lists, initially zero."""

    now: Registers
    words: int  # in use

    def __init__(self, sizes: Sizes) -> None:
        self.now, self.words = Registers(sizes), words(sizes)
        self._search = Search(self.now, [], NO_TRIE, [], [], b"", *_lists(sizes))

    def array(self, name: str) -> Integers:
        """Return an array of the search by name."""
        return getattr(self._search, name)

    def fill(self, flags: Integers, footprints: Integers, kind: Integers, key: Integers, events: Integers) -> None:
        """Store what is known of each kind, the kind and key of each operation, and the events."""
        per_key.fill(self._search, flags, footprints, kind, key, events)

    def run(self, words: Integers, rows: Integers, flags: Integers, blob: Integers) -> int:
        """Continue the pass, and return why it stopped. `words` is the table, or the trie of texts."""
        now = self.now
        table, trie = ([], words) if now.texts else (words, NO_TRIE)
        now.table_cells, now.trie_room = len(table) // CELL_WORDS, len(trie.child)
        s = self._search
        s.table, s.trie, s.rows, s.shape_flags, s.blob = table, trie, rows, flags, blob
        return per_key.run(s)

    def resize(self, sizes: Sizes) -> None:
        """Move to longer arrays."""
        old = {name: self.array(name) for name in PLACE}
        self._allocate(sizes)
        for name, array in old.items():
            for begin in range(0, len(array), WORDS_AT_ONCE):
                piece = array[begin : begin + WORDS_AT_ONCE]
                between_passes(len(piece))
                self.array(name)[begin : begin + len(piece)] = piece

    def _allocate(self, sizes: Sizes) -> None:
        """Create arrays of these sizes, and keep all other registers."""
        self.now.slots, self.now.capacity, self.words = sizes.slots, sizes.capacity, words(sizes)
        s = self._search
        self._search = Search(s.now, s.table, s.trie, s.rows, s.shape_flags, s.blob, *_lists(sizes))


def _lists(sizes: Sizes) -> list[list[int]]:
    """Return the arrays of a search of these sizes, all zero."""
    return [[0] * length for names, length in zip(GROUPS, lengths(sizes), strict=True) for _ in names]
