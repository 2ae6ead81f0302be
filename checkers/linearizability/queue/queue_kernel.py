"""The sweep over a queue of unique values: first in first out, by priority, or unordered. O(n log n).

The three differ only in when a value u that is there is in the way of the take of v: if u's put returned before v's was
called; if u is smaller; never. Every value is in the way of a take that found nothing. A value is put when its put
returns, and taken at the first moment at which both its operations have been called and nothing is in the way.

Why it is right: by induction over the events, no linearization takes any value earlier than the sweep does. For a value
that the sweep holds is then there in every linearization, and so is in the way of the same takes. Hence a take that is
not placed when it returns has no place. If all are placed, the order is legal, for a FIFO queue after `line_up`.

Leftovers are removed when nothing else is in the way of a take. Without priorities, a take that one leftover holds up
is held up by all older ones, so that removing the oldest never wastes an unfinished take. With priorities it may: see
`sweep.afford`.
"""

from typing import NamedTuple

from splitbrain.checkers.linearizability.queue.heap_kernel import KEY_SHIFT, NUMBER, count_below, pop, push
from splitbrain.checkers.linearizability.queue.sweep_kernel import (
    EMPTY,
    IGNORED,
    MOST_WORK,
    NONE,
    PUT,
    SINCE,
    STUCK,
    TAKE,
    UNFINISHED,
    WORK,
    Sweep,
    afford,
    append,
    is_second_call,
    is_stuck,
    note_unfinished,
    place,
    put_key,
    remove_leftover,
    role_of,
    take_key,
)
from splitbrain.checkers.linearizability.search.kernels.arrays import Integers


class Queue(NamedTuple):
    """Three binary heaps of operations by key, and a list. Element 0 of each is its length."""

    waiting: Integers  # takes
    held: Integers  # puts of values that are taken; they are dropped once they reach the top
    leftovers: Integers
    departed: Integers  # puts, in the order in which their values left


def sweep_queue(s: Sweep, queue: Queue, begin: int, end: int) -> int:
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
            if role == EMPTY or is_second_call(s, operation):
                take = operation if role == EMPTY else s.take[value]
                push(queue.waiting, take_key(s, take), take)
        elif role == PUT:
            if s.previous[operation] == NONE:
                place(s, operation)
                push(queue.leftovers if s.take[value] == NONE else queue.held, put_key(s, operation), operation)
        elif is_stuck(s, operation):
            s.now[STUCK] = operation
            s.now[SINCE] = s.call[operation if role == EMPTY else max(operation, s.put[value])]
            break
        serve(s, queue, moment)
        if s.now[WORK] > MOST_WORK:
            return moment + 1
    return end


def serve(s: Sweep, queue: Queue, moment: int) -> None:
    """Place the waiting takes that nothing holds up."""
    waiting, held = queue.waiting, queue.held
    while waiting[0]:
        key, take = waiting[1] >> KEY_SHIFT, waiting[1] & NUMBER
        while held[0] and s.previous[s.take[s.value[held[1] & NUMBER]]] != NONE:
            pop(held)
        if held[0] and held[1] >> KEY_SHIFT < key:
            return
        leftovers = count_below(queue.leftovers, key)
        s.now[WORK] += leftovers
        if not afford(s, take, leftovers, moment):
            return
        for _ in range(leftovers):
            append(queue.departed, pop(queue.leftovers))
            remove_leftover(s)
        if s.role[take] == TAKE:
            put = s.put[s.value[take]]
            append(queue.departed, put)
            if s.previous[put] == NONE:
                place(s, put)
        place(s, pop(waiting))


def line_up(s: Sweep, departed: Integers, order: Integers, done: Integers, lined_up: Integers) -> None:
    """Copy the order, with each put moved up before those of all values that left later or never.

    It had been called by then, or one of those values would have been in the way of its take.
    """
    count = gone = 0
    for operation in order:
        while s.role[operation] == PUT and not done[operation] and gone < departed[0]:
            gone += 1
            lined_up[count], done[departed[gone]] = departed[gone], 1
            count += 1
        if not done[operation]:
            lined_up[count] = operation
            count += 1
