"""Run the frontier search key after key, so that a history of many small keys is decided in one compiled call.

The key with the fewest operations comes first. The operations of a key are numbered consecutively, in call order.

A key's witness is the linearization that a surviving configuration stands for.

The path from the initial configuration to the survivor is followed along the events once more. The configurations
record which operations were linearized visibly, and when. Unobserved overwrites and legal reads were only discharged,
and get their positions here. Until then they wait in the first `deferred` elements of `slot_operation`.
"""

from splitbrain.checkers.history.columnar.strings import BEGIN, END, ROW, SHAPE
from splitbrain.checkers.kernels import shims as cython
from splitbrain.checkers.kernels.c_types import Bool, Word, Words
from splitbrain.checkers.linearizability.search.kernels.frontier import (
    COMPLETES,
    FINISHED,
    NEEDS_CAPACITY,
    NEEDS_TRIE_NODES,
    advance_pass,
    start_pass,
)
from splitbrain.checkers.linearizability.search.kernels.layout import SLOT_BITS, Search
from splitbrain.checkers.linearizability.search.kernels.transitions import IRRELEVANT, OBSERVER, OVERWRITE, next_state
from splitbrain.checkers.linearizability.search.kernels.trie import (
    ROOT,
    UNSEEN_NODE,
    clear_trie,
    follow_string,
    has_room,
    insert_string,
)

FIRST_PASS_STEPS, FIRST_PASS_STRING_STEPS = 1, 4  # per event, for a pass without a beam width


@cython.ccall
@cython.boundscheck(True)
def load_history(search: Search, flags: Words, footprints: Words, kind: Words, key: Words, events: Words) -> None:
    """Copy the flags and footprint of each kind, the kind and key of each operation, and the events into `search`.

    Operations and events are regrouped by key.
    """
    for number in range(len(flags)):
        search.flags[number], search.footprint[number], search.class_of_kind[number] = (
            flags[number],
            footprints[number],
            COMPLETES,
        )
    group_by_key(search, kind, key, events)


@cython.cfunc
@cython.boundscheck(True)
def group_by_key(search: Search, kind: Words, key: Words, events: Words) -> None:
    """Group operations and events by key, the smallest key first."""
    keys = search.scalars.keys
    if keys == 1:
        for operation in range(len(kind)):
            search.kind[operation] = kind[operation]
        for index in range(len(events)):
            search.all_events[index] = events[index]
        search.first_operation[1], search.first_event[1] = len(kind), len(events)
        return
    rank, new_index = search.order_length, search.next_equivalent  # arrays not in use yet
    rank_keys(rank, new_index, key, keys)
    # A counting sort. Element k + 2 counts key k. After summing, element k + 1 is where key k starts, and filling moves
    # it to where key k ends.
    first_operation, first_event = search.first_operation, search.first_event
    for operation in range(len(kind)):
        first_operation[rank[key[operation]] + 2] += 1
    for code in events:
        first_event[rank[key[code if code >= 0 else ~code]] + 2] += 1
    for index in range(1, keys + 1):
        first_operation[index + 1] += first_operation[index]
        first_event[index + 1] += first_event[index]
    for operation in range(len(kind)):
        cursor = rank[key[operation]] + 1
        new_index[operation] = first_operation[cursor]
        search.kind[new_index[operation]] = kind[operation]
        first_operation[cursor] += 1
    for code in events:
        operation = code if code >= 0 else ~code
        cursor = rank[key[operation]] + 1
        search.all_events[first_event[cursor]] = new_index[operation] if code >= 0 else ~new_index[operation]
        first_event[cursor] += 1


@cython.cfunc
@cython.boundscheck(True)
def rank_keys(rank: Words, sizes: Words, key: Words, keys: Word) -> None:
    """Write the rank of each key by its number of operations. Ties are broken by the first call.

    `rank` and the scratch array `sizes` must be all zeros.
    """
    for operation in range(len(key)):
        rank[key[operation]] += 1
    for number in range(keys):
        sizes[rank[number]] += 1
    smaller = 0
    for size in range(len(key)):
        count = sizes[size]
        sizes[size] = smaller
        smaller += count
    for number in range(keys):
        size = rank[number]
        rank[number] = sizes[size]
        sizes[size] += 1


