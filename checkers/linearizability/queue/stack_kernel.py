"""The sweep over a stack of unique values. O(n c), where c pushes are pending at once.

An element whose push and pop overlap is pushed and popped at one point, which disturbs nothing. The other elements form
*blocks*. A block has been present *since* some event, and must be gone by its *deadline*: the return of the pop of its
lowest element. The higher a block, the earlier its deadline. The top block is popped as a whole once all its pops have
been called. When a push returns, its element sinks below the blocks that arrived after its call and are due before it
is. If the block that stops it is also due earlier, the element joins that block. Otherwise it starts a new block.

Proof: every step is legal and within its interval, so a sweep that finishes has found a linearization. Suppose instead
that a block is still present at its deadline. At each event since it arrived, the top block had an element that was
certainly present. In any linearization the lifetimes of two elements are nested or disjoint, so one of these elements
is present for that whole period. But each of them either started a block, and is popped by the deadline, or joined one,
and was pushed after the period began. Likewise, a pop that found the stack empty is stuck only if some element was
certainly present throughout.

Leftovers have no deadline. Leftovers that join a block need indeterminate pops when it is popped
(`sweep.can_remove_leftovers`). The other leftovers sink to the ground, a block that only has to be cleared for a pop
that found the stack empty.
"""

from dataclasses import dataclass

from splitbrain.checkers.history.operation import NEVER
from splitbrain.checkers.kernels import shims as cython
from splitbrain.checkers.kernels.c_types import Word, Words
from splitbrain.checkers.linearizability.queue.sweep import (
    ADD,
    EMPTY,
    IGNORED,
    INDETERMINATE,
    MAX_WORK,
    NONE,
    SINCE,
    STUCK,
    TOP,
    WORK,
    Sweep,
    append_item,
    append_to_order,
    can_remove_leftovers,
    effective_role,
    insert_before,
    is_second_call,
    is_stuck,
    record_indeterminate,
    remove_leftover,
)


@cython.cclass
@dataclass(repr=False, eq=False)
class Stack:
    """The blocks, each identified by the push of its lowest element. The ground has the number of operations."""

    below: Words  # of a block, the next block; of a push that joined one, the next push in it
    highest: Words  # push
    since: Words
    ready: Words  # the event by which all its pops have been called
    leftovers: Words  # how many it has
    waiting: Words  # a list of pops that found the stack empty


@cython.ccall
def sweep_stack(sweep: Sweep, stack: Stack, begin: Word, end: Word) -> Word:
    """Extend the linearization over the events from `begin` to `end`. Sets STUCK if a pop has no position."""
    sweep.scalars[WORK] = 0
    for event in range(begin, end):
        code = sweep.events[event]
        operation = code if code >= 0 else ~code
        role, value = effective_role(sweep, operation), sweep.value[operation]
        if role == IGNORED:
            continue
        if role == INDETERMINATE:
            record_indeterminate(sweep, operation)
        elif code >= 0:
            if role == EMPTY:
                append_item(stack.waiting, operation)
            elif is_second_call(sweep, operation) and sweep.previous[sweep.add[value]] == NONE:
                append_to_order(sweep, sweep.add[value])
                append_to_order(sweep, sweep.removal[value])
        elif role == ADD:
            if sweep.previous[operation] == NONE:
                linearize_push(sweep, stack, operation, event)
        elif is_stuck(sweep, operation):
            sweep.scalars[STUCK] = operation
            sweep.scalars[SINCE] = sweep.call[operation] if role == EMPTY else stack.since[sweep.add[value]]
            break
        pop_blocks(sweep, stack, event)
        if sweep.scalars[WORK] > MAX_WORK:
            return event + 1
    return end


@cython.cfunc
def pop_deadline(sweep: Sweep, push: Word) -> Word:
    """Return the event at which the pop of this push's element returns, or NEVER."""
    if push == len(sweep.role) or sweep.removal[sweep.value[push]] == NONE:
        return NEVER
    return sweep.ret[sweep.removal[sweep.value[push]]]


@cython.cfunc
def linearize_push(sweep: Sweep, stack: Stack, push: Word, event: Word) -> None:
    """Linearize a returning push: now, or just before the lowest block that its element sinks below.

    The element then joins the block below it or starts a new one.
    """
    end, due, pop = len(sweep.role), pop_deadline(sweep, push), sweep.removal[sweep.value[push]]
    above, block = end, sweep.scalars[TOP]
    while pop_deadline(sweep, block) < due and stack.since[block] > sweep.call[push]:
        above, block = block, stack.below[block]
        sweep.scalars[WORK] += 1
    insert_before(sweep, push, above)
    if pop_deadline(sweep, block) <= due:
        stack.below[push] = stack.highest[block]
    else:
        stack.below[push] = block
        block = push
        if above == end:
            sweep.scalars[TOP], stack.since[block] = block, event
        else:
            stack.below[above], stack.since[block] = block, stack.since[above]
    stack.highest[block] = push
    if pop == NONE:
        stack.leftovers[block] += 1
    else:
        stack.ready[block] = max(stack.ready[block], sweep.call[pop])


@cython.cfunc
def pop_blocks(sweep: Sweep, stack: Stack, event: Word) -> None:
    """Pop the blocks that are ready and, if none is left, linearize the pops that found the stack empty."""
    ground, waiting = len(sweep.role), stack.waiting
    while sweep.scalars[TOP] != ground:
        block = sweep.scalars[TOP]
        last = sweep.removal[sweep.value[block]]
        if stack.ready[block] > event or not can_remove_leftovers(sweep, last, stack.leftovers[block], event):
            return
        push = stack.highest[block]
        while push != block:
            if sweep.removal[sweep.value[push]] == NONE:
                remove_leftover(sweep)
            else:
                append_to_order(sweep, sweep.removal[sweep.value[push]])
            push = stack.below[push]
        append_to_order(sweep, last)
        sweep.scalars[TOP] = stack.below[block]
    if waiting[0] and can_remove_leftovers(sweep, waiting[1], stack.leftovers[ground], event):
        for _ in range(stack.leftovers[ground]):
            remove_leftover(sweep)
        for number in range(waiting[0]):
            append_to_order(sweep, waiting[number + 1])
        stack.leftovers[ground] = waiting[0] = 0
