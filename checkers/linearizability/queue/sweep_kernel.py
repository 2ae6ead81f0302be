"""What the sweeps over queues (`queue_sweep`) and stacks (`stack_sweep`) share. On integers, interpreted or compiled.

A sweep follows the events once, and builds a linearization in which values are put as late and taken as early as
possible. A moment is the number of an event. A value is *certainly there* from the return of its put until the call of
its take. A *leftover* is a value whose put returned and that no take returned: only an unfinished take can remove it.
A put that never returned and whose value nobody got is left out, which is always allowed.

Functions that take `begin` and `end` handle that range of events and return the next one, so that the caller can read
the clock in between.
"""

from typing import NamedTuple

from splitbrain.checkers.history.operation import NEVER
from splitbrain.checkers.linearizability.search.kernels.arrays import Integers

IGNORED, PUT, TAKE, EMPTY, UNFINISHED = range(5)  # roles; the last two are takes without a value
FIFO, LIFO, PRIORITY, UNORDERED = range(4)
NONE, REPEATED = -1, -2
LAST = (1 << 30) - 1  # a key above all others
MOST_WORK = 1 << 18  # turns of inner loops, after which a sweep returns early

# Registers.
DISCIPLINE, ON_CREDIT, NO_LEFTOVERS = 0, 1, 2  # set by the caller
HAS_REPEATS, WORK = 3, 4
STUCK, SINCE = 5, 6  # the take that cannot be placed, and the moment since which something was in its way
CALLED, SPENT = 7, 8  # numbers of unfinished takes
SPENDER, RIVAL, RIVAL_AT = 9, 10, 11  # see `afford`
BEST, BEST_UNTIL, COVERED_UNTIL = 12, 13, 14  # see `cover`
TOP = 15  # the top block of a stack
REGISTERS = 16


class Sweep(NamedTuple):
    """The arrays of a sweep. Those of operations have one more element, for the end of the order."""

    now: Integers
    events: Integers
    # of each operation
    role: Integers
    value: Integers  # a number, ascending with the value in a priority queue
    call: Integers
    back: Integers  # the moment of its return, or NEVER
    previous: Integers  # in the linearization, which is a circular list; NONE until it is placed
    not_before: Integers  # the moment from which a take may use up unfinished takes
    owed: Integers  # unfinished takes that it used on credit
    # of each value
    put: Integers  # or NONE, or REPEATED
    take: Integers  # or NONE
    unfinished: Integers  # those takes, in order of their calls


def pair(s: Sweep, stock: Integers, begin: int, end: int) -> int:
    """Find the put and the take of each value. A take is stuck if its value was not put that often."""
    for moment in range(begin, end):
        code = s.events[moment]
        operation = code if code >= 0 else ~code
        value = s.value[operation]
        if code >= 0:
            s.call[operation], s.back[operation] = moment, NEVER
            if s.role[operation] == PUT:
                stock[value] += 1
                if s.put[value] == NONE:
                    s.put[value] = operation
                else:
                    s.put[value], s.now[HAS_REPEATS] = REPEATED, 1
        else:
            s.back[operation] = moment
            if s.role[operation] == TAKE:
                stock[value] -= 1
                s.take[value] = operation
                if stock[value] < 0:
                    s.now[STUCK] = operation
                    break
    return end


def role_of(s: Sweep, operation: int) -> int:
    """Return the role of an operation in the events that were paired. Values that were put twice are ignored."""
    role: int = s.role[operation]
    if role >= TAKE and s.back[operation] == NEVER:
        return UNFINISHED
    if role == EMPTY:
        return role
    value = s.value[operation]
    if s.put[value] == REPEATED or (s.now[NO_LEFTOVERS] and s.take[value] == NONE):
        return IGNORED
    return role


def is_second_call(s: Sweep, operation: int) -> bool:
    """Return whether with the call of this put or take, both operations on its value have been called."""
    put, take = s.put[s.value[operation]], s.take[s.value[operation]]
    return bool(take != NONE and operation == max(put, take))


def place_before(s: Sweep, operation: int, later: int) -> None:
    s.previous[operation] = s.previous[later]
    s.previous[later] = operation


def place(s: Sweep, operation: int) -> None:
    place_before(s, operation, len(s.role))


def append(items: Integers, item: int) -> None:
    """Append to a list whose element 0 is its length."""
    items[0] += 1
    items[items[0]] = item


def note_unfinished(s: Sweep, take: int) -> None:
    s.unfinished[s.now[CALLED]] = take
    s.now[CALLED] += 1


