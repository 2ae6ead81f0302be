"""Replay a witness on integers, for histories so long that building their operations takes longer than the check.

It shares no reasoning with any engine.
"""

from splitbrain.checkers.budget import interruptible
from splitbrain.checkers.kernels import shims as cython
from splitbrain.checkers.kernels.c_types import Bool, Word, Words, make_array
from splitbrain.checkers.linearizability.queue.heap import heap_pop, heap_push
from splitbrain.checkers.linearizability.queue.sweep import ADD, FIFO, LIFO, PRIORITY

NOT_LINEARIZED = -1  # the position of a relevant operation; that of the others is 0


@cython.ccall
def respects_real_time(order: Words, relevant: Words, events: Words, key: Words, keys: Word, returned: Words) -> Bool:
    """Return whether `order` has each relevant completed operation once, after all that precede it on its key.

    `returned` must be all zeros. It becomes 1 for each completed operation, for `is_legal_queue_order`.
    """
    position, latest = make_array(len(returned)), make_array(keys)
    for operation in relevant:
        position[operation] = NOT_LINEARIZED
    for number in range(len(order)):
        if position[order[number]] != NOT_LINEARIZED:
            return False
        position[order[number]] = number + 1
    for code in interruptible(events):
        if code >= 0:
            if 0 < position[code] < latest[key[code]]:
                return False
        elif position[~code] == NOT_LINEARIZED:
            return False
        else:
            latest[key[~code]], returned[~code] = max(latest[key[~code]], position[~code]), 1
    return True


@cython.ccall
def is_legal_queue_order(order: Words, discipline: Word, role: Words, value: Words, returned: Words) -> Bool:
    """Return whether each completed dequeue or pop in `order` returned the next element, or 0 if there was none.

    An unordered queue may deliver in any order, and here does so in the order in which the values are `wanted`.
    """
    count, wanted, held = len(order), make_array(len(role) + 1), make_array(len(role) + 1)
    for number in range(count):
        if role[order[number]] != ADD:
            wanted[value[order[number]]] = count - number
    for number in range(count):
        operation = order[number]
        element = value[operation]
        if role[operation] != ADD:
            if (heap_pop(held) if held[0] else 0) != element and returned[operation]:
                return False
        elif discipline == FIFO:
            heap_push(held, number, element)
        elif discipline == LIFO:
            heap_push(held, count - number, element)
        else:
            heap_push(held, element if discipline == PRIORITY else count - wanted[element], element)
    return True