@cython.ccall
def search_keys(search: Search) -> Word:
    """Resume the current pass, continue with the next key after each linearization, and return the status."""
    scalars = search.scalars
    while scalars.key < scalars.keys:
        if not scalars.key_begun:
            status = begin_key(search)
            if status != FINISHED:
                return status
        if not scalars.pass_begun:
            start_pass(search)
        status = advance_pass(search)
        if status != FINISHED:
            return status
        write_linearization(search)
        advance_key(search)
    return FINISHED


@cython.ccall
def advance_key(search: Search) -> None:
    """Go on to the next key. The configurations of this one mean nothing there, since it has another trie."""
    scalars = search.scalars
    scalars.key += 1
    scalars.key_begun = scalars.event = scalars.worklist_size = scalars.max_frontier_size = 0
    if scalars.key < scalars.keys:
        scalars.event_count = search.first_event[scalars.key + 1] - search.first_event[scalars.key]


@cython.cfunc
def begin_key(search: Search) -> Word:
    """Prepare the current key for its first pass, and return the status of the search."""
    scalars = search.scalars
    if scalars.has_string_states:
        if not build_trie(search):
            return NEEDS_TRIE_NODES
        scalars.initial = follow_string(search, ROOT, scalars.initial_string, scalars.initial_string_end)
    classify_operations(search)
    if scalars.max_pending > scalars.slots:
        return NEEDS_CAPACITY
    scalars.width, scalars.pass_limit = (
        0,
        scalars.steps
        + (FIRST_PASS_STRING_STEPS if scalars.has_string_states else FIRST_PASS_STEPS) * scalars.event_count,
    )
    scalars.key_begun, scalars.pass_begun = 1, 0
    return FINISHED


@cython.cfunc
@cython.boundscheck(True)
def build_trie(search: Search) -> Bool:
    """Build a trie of the strings that the key's reads returned, and look up its writes. Return false if full."""
    rows = search.rows
    clear_trie(search)
    first, end = search.first_operation[search.scalars.key], search.first_operation[search.scalars.key + 1]
    for operation in range(first, end):
        kind = search.kind[operation]
        row = ROW * kind
        search.flags[kind], search.class_of_kind[kind] = search.shape_flags[rows[row + SHAPE]], COMPLETES
        if search.flags[kind] == OBSERVER:
            if not has_room(search, rows[row + END] - rows[row + BEGIN]):
                return False
            search.string[kind] = insert_string(search, rows[row + BEGIN], rows[row + END])
    for operation in range(first, end):
        kind = search.kind[operation]
        if search.flags[kind] == OVERWRITE:
            search.string[kind] = follow_string(search, ROOT, rows[ROW * kind + BEGIN], rows[ROW * kind + END])
    return True


@cython.cfunc
@cython.boundscheck(True)
def classify_operations(search: Search) -> None:
    """Select the relevant events, and determine the deadline or the crash class of each operation."""
    scalars = search.scalars
    count = 0
    for index in range(search.first_event[scalars.key], search.first_event[scalars.key + 1]):
        code = search.all_events[index]
        operation = code if code >= 0 else ~code
        if search.flags[search.kind[operation]] != IRRELEVANT:
            search.events[count] = code
            search.deadline[operation] = -1 if code >= 0 else count
            count += 1
    classes = pending = max_pending = 0
    for index in range(count):
        code = search.events[index]
        if code < 0:
            pending -= 1
        elif search.deadline[code] >= 0:
            search.crash_class[code] = COMPLETES
            pending += 1
            max_pending = max(max_pending, pending)
        else:
            kind = search.kind[code]
            if search.class_of_kind[kind] < 0:
                search.class_of_kind[kind] = classes
                search.class_kind[classes] = kind
                classes += 1
            search.crash_class[code] = search.class_of_kind[kind]
    for crash_class in range(classes):
        search.class_of_kind[search.class_kind[crash_class]] = COMPLETES
    scalars.event_count, scalars.class_count, scalars.max_pending = count, classes, max_pending
    scalars.mask_words = (max_pending + SLOT_BITS - 1) // SLOT_BITS