def afford(s: Sweep, take: int, leftovers: int, moment: int) -> bool:
    """Return whether unfinished takes can now remove that many leftovers, which are in the way of a take.

    They have to go before that take returns, but not necessarily now, and a more urgent take may go short. So a refusal
    is beyond doubt only if all takes that have used unfinished ones have returned. Otherwise the last of them to return
    is noted as the RIVAL. ON_CREDIT, a take pays only when it returns: no refusal is in doubt, but there is no witness.
    """
    now = s.now
    if leftovers == 0:
        return True
    if moment < s.not_before[take]:
        return False
    spender = now[SPENDER]
    if now[SPENT] + leftovers > now[CALLED]:
        if spender != NONE and s.back[spender] > moment:
            now[RIVAL], now[RIVAL_AT] = spender, moment
        return False
    if now[ON_CREDIT]:
        s.owed[take] = leftovers
    elif spender == NONE or s.back[take] > s.back[spender]:
        now[SPENDER] = take
    return True


def remove_leftover(s: Sweep) -> None:
    """Place the next unfinished take."""
    if not s.now[ON_CREDIT]:
        place(s, s.unfinished[s.now[SPENT]])
        s.now[SPENT] += 1


def is_stuck(s: Sweep, take: int) -> bool:
    """Return whether a take that returns has not been placed, or cannot pay what it owes."""
    s.now[SPENT] += s.owed[take]
    return bool(s.previous[take] == NONE or s.now[SPENT] > s.now[CALLED])


def put_key(s: Sweep, put: int) -> int:
    """In a queue, a value that is there is in the way of all takes with a greater key."""
    discipline = s.now[DISCIPLINE]
    key: int = s.back[put] if discipline == FIFO else s.value[put] if discipline == PRIORITY else 0
    return key


def take_key(s: Sweep, take: int) -> int:
    if s.role[take] == EMPTY:
        return LAST
    discipline, value = s.now[DISCIPLINE], s.value[take]
    key: int = s.call[s.put[value]] if discipline == FIFO else value if discipline == PRIORITY else 0
    return key


def is_in_the_way(s: Sweep, put: int, stuck: int) -> bool:
    """Return whether a value counts against the stuck take. On a stack it does if it cannot be there throughout."""
    if s.now[DISCIPLINE] != LIFO or s.role[stuck] == EMPTY:
        return put_key(s, put) < take_key(s, stuck)
    take = s.take[s.value[put]]
    return bool(s.call[put] > s.now[SINCE] or (take != NONE and s.back[take] <= s.back[stuck]))


def cover(s: Sweep, stuck: int, chosen: Integers, leftovers: Integers, begin: int, end: int) -> int:
    """Choose the fewest puts such that from SINCE on, one of their values is certainly in the way of the stuck take.

    The nth leftover counts until the nth unfinished take is called: till then, one of the first n is there.
    COVERED_UNTIL stays at the first moment that nothing covers.
    """
    now = s.now
    for moment in range(begin, end):
        put = ~s.events[moment]
        if put >= 0 and role_of(s, put) == PUT and is_in_the_way(s, put, stuck):
            take = s.take[s.value[put]]
            if take == NONE:
                take = s.unfinished[leftovers[0]] if leftovers[0] < now[CALLED] else NONE
                append(leftovers, put)
            until = NEVER if take == NONE else s.call[take]
            if until > now[BEST_UNTIL]:
                now[BEST], now[BEST_UNTIL] = put, until
        if now[COVERED_UNTIL] == moment and now[BEST_UNTIL] > moment:
            append(chosen, now[BEST])
            now[COVERED_UNTIL] = now[BEST_UNTIL]
    return end


def on_value(s: Sweep, value: int, found: Integers, begin: int, end: int) -> int:
    """List the puts of a value that were called, and its takes that returned."""
    for moment in range(begin, end):
        code = s.events[moment]
        operation = code if code >= 0 else ~code
        if s.value[operation] == value and s.role[operation] == (PUT if code >= 0 else TAKE):
            append(found, operation)
    return end


def last_return(s: Sweep, moment: int) -> int:
    """Return the moment by which all takes that were called before this one have returned, if they ever do."""
    last = moment
    for earlier in range(moment):
        take = s.events[earlier]
        if take >= 0 and s.role[take] >= TAKE and s.back[take] != NEVER:
            last = max(last, s.back[take])
    return last


def unlink(s: Sweep, order: Integers) -> int:
    """Write the linearization to the end of `order`, and return where it begins."""
    first, operation = len(order), s.previous[len(s.role)]
    while operation != len(s.role):
        first -= 1
        order[first] = operation
        operation = s.previous[operation]
    return first
