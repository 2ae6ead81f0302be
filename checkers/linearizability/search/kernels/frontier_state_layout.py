"""The arrays and scalars that hold the state of a frontier search.

When interpreted, a search is a `Search` whose arrays are lists. When compiled, it is a named tuple with the same
fields, whose arrays are slices of one flat array (see `compiled_entry_points`).

Equivalent operations (same function, arguments and outcome) are of one *kind*. The indeterminate operations of one kind
form a *crash class*. A pending operation occupies a *slot*, which is its bit in the masks.
"""

from dataclasses import dataclass, fields
from operator import mul
from typing import Any, NamedTuple

from splitbrain.checkers.jit.python_backend import Integers

CONFIGURATION_WORDS = 8  # of one configuration, beside one for each class of crashed operations
SLOT_BITS = 62  # slots in each word of a mask
TRIE_WORDS = 4  # of one node
CELL_WORDS = 2  # of one cell of the transition table: its key and the next state


class Sizes(NamedTuple):
    """The sizes of the arrays, which are also the first scalars."""

    kinds: int
    operations: int
    all_events: int
    keys: int
    max_classes: int
    slots: int
    capacity: int  # configurations


@dataclass(slots=True, init=False, repr=False, eq=False)
class Scalars:
    """The scalars of a search, initially zero."""

    # sizes, as in `Sizes`
    kinds: int
    operations: int
    all_events: int
    keys: int
    max_classes: int
    slots: int
    capacity: int
    # constants
    has_vector_states: int  # whether states are vectors, computed by bytecode
    has_string_states: int  # whether states are nodes of the trie
    initial_string: int  # its offset in the blob
    initial_string_end: int
    # the capacity for states, which grows
    table_cells: int
    trie_capacity: int  # nodes
    # the current key
    key: int
    key_begun: int  # whether its first pass has begun
    trie_node_count: int
    initial: int  # its initial state
    event_count: int  # relevant ones
    class_count: int  # of crashed operations
    max_pending: int
    mask_words: int
    # the current pass
    pass_begun: int
    event: int  # the next one
    width: int  # the beam width: how many configurations are kept after a return; 0 for all
    was_trimmed: int  # whether the beam dropped any configuration
    max_frontier_size: int
    frontier_size: int
    configuration_count: int
    generation: int  # of the buckets, which are empty if theirs is older
    # the current return
    returning: int  # the bit of the operation that returns; 0 between returns
    returning_word: int
    footprint: int  # see `Hints.footprint`
    first_new: int  # the first configuration made for it
    expanded: int  # how many of the worklist were expanded
    worklist_size: int
    survivor_count: int
    avoids_crashed: int  # whether indeterminate operations are tried only if nothing else yields a survivor
    saves_writes: int  # whether a beam pass prefers configurations that have overwrites left
    # limits, and the cell of the table that is missing
    steps: int
    step_limit: int  # steps at which to pause and check the budget
    pass_limit: int  # steps at which the pass is over
    missing_kind: int
    missing_state: int

    def __init__(self, sizes: Sizes) -> None:
        for name in SCALAR_NAMES:
            setattr(self, name, 0)
        for name, size in zip(Sizes._fields, sizes, strict=True):
            setattr(self, name, size)


SCALAR_NAMES = tuple(field.name for field in fields(Scalars))
SCALAR_COUNT = len(SCALAR_NAMES)


class Trie(NamedTuple):
    """A trie of strings, as arrays indexed by node. 0 means no node."""

    child: Integers
    sibling: Integers
    byte: Integers
    parent: Integers


