"""States of built-in models as vectors of integers, which the search computes by executing bytecode."""

from collections.abc import Sequence
from itertools import accumulate, chain
from typing import TYPE_CHECKING

from splitbrain.checkers.budget import check_deadline, interruptible
from splitbrain.checkers.history.columnar.arrays import as_words
from splitbrain.checkers.history.columnar.columns import Columns
from splitbrain.checkers.history.columnar.events import Interner
from splitbrain.checkers.history.operation import Operation
from splitbrain.checkers.kernels.c_types import WORD_BYTES, Words, make_array
from splitbrain.checkers.linearizability.search.kernels import vector_set
from splitbrain.checkers.linearizability.search.kernels.layout import allocate_trie
from splitbrain.checkers.linearizability.search.kernels.transitions import IRRELEVANT
from splitbrain.checkers.linearizability.search.kernels.vector_set import DRAFT, FIRST, LENGTH, LINK
from splitbrain.checkers.linearizability.search.table import classify_operation
from splitbrain.checkers.models import Model, ModelError, State

if TYPE_CHECKING:
    from splitbrain.checkers.linearizability.search.encoders import Encoding

MIN_WORDS = 1 << 11
COPY_CHUNK_WORDS = 1 << 18


class VectorStates:
    """The bytecode for the operations of one history, in `rows`, and the states that it has reached."""

    # Only `StringStates` needs these.
    initial_string = (0, 0)
    trie = allocate_trie(0)
    shape_flags = make_array(0)
    blob = b""

    def __init__(self, model: Model, encoding: "Encoding", kinds: Sequence[Operation], flags: Sequence[int]) -> None:
        self.model = model
        self.encoding = encoding
        relevant = iter(encoding.programs)
        programs = [() if kind_flag == IRRELEVANT else next(relevant) for kind_flag in flags]
        offsets = accumulate(map(len, programs), initial=len(programs) + 1)
        keys = sorted(encoding.table)
        footprint_numbers = Interner()
        table = len(keys), *keys, *map(encoding.table.__getitem__, keys)
        self.rows = as_words([*offsets, *chain.from_iterable(interruptible(programs)), *table])
        self.flags = as_words(flags)
        self.footprints = make_array(len(flags))
        if model.footprint:
            self.footprints = as_words([footprint_numbers[model.footprint(kind)] for kind in interruptible(kinds)])
        self.pool = VectorPool(encoding.initial)

    @classmethod
    def for_history(cls, columns: Columns, model: Model) -> "VectorStates | None":
        """Return the states of the model in this history, or None if the model cannot be compiled to bytecode."""
        from splitbrain.checkers.linearizability.search.encoders import encode_model

        if not model.datatype:
            return None
        present = set(columns.kind)  # a prefix keeps the kinds of later replies, which must not affect it
        flags = [
            classify_operation(model, kind) if n in present else IRRELEVANT
            for n, kind in enumerate(interruptible(columns.kinds))
        ]
        relevant = [kind for kind, kind_flag in zip(columns.kinds, flags, strict=True) if kind_flag != IRRELEVANT]
        try:
            encoding = encode_model(model, relevant)
        except ModelError:  # the model's step will report the operation
            return None
        return None if encoding is None else cls(model, encoding, columns.kinds, flags)

    @property
    def words(self) -> Words:
        """The array that stores all state vectors, as the kernels read it."""
        return self.pool.words

    def state(self, number: int) -> State:
        """Return the state of the model that a vector stands for."""
        return self.encoding.state(self.pool.get_vector(number))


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
        larger = make_array(size)
        vector = FIRST
        while (vector := vector_set.rehash_vectors(self.words, larger, vector, COPY_CHUNK_WORDS)) < self.words[DRAFT]:
            check_deadline(COPY_CHUNK_WORDS)
        self.words = larger
