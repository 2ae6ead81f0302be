"""Reconstruct the linearization that a surviving configuration of the frontier search stands for.

The path from the initial configuration to the survivor is followed along the events once more. The configurations
record which operations were linearized visibly, and when. Unobserved overwrites and legal reads were only discharged,
and get their positions here. Until then they wait in the first `deferred` elements of `slot_operation`.
"""

from splitbrain.checkers.kernels import cython_shims as cython
from splitbrain.checkers.kernels.c_types import Bool, Word
from splitbrain.checkers.linearizability.search.kernels.frontier import COMPLETES
from splitbrain.checkers.linearizability.search.kernels.frontier_state_layout import Search
from splitbrain.checkers.linearizability.search.kernels.string_trie import UNSEEN_NODE
from splitbrain.checkers.linearizability.search.kernels.transitions import OBSERVER, OVERWRITE, next_state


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
