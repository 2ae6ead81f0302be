"""The memory of a set of vectors (`kernels.vector_set`), which doubles when it is full."""

from collections.abc import Sequence

from splitbrain.checkers.budget import between_passes
from splitbrain.checkers.jit.backend import Loops
from splitbrain.checkers.linearizability.search.kernels import vector_set
from splitbrain.checkers.linearizability.search.kernels.vector_set import DRAFT, FIRST, LENGTH, LINK

LEAST_WORDS, WORDS_AT_ONCE = 1 << 11, 1 << 18


class Pool:
    def __init__(self, first: Sequence[int], loops: Loops) -> None:
        """Begin with one vector, whose name is FIRST."""
        self._loops = loops
        self.words = loops.array([FIRST + len(first) - LINK, 0, 0, len(first), 0, len(first), *first])
        self._move(max(LEAST_WORDS, 8 << len(first).bit_length()))

    @property
    def bytes(self) -> int:
        return len(self.words) * self._loops.word_bytes

    @property
    def is_full(self) -> bool:
        return not vector_set.has_space(self.words)

    def grow(self) -> None:
        self._move(2 * len(self.words))

    def vector(self, name: int) -> list[int]:
        return self._loops.listed(self.words[name : name + self.words[name + LENGTH]])

    def _move(self, size: int) -> None:
        larger, move, vector = self._loops.filled(size, 0), self._loops.lean(vector_set.move), FIRST
        while (vector := move(self.words, larger, vector, WORDS_AT_ONCE)) < self.words[DRAFT]:
            between_passes(WORDS_AT_ONCE)
        self.words = larger
