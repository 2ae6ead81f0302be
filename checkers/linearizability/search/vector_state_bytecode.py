"""States of built-in models as vectors of integers, which the search computes by executing bytecode."""

from collections.abc import Sequence
from itertools import accumulate, chain
from typing import TYPE_CHECKING

from splitbrain.checkers.budget import interruptible
from splitbrain.checkers.history.columnar.bulk_array_helpers import as_words
from splitbrain.checkers.history.columnar.columns import Columns
from splitbrain.checkers.history.columnar.events import Interner
from splitbrain.checkers.history.operation import Operation
from splitbrain.checkers.kernels.c_types import Words, make_array
from splitbrain.checkers.linearizability.search.kernels.frontier_state_layout import allocate_trie
from splitbrain.checkers.linearizability.search.kernels.transitions import IRRELEVANT
from splitbrain.checkers.linearizability.search.transition_table import classify_operation
from splitbrain.checkers.linearizability.search.vector_set_allocation import VectorPool
from splitbrain.checkers.models import Model, ModelError, State

if TYPE_CHECKING:
    from splitbrain.checkers.linearizability.search.builtin_model_encoders import Encoding


class VectorStates:
    """The bytecode for the operations of one history, in `rows`, and the states that it has reached."""

    # Only `StringStates` needs these.
    initial_string, trie, shape_flags, blob = (0, 0), allocate_trie(0), make_array(0), b""

    def __init__(self, model: Model, encoding: "Encoding", kinds: Sequence[Operation], flags: Sequence[int]) -> None:
        self.model, self.encoding = model, encoding
        relevant = iter(encoding.programs)
        programs = [() if kind_flag == IRRELEVANT else next(relevant) for kind_flag in flags]
        offsets = accumulate(map(len, programs), initial=len(programs) + 1)
        keys, footprint_numbers = sorted(encoding.table), Interner()
        table = len(keys), *keys, *map(encoding.table.__getitem__, keys)
        self.rows = as_words([*offsets, *chain.from_iterable(interruptible(programs)), *table])
        self.flags, self.footprints = as_words(flags), make_array(len(flags))
        if model.footprint:
            self.footprints = as_words([footprint_numbers[model.footprint(kind)] for kind in interruptible(kinds)])
        self.pool = VectorPool(encoding.initial)

    @classmethod
    def for_history(cls, columns: Columns, model: Model) -> "VectorStates | None":
        """Return the states of the model in this history, or None if the model cannot be compiled to bytecode."""
        from splitbrain.checkers.linearizability.search.builtin_model_encoders import encode_model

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
