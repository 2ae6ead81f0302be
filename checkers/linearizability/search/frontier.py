"""Lay out a history in the arrays of the frontier search, and translate the results back to its operations."""

from collections.abc import Callable, Sequence

from splitbrain.checkers.budget import check_deadline
from splitbrain.checkers.history.columnar.arrays import gather
from splitbrain.checkers.history.columnar.columns import Columns
from splitbrain.checkers.kernels.c_types import WORD_BYTES, Words, make_array
from splitbrain.checkers.linearizability.search.kernels.keys import advance_key, load_history, search_keys
from splitbrain.checkers.linearizability.search.kernels.layout import (
    CONFIGURATION_WORDS,
    GROUPS,
    SLOT_BITS,
    Scalars,
    Search,
    Sizes,
    compute_lengths,
    count_words,
)
from splitbrain.checkers.linearizability.search.kernels.vector_set import FIRST
from splitbrain.checkers.linearizability.search.strings import StringStates
from splitbrain.checkers.linearizability.search.table import StateTable
from splitbrain.checkers.linearizability.search.vectors import VectorStates

States = StateTable | StringStates | VectorStates
INITIAL_CAPACITY = 256
MIN_CAPACITY = 4
MAX_INITIAL_WORDS = 1 << 16  # for configurations, which are long if many kinds of operations are indeterminate
BYTES_PER_KIND = 250  # in the state table

CHUNK_WORDS = 1 << 20  # clearing gigabytes at once would take seconds


class MemoryBudgetError(Exception):
    """An error for a history whose layout would take `size` bytes, which exceeds the memory budget."""

    def __init__(self, size: int) -> None:
        self.size = size


def require_memory(size: int, max_bytes: int | None) -> None:
    """Raise MemoryBudgetError if `size` exceeds `max_bytes`."""
    if max_bytes is not None and size > max_bytes:
        raise MemoryBudgetError(size)