@cython.cfunc
def write_linearization(search: Search) -> None:
    """Write the linearization of the current key to `search.order`."""
    scalars, order = search.scalars, search.order
    path_length = trace_back_survivor(search)
    begin = search.first_operation[scalars.key]
    end, state = begin, scalars.initial
    for crash_class in range(scalars.class_count):
        search.first_equivalent[crash_class] = -1
    deferred = position = 0
    for event in range(scalars.event_count):
        while position < path_length and search.created_at[search.worklist[position]] == event:
            operation = search.via[search.worklist[position]]
            position += 1
            if operation < 0:
                operation = dequeue_crashed(search, ~operation)
            if search.flags[search.kind[operation]] == OVERWRITE:
                end, deferred = emit_hidden_overwrites(search, end, deferred)
            order[end] = operation
            end += 1
            state = next_state(search, search.kind[operation], state)
            end, deferred = emit_invisible_operations(search, end, deferred, state)
        code = search.events[event]
        if code >= 0 and search.crash_class[code] != COMPLETES:
            enqueue_crashed(search, code)
        elif code >= 0 and not search.effective[code]:
            search.slot_operation[deferred] = code
            end, deferred = emit_invisible_operations(search, end, deferred + 1, state)
    search.order_length[scalars.key] = end - begin


@cython.cfunc
def trace_back_survivor(search: Search) -> Word:
    """Store the configurations on the path to the first survivor in the worklist, and return their number.

    Also marks the completed operations on that path as `effective`.
    """
    path_length = 0
    config = search.frontier[0]
    while search.parent[config] >= 0:
        search.worklist[path_length] = config
        path_length += 1
        if search.via[config] >= 0:
            search.effective[search.via[config]] = 1
        config = search.parent[config]
    for index in range(path_length // 2):
        mirror = path_length - 1 - index
        search.worklist[index], search.worklist[mirror] = search.worklist[mirror], search.worklist[index]
    return path_length


@cython.cfunc
def enqueue_crashed(search: Search, operation: Word) -> None:
    """Append a crashed operation to the queue of its class."""
    crash_class = search.crash_class[operation]
    search.next_equivalent[operation] = -1
    if search.first_equivalent[crash_class] < 0:
        search.first_equivalent[crash_class] = operation
    else:
        search.next_equivalent[search.last_equivalent[crash_class]] = operation
    search.last_equivalent[crash_class] = operation


@cython.cfunc
def dequeue_crashed(search: Search, crash_class: Word) -> Word:
    """Remove and return the crashed operation of the class that was called first."""
    operation = search.first_equivalent[crash_class]
    search.first_equivalent[crash_class] = search.next_equivalent[operation]
    return operation


@cython.cfunc
def emit_hidden_overwrites(search: Search, end: Word, deferred: Word) -> tuple[Word, Word]:
    """Append the deferred overwrites just before one that hides them. Return the new `end` and `deferred`."""
    remaining = 0
    for index in range(deferred):
        operation = search.slot_operation[index]
        if search.flags[search.kind[operation]] == OVERWRITE:
            search.order[end] = operation
            end += 1
        else:
            search.slot_operation[remaining] = operation
            remaining += 1
    return end, remaining


@cython.cfunc
def emit_invisible_operations(search: Search, end: Word, deferred: Word, state: Word) -> tuple[Word, Word]:
    """Append deferred reads that are legal now, and appends to an unseen string. Return `end` and `deferred`."""
    remaining = 0
    for index in range(deferred):
        operation = search.slot_operation[index]
        kind = search.kind[operation]
        is_invisible: Bool = search.flags[kind] == OBSERVER or (
            search.flags[kind] != OVERWRITE and search.scalars.has_string_states and state == UNSEEN_NODE
        )
        if is_invisible and next_state(search, kind, state) == state:
            search.order[end] = operation
            end += 1
        else:
            search.slot_operation[remaining] = operation
            remaining += 1
    return end, remaining
