"""The sweep over a queue of unique values: FIFO, by priority, or unordered. O(n log n).

The three differ only in when a present element u blocks the dequeue of v: if u's enqueue returned before v's was
called; if u is smaller; or never. Every element blocks a dequeue that found the queue empty. An element is enqueued
when its enqueue returns. It is dequeued at the first event at which both its operations have been called and nothing
blocks it.

Proof: by induction over the events, no linearization dequeues any element earlier than the sweep does. An element that
the sweep holds is then present in every linearization, and so blocks the same dequeues. Hence a dequeue that is not
linearized by its return cannot be linearized at all. If all are linearized, the order is legal; for a FIFO queue, after
`reorder_fifo_adds`.

Leftovers are removed when nothing else blocks a dequeue. Without priorities, a dequeue that one leftover blocks is
blocked by all older leftovers, so removing the oldest never wastes an indeterminate dequeue. With priorities it may:
see `sweep.can_remove_leftovers`.
"""

from dataclasses import dataclass

from splitbrain.checkers.kernels import shims as cython
from splitbrain.checkers.kernels.c_types import Word, Words
from splitbrain.checkers.linearizability.queue.heap import KEY_SHIFT, NUMBER, count_below, heap_pop, heap_push
from splitbrain.checkers.linearizability.queue.sweep import (
    ADD,
    EMPTY,
    IGNORED,
    INDETERMINATE,
    MAX_WORK,
    NONE,
    REMOVE,
    SINCE,
    STUCK,
    WORK,
    Sweep,
    append_item,
    append_to_order,
    blocker_key,
    can_remove_leftovers,
    effective_role,
    is_second_call,
    is_stuck,
    record_indeterminate,
    removal_key,
    remove_leftover,
)


@cython.cclass
@dataclass(repr=False, eq=False)
class Queue:
    """Three binary heaps of operations by key, and a list. Element 0 of each is its length."""

    waiting: Words  # dequeues
    held: Words  # enqueues of elements that are dequeued at some point; dropped once they reach the top
    leftovers: Words
    departed: Words  # enqueues, in the order in which their elements left


@cython.ccall
def sweep_queue(sweep: Sweep, queue: Queue, begin: Word, end: Word) -> Word:
    """Extend the linearization over the events from `begin` to `end`. Sets STUCK if a dequeue has no position."""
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
            if role == EMPTY or is_second_call(sweep, operation):
                removal = operation if role == EMPTY else sweep.removal[value]
                heap_push(queue.waiting, removal_key(sweep, removal), removal)
        elif role == ADD:
            if sweep.previous[operation] == NONE:
                append_to_order(sweep, operation)
                heap_push(
                    queue.leftovers if sweep.removal[value] == NONE else queue.held,
                    blocker_key(sweep, operation),
                    operation,
                )
        elif is_stuck(sweep, operation):
            sweep.scalars[STUCK] = operation
            sweep.scalars[SINCE] = sweep.call[operation if role == EMPTY else max(operation, sweep.add[value])]
            break
        serve_removals(sweep, queue, event)
        if sweep.scalars[WORK] > MAX_WORK:
            return event + 1
    return end


@cython.cfunc
def serve_removals(sweep: Sweep, queue: Queue, event: Word) -> None:
    """Linearize the waiting dequeues that nothing blocks.

    Blocking leftovers are removed by indeterminate dequeues if possible. A dequeue's enqueue is linearized first if it
    is still pending.
    """
    waiting, held = queue.waiting, queue.held
    while waiting[0]:
        key, removal = waiting[1] >> KEY_SHIFT, waiting[1] & NUMBER
        while held[0] and sweep.previous[sweep.removal[sweep.value[held[1] & NUMBER]]] != NONE:
            heap_pop(held)
        if held[0] and held[1] >> KEY_SHIFT < key:
            return
        leftovers = count_below(queue.leftovers, key)
        sweep.scalars[WORK] += leftovers
        if not can_remove_leftovers(sweep, removal, leftovers, event):
            return
        for _ in range(leftovers):
            append_item(queue.departed, heap_pop(queue.leftovers))
            remove_leftover(sweep)
        if sweep.role[removal] == REMOVE:
            add = sweep.add[sweep.value[removal]]
            append_item(queue.departed, add)
            if sweep.previous[add] == NONE:
                append_to_order(sweep, add)
        append_to_order(sweep, heap_pop(waiting))


@cython.ccall
def reorder_fifo_adds(sweep: Sweep, departed: Words, order: Words, done: Words, output: Words) -> None:
    """Copy the order to `output`, moving each enqueue before those of all elements that left later or never.

    It had been called by then; otherwise one of those elements would have blocked its dequeue.
    """
    count = gone = 0
    for operation in order:
        while sweep.role[operation] == ADD and not done[operation] and gone < departed[0]:
            gone += 1
            output[count], done[departed[gone]] = departed[gone], 1
            count += 1
        if not done[operation]:
            output[count] = operation
            count += 1
