"""Lay out a history in the arrays of the frontier search, and translate the results back to its operations."""

from splitbrain.checkers.history.columnar.columns import Columns
from splitbrain.checkers.jit.python_backend import Backend
from splitbrain.checkers.linearizability.search.backends import memory_class
from splitbrain.checkers.linearizability.search.kernels.frontier_state_layout import (
    CONFIGURATION_WORDS,
    SLOT_BITS,
    Sizes,
    count_words,
)
from splitbrain.checkers.linearizability.search.kernels.vector_set import FIRST
from splitbrain.checkers.linearizability.search.state_strings import StringStates
from splitbrain.checkers.linearizability.search.state_vectors import VectorStates
from splitbrain.checkers.linearizability.search.transition_table import StateTable

States = StateTable | StringStates | VectorStates
INITIAL_CAPACITY, MIN_CAPACITY = 256, 4
MAX_INITIAL_WORDS = 1 << 16  # for configurations, which are long if many kinds of operations are indeterminate
BYTES_PER_KIND = 250  # in the state table


class MemoryBudgetError(Exception):
    """Laying out the history would take `size` bytes, which exceeds the memory budget."""

    def __init__(self, size: int) -> None:
        self.size = size


def require_memory(size: int, max_bytes: int | None) -> None:
    """Raise MemoryBudgetError if `size` exceeds `max_bytes`."""
    if max_bytes is not None and size > max_bytes:
        raise MemoryBudgetError(size)


class Layout:
    """The memory of a search. Keys are numbered in order of size, the smallest first."""

    def __init__(self, columns: Columns, source: States, backend: Backend, keys: int, max_bytes: int | None) -> None:
        """Allocate the arrays and load the history. Raises MemoryBudgetError."""
        self.states_source, self.backend = source, backend
        count, events = len(columns.key), len(columns.events)
        if isinstance(source, StringStates):
            kind, kinds = backend.view(source.kind), count
        else:
            kind, kinds = backend.view(columns.kind), len(columns.kinds)
        self.state_bytes = BYTES_PER_KIND * kinds
        if isinstance(source, StateTable):
            kind, kinds = backend.gather(source.register_kinds(columns), kind), len(source.kinds)
        classes = min(2 * count - events, kinds)  # operations without a return are indeterminate
        capacity = INITIAL_CAPACITY
        while capacity > MIN_CAPACITY and capacity * (CONFIGURATION_WORDS + classes) > MAX_INITIAL_WORDS:
            capacity //= 2
        self._sizes = sizes = Sizes(kinds, count, events, keys, classes, min(count, SLOT_BITS), capacity)
        if max_bytes is not None:
            require_memory(self.state_bytes + count_words(sizes) * backend.word_bytes, max_bytes)
        self._memory = memory_class(backend)(sizes)
        self.scalars = scalars = self._memory.scalars
        scalars.has_string_states, scalars.has_vector_states = (
            int(isinstance(source, StringStates)),
            int(isinstance(source, VectorStates)),
        )
        scalars.initial = FIRST if scalars.has_vector_states else 0
        scalars.initial_string, scalars.initial_string_end = source.initial_string
        self._memory.load_history(source.flags, source.footprints, kind, columns.key, columns.events)

    @property
    def bytes(self) -> int:
        """The bytes that the search's arrays currently take."""
        return self._memory.words * self.backend.word_bytes

    def skip_key(self) -> None:
        """Abandon the current key, and continue with the next."""
        self.scalars.key += 1
        self.scalars.key_begun = 0

    def start_pass(self, width: int, steps_per_event: int, saves_writes: int = False) -> None:
        """Begin another pass over the current key.

        It keeps `width` configurations (0: all), and is limited to `steps_per_event` on average. For `saves_writes`,
        see `dominance_and_beam.compute_cost`.
        """
        scalars = self.scalars
        scalars.width, scalars.pass_limit = width, scalars.steps + steps_per_event * scalars.event_count
        scalars.pass_begun, scalars.saves_writes = 0, int(saves_writes)

    def run(self, max_steps: int) -> int:
        """Run for about that many steps at most, and return why the search stopped."""
        source = self.states_source
        self.scalars.step_limit = self.scalars.steps + max_steps
        return self._memory.run(source.words, source.rows, source.shape_flags, source.blob)

    @property
    def _grown_sizes(self) -> Sizes:
        """The sizes after `grow`: enough slots for all pending operations, or else twice the capacity."""
        if self.scalars.max_pending > self._sizes.slots:
            return self._sizes._replace(slots=self.scalars.max_pending)
        return self._sizes._replace(capacity=2 * self._sizes.capacity)

    @property
    def bytes_when_grown(self) -> int:
        """The bytes that the search's arrays would take after `grow`."""
        return count_words(self._grown_sizes) * self.backend.word_bytes

    def grow(self) -> None:
        """Add slots for all pending operations, or double the capacity. The current return is processed again."""
        self._sizes = self._grown_sizes
        self._memory.resize(self._sizes)
        self.scalars = scalars = self._memory.scalars
        scalars.configuration_count = scalars.first_new
        scalars.returning = 0

    def pending_kinds(self) -> list[int]:
        """Return the kinds of the pending operations."""
        kinds, mask = self._memory.array("slot_kind"), self._memory.array("pending")
        return [
            int(kinds[slot])
            for slot in range(self.scalars.max_pending)
            if mask[slot // SLOT_BITS] >> slot % SLOT_BITS & 1
        ]

    def current_states(self, limit: int) -> set[int]:
        """Return the numbers of the states at the current return, looking at no more than `limit` configurations."""
        state, work, backend = self._memory.array("state"), self._memory.array("worklist"), self.backend
        return {*backend.to_list(backend.gather(state, work[: min(self.scalars.worklist_size, limit)]))}

    def returning_operation(self) -> int:
        """Return the index of the returning operation among the operations of its key."""
        return ~int(self._memory.array("events")[self.scalars.event]) - self._first_operation(self.scalars.key)

    def witness(self, key: int) -> list[int]:
        """Return the witness of a key as indexes into its operations."""
        array, first = self._memory.array, self._first_operation(key)
        order = self.backend.to_list(array("order")[first : first + int(array("order_length")[key])])
        return [operation - first for operation in order] if first else order

    def concatenate_witnesses(self, keys: int) -> list[int]:
        """Return the witnesses of the first `keys` keys, concatenated, as indexes into all their operations."""
        order, firsts, sizes = (
            self.backend.to_list(self._memory.array(name)) for name in ("order", "first_operation", "order_length")
        )
        return [index for key in range(keys) for index in order[firsts[key] : firsts[key] + sizes[key]]]

    def _first_operation(self, key: int) -> int:
        """Return the number of the first operation on a key."""
        return int(self._memory.array("first_operation")[key]) if key else 0