class Layout:
    """The memory of a search. Keys are numbered in order of size, the smallest first."""

    def __init__(self, columns: Columns, source: States, keys: int, max_bytes: int | None) -> None:
        """Allocate the arrays and load the history. Raises MemoryBudgetError."""
        self.states_source = source
        count = len(columns.key)
        events = len(columns.events)
        if isinstance(source, StringStates):
            kind = source.kind
            kinds = count
        else:
            kind = columns.kind
            kinds = len(columns.kinds)
        self.state_bytes = BYTES_PER_KIND * kinds
        if isinstance(source, StateTable):
            kind = gather(source.register_kinds(columns), kind)
            kinds = len(source.kinds)
        classes = min(2 * count - events, kinds)  # operations without a return are indeterminate
        capacity = INITIAL_CAPACITY
        while capacity > MIN_CAPACITY and capacity * (CONFIGURATION_WORDS + classes) > MAX_INITIAL_WORDS:
            capacity //= 2
        self._sizes = sizes = Sizes(kinds, count, events, keys, classes, min(count, SLOT_BITS), capacity)
        if max_bytes is not None:
            require_memory(self.state_bytes + count_words(sizes) * WORD_BYTES, max_bytes)
        self.scalars = scalars = Scalars(keys, sizes.slots, capacity)
        scalars.has_string_states = isinstance(source, StringStates)
        scalars.has_vector_states = isinstance(source, VectorStates)
        scalars.initial = FIRST if scalars.has_vector_states else 0
        scalars.initial_string, scalars.initial_string_end = source.initial_string
        self._arrays = allocate_arrays(sizes)
        self._search = self._bind_arrays()
        load_history(self._search, source.flags, source.footprints, kind, columns.key, columns.events)

    def _bind_arrays(self) -> Search:
        """Return the record through which the kernels access the current arrays."""
        source = self.states_source
        self._bound = table, trie = source.words, source.trie
        return Search(self.scalars, table, trie, source.rows, source.shape_flags, source.blob, **self._arrays)

    @property
    def bytes(self) -> int:
        """The bytes that the search's arrays currently take."""
        return count_words(self._sizes) * WORD_BYTES

    def skip_key(self) -> None:
        """Abandon the current key, and continue with the next."""
        advance_key(self._search)

    def start_pass(self, width: int, steps_per_event: int, saves_writes: int = False) -> None:
        """Begin another pass over the current key.

        It keeps `width` configurations (0: all), and is limited to `steps_per_event` on average. For `saves_writes`,
        see `pruning.compute_cost`.
        """
        scalars = self.scalars
        scalars.width = width
        scalars.pass_limit = scalars.steps + steps_per_event * scalars.event_count
        scalars.pass_begun = 0
        scalars.saves_writes = int(saves_writes)

    def run(self, max_steps: int, compute_transition: Callable[[int, int], int]) -> int:
        """Run for about that many steps at most, and return why the search stopped."""
        source = self.states_source
        search = self._search
        self.scalars.step_limit = self.scalars.steps + max_steps
        if source.words is not self._bound[0] or source.trie is not self._bound[1]:  # one of them has grown
            self._bound = search.table, search.trie = source.words, source.trie
        search.compute_transition = compute_transition
        try:
            return search_keys(search)
        finally:
            search.compute_transition = None  # a reference cycle would keep the arrays alive

    @property
    def _grown_sizes(self) -> Sizes:
        """The sizes after `grow`: enough slots for all pending operations, or else twice the capacity."""
        if self.scalars.max_pending > self._sizes.slots:
            return self._sizes._replace(slots=self.scalars.max_pending)
        return self._sizes._replace(capacity=2 * self._sizes.capacity)

    @property
    def bytes_when_grown(self) -> int:
        """The bytes that the search's arrays would take after `grow`."""
        return count_words(self._grown_sizes) * WORD_BYTES

    def grow(self) -> None:
        """Add slots for all pending operations, or double the capacity. The current return is processed again."""
        scalars = self.scalars
        sizes = self._grown_sizes
        del self._search  # an array cannot grow while there is a view of it
        try:
            _enlarge_arrays(self._arrays, sizes)
        finally:
            self._search = self._bind_arrays()
        self._sizes = sizes
        scalars.slots = sizes.slots
        scalars.capacity = sizes.capacity
        scalars.configuration_count = scalars.first_new
        scalars.returning = 0

    def current_states(self, limit: int) -> set[int]:
        """Return the numbers of the states at the current return, looking at no more than `limit` configurations."""
        return {*gather(self._arrays["state"], self._arrays["worklist"][: min(self.scalars.worklist_size, limit)])}

    def returning_operation(self) -> int:
        """Return the index of the returning operation among the operations of its key."""
        return ~self._arrays["events"][self.scalars.event] - self._first_operation(self.scalars.key)

    def witness(self, key: int) -> Sequence[int]:
        """Return the witness of a key as indexes into its operations."""
        first = self._first_operation(key)
        order = self._arrays["order"][first : first + self._arrays["order_length"][key]]
        return [operation - first for operation in order] if first else order

    def concatenate_witnesses(self, keys: int) -> list[int]:
        """Return the witnesses of the first `keys` keys, concatenated, as indexes into all their operations."""
        order, firsts, sizes = (self._arrays[name] for name in ("order", "first_operation", "order_length"))
        return [index for key in range(keys) for index in order[firsts[key] : firsts[key] + sizes[key]]]

    def _first_operation(self, key: int) -> int:
        """Return the number of the first operation on a key."""
        return self._arrays["first_operation"][key] if key else 0


def allocate_arrays(sizes: Sizes) -> dict[str, Words]:
    """Return the arrays that a search of these sizes writes, by name. They are all zero."""
    return {name: make_array(length) for name, length in _list_lengths(sizes)}


def _enlarge_arrays(arrays: dict[str, Words], sizes: Sizes) -> None:
    """Pad the arrays with zeros to these sizes, in place. No kernel may hold a view. Raises BudgetExceededError."""
    for name, length in _list_lengths(sizes):
        while (missing := min(length - len(arrays[name]), CHUNK_WORDS)) > 0:
            check_deadline(missing)
            arrays[name] += make_array(missing)


def _list_lengths(sizes: Sizes) -> list[tuple[str, int]]:
    """Return the name and the length of each array."""
    return [(name, length) for names, length in zip(GROUPS, compute_lengths(sizes), strict=True) for name in names]