@dataclass(slots=True, init=False, repr=False, eq=False)
class Search:
    """The arrays of a search. Configurations, operations, kinds and states are indexes into them."""

    scalars: Scalars
    # of the model
    table: Integers  # the transition table or the pool of vectors; empty if states are strings
    trie: Trie
    rows: Integers  # the strings of each kind, as in `history.columnar.string_buffer`, or the bytecode
    shape_flags: Integers  # flags of kinds, by the shape in their row
    blob: Integers  # the bytes of all strings
    # of each kind of operation
    flags: Integers
    footprint: Integers  # see `Hints.footprint`
    class_of_kind: Integers  # its crash class, or -1
    string: Integers  # the trie node of the string that it read or wrote
    # of each operation
    kind: Integers
    deadline: Integers  # event at which it returns, or -1
    crash_class: Integers  # COMPLETES if it returns
    slot: Integers  # while it is pending
    effective: Integers  # whether it is linearized visibly in the witness
    order: Integers  # the witness of each key, starting at its first operation
    next_equivalent: Integers  # the next crashed operation of its class, or -1
    # of each event: n >= 0 is the call of operation n, ~n its return
    all_events: Integers  # of all keys, consecutively
    events: Integers  # the relevant ones of the current key
    # of each key
    first_operation: Integers
    first_event: Integers
    order_length: Integers  # length of its witness
    # of each class of crashed operations, which are of one kind
    class_kind: Integers
    available: Integers  # number called so far
    first_equivalent: Integers
    last_equivalent: Integers
    # of each slot of a pending operation
    slot_kind: Integers
    slot_operation: Integers
    slot_equivalents: Integers  # mask of those of its kind that return before it
    # masks, each of `mask_words` words with a bit for each slot
    pending: Integers
    observers: Integers  # read-only operations
    overwrites: Integers
    hideable: Integers  # operations that may be linearized without being observed
    # sets of configurations
    frontier: Integers  # all that the history so far allows
    worklist: Integers  # those to expand at the current return
    survivors: Integers  # those in which the returning operation is discharged
    # of each bucket of configurations, a chain
    bucket_head: Integers
    bucket_generation: Integers
    # of each configuration
    state: Integers
    parent: Integers  # -1 for the first
    via: Integers  # the operation that led here, or ~n for crashed class n
    created_at: Integers  # the event at which that operation was linearized
    unobserved: Integers  # whether nothing observed the last update, which makes overwriting it pointless
    next_in_bucket: Integers  # or -1
    discharged: Integers  # mask of the pending operations that no longer need to be linearized
    visible: Integers  # mask of those that were linearized visibly
    used: Integers  # crashed operations used of each class, in rows

    def __init__(self, *values: Any) -> None:  # noqa: ANN401  (the fields in their order)
        for name, value in zip(SEARCH_NAMES, values, strict=True):
            setattr(self, name, value)


SEARCH_NAMES = tuple(field.name for field in fields(Search))
GROUPS = (  # the arrays that a search writes, grouped by length
    ("flags", "footprint", "class_of_kind", "string"),
    ("kind", "deadline", "crash_class", "slot", "effective", "order", "next_equivalent"),
    ("all_events", "events"),
    ("first_operation", "first_event", "order_length"),
    ("class_kind", "available", "first_equivalent", "last_equivalent"),
    ("slot_kind", "slot_operation"),
    ("slot_equivalents",),
    ("pending", "observers", "overwrites", "hideable"),
    ("frontier", "worklist", "survivors"),
    ("bucket_head", "bucket_generation"),
    ("state", "parent", "via", "created_at", "unobserved", "next_in_bucket"),
    ("discharged", "visible"),
    ("used",),
)
ROWS = tuple(map(len, GROUPS))
GROUP_AND_ROW = {name: (group, row) for group, names in enumerate(GROUPS) for row, name in enumerate(names)}


def compute_lengths(sizes: Sizes) -> tuple[int, ...]:
    """Return the length of the arrays in each group."""
    kinds, operations, events, keys, classes, slots, capacity = sizes
    sets = buckets = configurations = capacity
    mask = (slots + SLOT_BITS - 1) // SLOT_BITS
    return (
        kinds, operations, events, keys + 2, classes, slots, slots * mask, mask,
        sets, 2 * buckets, configurations, capacity * mask, capacity * classes,
    )  # fmt: skip


def count_words(sizes: Sizes) -> int:
    """Return the total number of words in the scalars and arrays."""
    arrays: int = sum(map(mul, ROWS, compute_lengths(sizes)))
    return SCALAR_COUNT + arrays
