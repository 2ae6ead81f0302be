"""States of built-in models as vectors, which the search computes by itself (`loops.programs`)."""

from collections.abc import Sequence
from itertools import accumulate, chain
from typing import TYPE_CHECKING

from splitbrain.checkers.engines.search.pool import Pool
from splitbrain.checkers.engines.search.state_graph import flag
from splitbrain.checkers.history.columns import Columns
from splitbrain.checkers.loops import Loops
from splitbrain.checkers.loops.search_arrays import Integers
from splitbrain.checkers.loops.transitions import IRRELEVANT
from splitbrain.checkers.models import Model, ModelError, State

if TYPE_CHECKING:
    from splitbrain.checkers.engines.search.encodings import Encoding


class VectorStates:
    """The programs for the kinds of one history, in `rows`, and the states that they have reached."""

    initial_text = (0, 0)  # as `TextStates` has it, like `shape_flags` and `blob`

    def __init__(self, model: Model, encoding: "Encoding", flags: Sequence[int], loops: Loops) -> None:
        self.model, self.encoding, self.loops = model, encoding, loops
        relevant = iter(encoding.programs)
        programs = [() if one == IRRELEVANT else next(relevant) for one in flags]
        begins = accumulate(map(len, programs), initial=len(programs) + 1)
        self.rows = loops.array([*begins, *chain.from_iterable(programs)])
        self.flags, self.footprints = loops.array(flags), loops.filled(len(flags), 0)
        self.shape_flags, self.blob = loops.filled(0, 0), loops.bytes_of(b"")
        self.pool = Pool(encoding.initial, loops)

    @classmethod
    def of(cls, columns: Columns, model: Model, loops: Loops) -> "VectorStates | None":
        """Return the states of the model in that history, or None if its step has to be asked."""
        from splitbrain.checkers.engines.search.encodings import ENCODERS

        if model.datatype not in ENCODERS:
            return None
        flags = [flag(model, kind) for kind in columns.kinds]
        relevant = [kind for kind, its in zip(columns.kinds, flags, strict=True) if its != IRRELEVANT]
        try:
            encoding = ENCODERS[model.datatype](model.initial, relevant)
        except ModelError:  # the step will say where
            return None
        return None if encoding is None else cls(model, encoding, flags, loops)

    @property
    def words(self) -> Integers:
        return self.pool.words

    def state(self, number: int) -> State:
        return self.encoding.state(self.pool.vector(number))
