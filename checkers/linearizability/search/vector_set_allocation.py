"""The memory of a hash set of vectors (`kernels.vector_set`), which doubles when it is full."""

from collections.abc import Sequence

from splitbrain.checkers.budget import check_deadline
from splitbrain.checkers.history.columnar.bulk_array_helpers import as_words
from splitbrain.checkers.kernels.c_types import WORD_BYTES, make_array
from splitbrain.checkers.linearizability.search.kernels import vector_set
from splitbrain.checkers.linearizability.search.kernels.vector_set import DRAFT, FIRST, LENGTH, LINK

MIN_WORDS, COPY_CHUNK_WORDS = 1 << 11, 1 << 18


class VectorPool:
    def __init__(self, first: Sequence[int]) -> None:
        """Create a set that holds the vector `first`, at offset FIRST."""
        self.words = as_words([FIRST + len(first) - LINK, 0, 0, len(first), 0, len(first), *first])
        self._resize(max(MIN_WORDS, 8 << len(first).bit_length()))

    @property
    def bytes(self) -> int:
        """The size of the pool's array in bytes."""
        return len(self.words) * WORD_BYTES

    @property
    def is_full(self) -> bool:
        """Whether the pool must grow before another vector can be added."""
        return not vector_set.has_space(self.words)

    def grow(self) -> None:
        """Double the pool's array, and rehash all vectors into it."""
        self._resize(2 * len(self.words))

    def get_vector(self, offset: int) -> list[int]:
        """Return the words of the vector stored at `offset`, as a list."""
        return self.words[offset : offset + self.words[offset + LENGTH]].tolist()

    def _resize(self, size: int) -> None:
        """Rehash all vectors into a new array of that size, checking the time budget between chunks."""
        larger, vector = make_array(size), FIRST
        while (vector := vector_set.rehash_vectors(self.words, larger, vector, COPY_CHUNK_WORDS)) < self.words[DRAFT]:
            check_deadline(COPY_CHUNK_WORDS)
        self.words = larger
