"""The sweep over a stack of unique values. O(n c), where c pushes are open at once.

A value whose push and pop overlap is pushed and popped at one moment, which disturbs nothing. The others lie in
*blocks*. A block has been there *since* some moment, and must be gone by its *deadline*: the return of the pop of its
lowest value. The higher a block, the earlier its deadline. The top block is popped as a whole once all its pops have
been called. When a push returns, its value sinks below the blocks that came after its call and are due before it is. If
the block that stops it is due earlier too, the value joins that block. Otherwise it begins a new one.

Why it is right: every step is legal and within the intervals, so that a sweep that ends has a linearization. Suppose
that a block is still there at its deadline. At each moment since it came, the top block had a value that was certainly
there. In any linearization the stays of two values are nested or disjoint, so that one of these values stays for that
whole stretch. But each either began a block, and is popped by the deadline; or joined one, and was pushed after the
stretch began. Likewise, a pop that found nothing is stuck only if some value was certainly there all the while.

Leftovers have no deadline of their own. Those that join a block need unfinished pops when it goes (`sweep.afford`). The
others sink to the ground, a block that only a pop that found nothing has to clear.
"""

from typing import NamedTuple

from splitbrain.checkers.history.operation import NEVER
from splitbrain.checkers.linearizability.queue.sweep_kernel import (
    EMPTY,
    IGNORED,
    MOST_WORK,
    NONE,
    PUT,
    SINCE,
    STUCK,
    TOP,
    UNFINISHED,
    WORK,
    Sweep,
    afford,
    append,
    is_second_call,
    is_stuck,
    note_unfinished,
    place,
    place_before,
    remove_leftover,
    role_of,
)
from splitbrain.checkers.linearizability.search.kernels.arrays import Integers


class Stack(NamedTuple):
    """Blocks, each named by the push of its lowest value. The ground is named by the number of operations."""

    below: Integers  # of a block, the next block; of a push that joined one, the next push in it
    highest: Integers  # push
    since: Integers
    ready: Integers  # the moment by which all its pops have been called
    leftovers: Integers  # how many it has
    waiting: Integers  # a list of pops that found nothing


def sweep_stack(s: Sweep, stack: Stack, begin: int, end: int) -> int:
    s.now[WORK] = 0
    for moment in range(begin, end):
        code = s.events[moment]
        operation = code if code >= 0 else ~code
        role, value = role_of(s, operation), s.value[operation]
        if role == IGNORED:
            continue
        if role == UNFINISHED:
            note_unfinished(s, operation)
        elif code >= 0:
            if role == EMPTY:
                append(stack.waiting, operation)
            elif is_second_call(s, operation) and s.previous[s.put[value]] == NONE:
                place(s, s.put[value])
                place(s, s.take[value])
        elif role == PUT:
            if s.previous[operation] == NONE:
                sink(s, stack, operation, moment)
        elif is_stuck(s, operation):
            s.now[STUCK] = operation
            s.now[SINCE] = s.call[operation] if role == EMPTY else stack.since[s.put[value]]
            break
        pop_blocks(s, stack, moment)
        if s.now[WORK] > MOST_WORK:
            return moment + 1
    return end


def deadline(s: Sweep, push: int) -> int:
    if push == len(s.role) or s.take[s.value[push]] == NONE:
        return NEVER
    moment: int = s.back[s.take[s.value[push]]]
    return moment


def sink(s: Sweep, stack: Stack, push: int, moment: int) -> None:
    """Place a push that returns: now, or just before the lowest block that it passes."""
    end, due, pop = len(s.role), deadline(s, push), s.take[s.value[push]]
    above, block = end, s.now[TOP]
    while deadline(s, block) < due and stack.since[block] > s.call[push]:
        above, block = block, stack.below[block]
        s.now[WORK] += 1
    place_before(s, push, above)
    if deadline(s, block) <= due:
        stack.below[push] = stack.highest[block]
    else:
        stack.below[push] = block
        block = push
        if above == end:
            s.now[TOP], stack.since[block] = block, moment
        else:
            stack.below[above], stack.since[block] = block, stack.since[above]
    stack.highest[block] = push
    if pop == NONE:
        stack.leftovers[block] += 1
    else:
        stack.ready[block] = max(stack.ready[block], s.call[pop])


def pop_blocks(s: Sweep, stack: Stack, moment: int) -> None:
    """Pop the blocks that are ready and, if none is left, place the pops that found nothing."""
    ground, waiting = len(s.role), stack.waiting
    while s.now[TOP] != ground:
        block = s.now[TOP]
        last = s.take[s.value[block]]
        if stack.ready[block] > moment or not afford(s, last, stack.leftovers[block], moment):
            return
        push = stack.highest[block]
        while push != block:
            if s.take[s.value[push]] == NONE:
                remove_leftover(s)
            else:
                place(s, s.take[s.value[push]])
            push = stack.below[push]
        place(s, last)
        s.now[TOP] = stack.below[block]
    if waiting[0] and afford(s, waiting[1], stack.leftovers[ground], moment):
        for _ in range(stack.leftovers[ground]):
            remove_leftover(s)
        for number in range(waiting[0]):
            place(s, waiting[number + 1])
        stack.leftovers[ground] = waiting[0] = 0
