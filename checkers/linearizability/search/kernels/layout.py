"""The arrays and scalars that hold the state of a frontier search.

Equivalent operations (same function, arguments and outcome) are of one *kind*. The indeterminate operations of one kind
form a *crash class*. A pending operation occupies a *slot*, which is its bit in the masks.
"""

from dataclasses import dataclass
from operator import mul
from typing import NamedTuple

from splitbrain.checkers.kernels import shims as cython
from splitbrain.checkers.kernels.c_types import Bool, Bytes, Object, Word, Words, make_array

CONFIGURATION_WORDS = 8  # of one configuration, beside one for each class of crashed operations
SLOT_BITS = 62  # slots in each word of a mask
TRIE_WORDS = 4  # of one node


class Sizes(NamedTuple):
    """The sizes of the arrays."""

    kinds: int
    operations: int
    all_events: int
    keys: int
    max_classes: int
    slots: int
    capacity: int  # configurations


@cython.cclass
@dataclass(repr=False, eq=False)
class Scalars:
    """The scalars of a search."""

    # sizes, as in `Sizes`
    keys: Word
    slots: Word
    capacity: Word
    # constants
    has_vector_states: Bool = False  # whether states are vectors, computed by bytecode
    has_string_states: Bool = False  # whether states are nodes of the trie
    initial_string: Word = 0  # its offset in the blob
    initial_string_end: Word = 0
    # the current key
    key: Word = 0
    key_begun: Word = 0  # whether its first pass has begun
    trie_node_count: Word = 0
    initial: Word = 0  # its initial state
    event_count: Word = 0  # relevant ones
    class_count: Word = 0  # of crashed operations
    max_pending: Word = 0
    mask_words: Word = 0
    # the current pass
    pass_begun: Word = 0
    event: Word = 0  # the next one
    width: Word = 0  # the beam width: how many configurations are kept after a return; 0 for all
    was_trimmed: Word = 0  # whether the beam dropped any configuration
    max_frontier_size: Word = 0
    frontier_size: Word = 0
    configuration_count: Word = 0
    generation: Word = 0  # of the buckets, which are empty if theirs is older
    # the current return
    returning: Word = 0  # the bit of the operation that returns; 0 between returns
    returning_word: Word = 0
    footprint: Word = 0  # see `Hints.footprint`
    first_new: Word = 0  # the first configuration made for it
    expanded: Word = 0  # how many of the worklist were expanded
    worklist_size: Word = 0
    survivor_count: Word = 0
    avoids_crashed: Word = 0  # whether indeterminate operations are tried only if nothing else yields a survivor
    saves_writes: Word = 0  # whether a beam pass prefers configurations that have overwrites left
    # limits
    steps: Word = 0
    step_limit: Word = 0  # steps at which to pause and check the budget
    pass_limit: Word = 0  # steps at which the pass is over


@cython.cclass
@dataclass(repr=False, eq=False)
class Trie:
    """A trie of strings, as arrays indexed by node. 0 means no node."""

    child: Words
    sibling: Words
    byte: Words
    parent: Words


def allocate_trie(nodes: int) -> Trie:
    """Return an empty trie with room for that many nodes."""
    return Trie(*(make_array(nodes) for _ in range(TRIE_WORDS)))


@cython.cclass
@dataclass(repr=False, eq=False)
class Search:
    """The arrays of a search. Configurations, operations, kinds and states are indexes into them."""

    scalars: Scalars
    # of the model
    table: Words  # the transition table or the pool of vectors; empty if states are strings
    trie: Trie
    rows: Words  # the strings of each kind, as in `history.columnar.strings`, or the bytecode
    shape_flags: Words  # flags of kinds, by the shape in their row
    blob: Bytes  # the bytes of all strings
    # of each kind of operation
    flags: Words
    footprint: Words  # see `Hints.footprint`
    class_of_kind: Words  # its crash class, or -1
    string: Words  # the trie node of the string that it read or wrote
    # of each operation
    kind: Words
    deadline: Words  # event at which it returns, or -1
    crash_class: Words  # COMPLETES if it returns
    slot: Words  # while it is pending
    effective: Words  # whether it is linearized visibly in the witness
    order: Words  # the witness of each key, starting at its first operation
    next_equivalent: Words  # the next crashed operation of its class, or -1
    # of each event: n >= 0 is the call of operation n, ~n its return
    all_events: Words  # of all keys, consecutively
    events: Words  # the relevant ones of the current key
    # of each key
    first_operation: Words
    first_event: Words
    order_length: Words  # length of its witness
    # of each class of crashed operations, which are of one kind
    class_kind: Words
    available: Words  # number called so far
    first_equivalent: Words
    last_equivalent: Words
    # of each slot of a pending operation
    slot_kind: Words
    slot_operation: Words
    slot_equivalents: Words  # mask of those of its kind that return before it
    # masks, each of `mask_words` words with a bit for each slot
    pending: Words
    observers: Words  # read-only operations
    overwrites: Words
    hideable: Words  # operations that may be linearized without being observed
    # sets of configurations
    frontier: Words  # all that the history so far allows
    worklist: Words  # those to expand at the current return
    survivors: Words  # those in which the returning operation is discharged
    # of each bucket of configurations, a chain
    bucket_head: Words
    bucket_generation: Words
    # of each configuration
    state: Words
    parent: Words  # -1 for the first
    via: Words  # the operation that led here, or ~n for crashed class n
    created_at: Words  # the event at which that operation was linearized
    unobserved: Words  # whether nothing observed the last update, which makes overwriting it pointless
    next_in_bucket: Words  # or -1
    discharged: Words  # mask of the pending operations that no longer need to be linearized
    visible: Words  # mask of those that were linearized visibly
    used: Words  # crashed operations used of each class, in rows
    compute_transition: Object = None  # (kind, state) -> the next state, for a transition that the table lacks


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
    """Return the total number of words in the arrays."""
    return sum(map(mul, ROWS, compute_lengths(sizes)))
