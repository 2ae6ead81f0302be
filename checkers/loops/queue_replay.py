"""The replay of a witness of a queue or stack on integers, for histories so long that building operations takes longer
than deciding them. It knows nothing of the sweeps.
"""

from splitbrain.checkers.loops.heap import pop, push
from splitbrain.checkers.loops.search_arrays import Integers
from splitbrain.checkers.loops.sweep import FIFO, IGNORED, LIFO, PRIORITY, PUT


def keeps_real_time(order: Integers, events: Integers, role: Integers, position: Integers, returned: Integers) -> bool:
    """Return whether all operations that returned are placed, each after all that had returned before its call."""
    for number in range(len(order)):
        if position[order[number]] or role[order[number]] == IGNORED:
            return False
        position[order[number]] = number + 1
    latest = 0
    for code in events:
        if code >= 0:
            if 0 < position[code] < latest:
                return False
        elif role[~code] != IGNORED:
            if position[~code] == 0:
                return False
            latest, returned[~code] = max(latest, position[~code]), 1
    return True


def is_legal(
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
