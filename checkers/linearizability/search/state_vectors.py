"""States of built-in models as vectors, which the search computes by itself (`kernels.bytecode`)."""

from collections.abc import Sequence
from itertools import accumulate, chain
from typing import TYPE_CHECKING

from splitbrain.checkers.budget import paced
from splitbrain.checkers.history.columnar.columns import Columns
from splitbrain.checkers.history.columnar.events import Numbers
from splitbrain.checkers.history.operation import Operation
from splitbrain.checkers.jit.backend import Loops
from splitbrain.checkers.linearizability.search.kernels.arrays import Integers
from splitbrain.checkers.linearizability.search.kernels.transitions import IRRELEVANT
from splitbrain.checkers.linearizability.search.state_table import flag
from splitbrain.checkers.linearizability.search.vector_pool import Pool
from splitbrain.checkers.models import Model, ModelError, State

if TYPE_CHECKING:
    from splitbrain.checkers.linearizability.search.model_encodings import Encoding


class VectorStates:
    """The programs for the kinds of one history, in `rows`, and the states that they have reached."""

    initial_text = (0, 0)  # as `TextStates` has it, like `shape_flags` and `blob`

    def __init__(
        self, model: Model, encoding: "Encoding", kinds: Sequence[Operation], flags: Sequence[int], loops: Loops
    ) -> None:
        self.model, self.encoding, self.loops = model, encoding, loops
        relevant = iter(encoding.programs)
        programs = [() if one == IRRELEVANT else next(relevant) for one in flags]
        begins = accumulate(map(len, programs), initial=len(programs) + 1)
        keys, part = sorted(encoding.table), Numbers()
        table = len(keys), *keys, *map(encoding.table.get, keys)
        self.rows = loops.array([*begins, *chain.from_iterable(paced(programs)), *table])
        self.flags, self.footprints = loops.array(flags), loops.filled(len(flags), 0)
        if model.footprint:
            self.footprints = loops.array([part[model.footprint(kind)] for kind in paced(kinds)])
        self.shape_flags, self.blob = loops.filled(0, 0), loops.bytes_of(b"")
        self.pool = Pool(encoding.initial, loops)

    @classmethod
    def of(cls, columns: Columns, model: Model, loops: Loops) -> "VectorStates | None":
        """Return the states of the model in that history, or None if its step has to be asked."""
        from splitbrain.checkers.linearizability.search.model_encodings import encoded

        if not model.datatype:
            return None
        present = set(columns.kind)  # a prefix keeps the kinds of later replies, which it must not know of
        flags = [flag(model, kind) if n in present else IRRELEVANT for n, kind in enumerate(paced(columns.kinds))]
        relevant = [kind for kind, its in zip(columns.kinds, flags, strict=True) if its != IRRELEVANT]
        try:
            encoding = encoded(model, relevant)
        except ModelError:  # the step will say where
            return None
        return None if encoding is None else cls(model, encoding, columns.kinds, flags, loops)

    @property
    def words(self) -> Integers:
        return self.pool.words

    def state(self, number: int) -> State:
        return self.encoding.state(self.pool.vector(number))
