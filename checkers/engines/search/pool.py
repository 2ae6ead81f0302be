"""The memory of a set of vectors (`loops.vectors`), which doubles when it is full."""

from collections.abc import Sequence

from splitbrain.checkers.loops import Loops, vectors
from splitbrain.checkers.loops.vectors import FIRST, LENGTH, LINK

LEAST_WORDS = 1 << 11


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
        return not vectors.has_space(self.words)

    def grow(self) -> None:
        self._move(2 * len(self.words))

    def vector(self, name: int) -> list[int]:
        return self._loops.listed(self.words[name : name + self.words[name + LENGTH]])

    def _move(self, size: int) -> None:
        old, self.words = self.words, self._loops.filled(size, 0)
        self._loops.lean(vectors.move)(old, self.words)
