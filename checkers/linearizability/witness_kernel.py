"""The replay of a witness on integers, for histories so long that building operations takes longer than deciding them.

It knows nothing of any engine.
"""

from splitbrain.checkers.linearizability.queue.heap_kernel import pop, push
from splitbrain.checkers.linearizability.queue.sweep_kernel import FIFO, LIFO, PRIORITY, PUT
from splitbrain.checkers.linearizability.search.kernels.arrays import Integers

UNPLACED = -1  # the position of a relevant operation; that of the others is 0


def keeps_real_time(
    order: Integers,
    relevant: Integers,
    events: Integers,
    key: Integers,
    position: Integers,
    returned: Integers,
    latest: Integers,
) -> bool:
    """Return whether all relevant operations that returned are placed, each after all that precede it on its key."""
    for operation in relevant:
        position[operation] = UNPLACED
    for number in range(len(order)):
        if position[order[number]] != UNPLACED:
            return False
        position[order[number]] = number + 1
    for code in events:
        if code >= 0:
            if 0 < position[code] < latest[key[code]]:
                return False
        elif position[~code] == UNPLACED:
            return False
        else:
            latest[key[~code]], returned[~code] = max(latest[key[~code]], position[~code]), 1
    return True


def takes_in_turn(
    order: Integers,
    discipline: int,
    role: Integers,
    value: Integers,
    returned: Integers,
    wanted: Integers,
    held: Integers,
) -> bool:
    """Return whether each take that returned got the value whose turn it was, or 0 if there was none.

    An unordered queue may deliver as it likes, and does so here in the order in which values are `wanted`.
    """
    count = len(order)
    for number in range(count):
        if role[order[number]] != PUT:
            wanted[value[order[number]]] = count - number
    for number in range(count):
        operation = order[number]
        its = value[operation]
        if role[operation] != PUT:
            if (pop(held) if held[0] else 0) != its and returned[operation]:
                return False
        elif discipline == FIFO:
            push(held, number, its)
        elif discipline == LIFO:
            push(held, count - number, its)
        else:
            push(held, its if discipline == PRIORITY else count - wanted[its], its)
    return True
