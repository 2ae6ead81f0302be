"""Allocate and resize the arrays of an interpreted frontier search."""

from splitbrain.checkers.budget import check_deadline
from splitbrain.checkers.jit.python_backend import Integers
from splitbrain.checkers.linearizability.search.kernels import frontier_per_key, transitions
from splitbrain.checkers.linearizability.search.kernels.frontier_state_layout import (
    CELL_WORDS,
    GROUP_AND_ROW,
    GROUPS,
    TRIE_WORDS,
    Scalars,
    Search,
    Sizes,
    Trie,
    compute_lengths,
    count_words,
)

NO_TRIE = Trie([], [], [], [])

COPY_CHUNK_WORDS = 1 << 22  # copying gigabytes takes seconds


class Memory:
    """The scalars and arrays of a search. Arrays are lists, initially zero."""

    scalars: Scalars
    words: int  # in use

    def __init__(self, sizes: Sizes) -> None:
        self.scalars, self.words = Scalars(sizes), count_words(sizes)
        self._search = Search(self.scalars, [], NO_TRIE, [], [], b"", *_allocate_lists(sizes))

    @staticmethod
    def is_ready() -> bool:
        """Return whether a search can start without waiting for the compiler."""
        return True

    @staticmethod
    def allocate_trie(nodes: int) -> Integers:
        """Return storage for a trie with that many nodes, in the form that `run` takes."""
        return Trie(*([0] * nodes for _ in range(TRIE_WORDS)))

    @staticmethod
    def view_trie(words: Integers) -> Trie:
        """Return the trie in storage from `allocate_trie`."""
        trie: Trie = words
        return trie

    @staticmethod
    def insert_transitions(table: Integers, keys: Integers, values: Integers) -> None:
        """Add new cells to a transition table."""
        transitions.insert_transitions(table, keys, values)

    def array(self, name: str) -> Integers:
        """Return an array of the search by name."""
        return getattr(self._search, name)

    def load_history(
        self, flags: Integers, footprints: Integers, kind: Integers, key: Integers, events: Integers
    ) -> None:
        """Store the flags and footprint of each kind, the kind and key of each operation, and the events."""
        frontier_per_key.load_history(self._search, flags, footprints, kind, key, events)

    def run(self, words: Integers, rows: Integers, flags: Integers, blob: Integers) -> int:
        """Resume the pass, and return why it stopped. `words` is the transition table or the trie."""
        scalars = self.scalars
        table, trie = ([], words) if scalars.has_string_states else (words, NO_TRIE)
        scalars.table_cells, scalars.trie_capacity = len(table) // CELL_WORDS, len(trie.child)
        search = self._search
        search.table, search.trie, search.rows, search.shape_flags, search.blob = table, trie, rows, flags, blob
        return frontier_per_key.search_keys(search)

    def resize(self, sizes: Sizes) -> None:
        """Enlarge the search's arrays to these sizes, keeping their contents."""
        old = {name: self.array(name) for name in GROUP_AND_ROW}
        self._allocate(sizes)
        for name, array in old.items():
            for begin in range(0, len(array), COPY_CHUNK_WORDS):
                piece = array[begin : begin + COPY_CHUNK_WORDS]
                check_deadline(len(piece))
                self.array(name)[begin : begin + len(piece)] = piece

    def _allocate(self, sizes: Sizes) -> None:
        """Create arrays of these sizes, keeping all other scalars."""
        self.scalars.slots, self.scalars.capacity, self.words = sizes.slots, sizes.capacity, count_words(sizes)
        search = self._search
        self._search = Search(
            search.scalars,
            search.table,
            search.trie,
            search.rows,
            search.shape_flags,
            search.blob,
            *_allocate_lists(sizes),
        )


def _allocate_lists(sizes: Sizes) -> list[list[int]]:
    """Return the arrays of a search of these sizes, all zero."""
    return [[0] * length for names, length in zip(GROUPS, compute_lengths(sizes), strict=True) for _ in names]
