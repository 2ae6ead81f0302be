"""The named arrays of a search: one value for each kind, operation, event, key, class, slot or configuration.

Interpreted, a search is a `Search` whose arrays are lists. Compiled, it is a named tuple with the same fields, whose
arrays are parts of a flat one (`checkers.linearizability.search.kernels.flat_memory`).
"""

from dataclasses import dataclass, fields
from operator import mul
from typing import Any, NamedTuple

Integers = Any  # a list of integers, or a numpy array of machine words

CONFIGURATION_WORDS = 8  # of one configuration, beside one for each class of crashed operations
SLOT_BITS = 62  # slots in each word of a mask
TRIE_WORDS = 4  # of one node
CELL_WORDS = 2  # of one cell of the table: what it is of, and the next state


class Sizes(NamedTuple):
    """The sizes of the arrays, which are also the first registers."""

    kinds: int
    operations: int
    all_events: int
    keys: int
    most_classes: int
    slots: int
    capacity: int  # configurations


@dataclass(slots=True, init=False, repr=False, eq=False)
class Registers:
    """The scalars of a search, initially zero."""

    # sizes, as in `Sizes`
    kinds: int
    operations: int
    all_events: int
    keys: int
    most_classes: int
    slots: int
    capacity: int
    # constants
    vectors: int  # whether states are vectors, which programs compute
    texts: int  # whether states are nodes of the trie
    initial_text: int  # where it begins in the blob
    initial_text_end: int
    # room for states, which grows
    table_cells: int
    trie_room: int  # nodes
    # the current key
    key: int
    key_begun: int  # whether its first pass has begun
    trie_node_count: int
    initial: int  # its initial state
    event_count: int  # relevant ones
    class_count: int  # of crashed operations
    most_open: int
    mask_words: int
    # the current pass
    pass_begun: int
    event: int  # the next one
    width: int  # most configurations kept after a return; 0 for all
    cut: int  # whether any were dropped
    widest: int  # most configurations that were kept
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
    sparing: int  # whether crashed operations are avoided while anything else helps
    thrifty: int  # whether a narrow pass prefers configurations that have overwrites left
    # limits, and the cell of the table that is missing
    steps: int
    step_limit: int  # steps at which to pause and check the budget
    pass_limit: int  # steps at which the pass is over
    wanted_kind: int
    wanted_state: int

    def __init__(self, sizes: Sizes) -> None:
        for name in REGISTER_NAMES:
            setattr(self, name, 0)
        for name, size in zip(Sizes._fields, sizes, strict=True):
            setattr(self, name, size)


REGISTER_NAMES = tuple(field.name for field in fields(Registers))
REGISTERS = len(REGISTER_NAMES)


class Trie(NamedTuple):
    """A trie of texts: arrays by node, with 0 for no node."""

    child: Integers
    sibling: Integers
    byte: Integers
    parent: Integers


@dataclass(slots=True, init=False, repr=False, eq=False)
class Search:
    """The arrays of a search. Configurations, operations, kinds and states are indexes into them."""

    now: Registers
    # of the model
    table: Integers  # (kind and state, next state, ...), a hash; or the pool of vectors; empty if states are texts
    trie: Trie
    rows: Integers  # the texts of each kind, as in `checkers.history.columnar.strings`; or the code of the programs
    shape_flags: Integers  # flags of kinds, by the shape in their row
    blob: Integers  # the bytes of all texts
    # of each kind of operation
    flags: Integers
    footprint: Integers  # see `Hints.footprint`
    class_of_kind: Integers  # its crash class, or -1
    text: Integers  # node of the text that it read or wrote
    # of each operation
    kind: Integers
    deadline: Integers  # event at which it returns, or -1
    crash_class: Integers  # LIVE if it returns
    slot: Integers  # while it is open
    effective: Integers  # whether it takes place visibly in the witness
    order: Integers  # the witness of each key, starting at its first operation
    next_alike: Integers  # the next crashed operation of its class, or -1
    # of each event: n >= 0 is the call of operation n, ~n its return
    all_events: Integers  # of all keys, consecutively
    events: Integers  # the relevant ones of the current key
    # of each key
    first_operation: Integers
    first_event: Integers
    ordered: Integers  # length of its witness
    # of each class of crashed operations, which are of one kind
    class_kind: Integers
    available: Integers  # number called so far
    first_alike: Integers
    last_alike: Integers
    # of each slot of an open operation
    slot_kind: Integers
    slot_operation: Integers
    slot_twins: Integers  # mask of those of its kind that return before it
    # masks, each of `mask_words` words with a bit for each slot
    open: Integers
    observers: Integers  # read-only operations
    overwrites: Integers
    hideable: Integers  # operations that may take place unseen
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
    moment: Integers  # event at which that took place
    unobserved: Integers  # whether nothing observed the last update, which makes overwriting it pointless
    next_in_bucket: Integers  # or -1
    discharged: Integers  # mask of open operations that took place, or need not any more
    visible: Integers  # mask of those that took place visibly
    used: Integers  # crashed operations used of each class, in rows

    def __init__(self, *values: Any) -> None:  # noqa: ANN401  (the fields in their order)
        for name, value in zip(SEARCH_NAMES, values, strict=True):
            setattr(self, name, value)


SEARCH_NAMES = tuple(field.name for field in fields(Search))
GROUPS = (  # of arrays that a search writes, those of one length together
    ("flags", "footprint", "class_of_kind", "text"),
    ("kind", "deadline", "crash_class", "slot", "effective", "order", "next_alike"),
    ("all_events", "events"),
    ("first_operation", "first_event", "ordered"),
    ("class_kind", "available", "first_alike", "last_alike"),
    ("slot_kind", "slot_operation"),
    ("slot_twins",),
    ("open", "observers", "overwrites", "hideable"),
    ("frontier", "worklist", "survivors"),
    ("bucket_head", "bucket_generation"),
    ("state", "parent", "via", "moment", "unobserved", "next_in_bucket"),
    ("discharged", "visible"),
    ("used",),
)
ROWS = tuple(map(len, GROUPS))
PLACE = {name: (group, row) for group, names in enumerate(GROUPS) for row, name in enumerate(names)}


def lengths(sizes: Sizes) -> tuple[int, ...]:
    """Return the length of the arrays in each group."""
    kinds, operations, events, keys, classes, slots, capacity = sizes
    sets = buckets = configurations = capacity
    mask = (slots + SLOT_BITS - 1) // SLOT_BITS
    return (
        kinds, operations, events, keys + 2, classes, slots, slots * mask, mask,
        sets, 2 * buckets, configurations, capacity * mask, capacity * classes,
    )  # fmt: skip


def words(sizes: Sizes) -> int:
    """Return the number of words in the registers and arrays."""
    arrays: int = sum(map(mul, ROWS, lengths(sizes)))
    return REGISTERS + arrays
