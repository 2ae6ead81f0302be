"""The parts that the sweeps over queues (`queue_kernel`) and stacks (`stack_kernel`) share.

An *add* is an enqueue or a push, and a *removal* is a dequeue or a pop. A sweep follows the events once, and builds a
linearization in which each element is added as late and removed as early as possible. An element is *certainly present*
from the return of its add until the call of its removal. A *leftover* is an element whose add completed and that no
removal returned: only an indeterminate removal can have removed it. An indeterminate add whose element was never
returned is omitted, which is always allowed.

Functions with `begin` and `end` process that range of events and return the next event index, so that the caller can
read the clock in between.
"""

from dataclasses import dataclass

from splitbrain.checkers.history.columnar.codes import FAIL, INFO, NONE_CODE, OK, TYPE, TYPE_BITS
from splitbrain.checkers.history.operation import NEVER
from splitbrain.checkers.kernels import shims as cython
from splitbrain.checkers.kernels.c_types import Bool, HalfWords, Word, Words

IGNORED, ADD, REMOVE, EMPTY, INDETERMINATE = range(5)  # roles; the last two are removals without a value
FIFO, LIFO, PRIORITY, UNORDERED = range(4)
NONE, REPEATED = -1, -2
LAST = (1 << 30) - 1  # a key above all others
MAX_WORK = 1 << 18  # iterations of inner loops, after which a sweep returns early

# Indexes into `Sweep.scalars`.
DISCIPLINE, ON_CREDIT, NO_LEFTOVERS = 0, 1, 2  # set by the caller
HAS_REPEATS, WORK = 3, 4
STUCK, SINCE = 5, 6  # the removal that cannot be linearized, and the event since which it has been blocked
CALLED, USED = 7, 8  # counts of indeterminate removals
LATEST_USER, RIVAL, RIVAL_AT = 9, 10, 11  # see `can_remove_leftovers`
BEST, BEST_UNTIL, COVERED_UNTIL = 12, 13, 14  # see `choose_blockers`
TOP = 15  # the top block of a stack
SCALAR_COUNT = 16


@cython.cclass
@dataclass(repr=False, eq=False)
class Sweep:
    """The arrays of a sweep.

    The arrays that are indexed by operation have one more element, which marks the end of the order.
    """

    scalars: Words
    events: Words
    # of each operation
    role: Words
    value: Words  # a number, ascending with the value in a priority queue
    call: Words
    ret: Words  # the event index of its return, or NEVER
    previous: Words  # in the linearization, which is a circular list; NONE until it is linearized
    not_before: Words  # the first event at which a removal may use indeterminate removals
    owed: Words  # indeterminate removals that it used on credit
    # of each value
    add: Words  # or NONE, or REPEATED
    removal: Words  # or NONE
    indeterminate: Words  # the indeterminate removals, in call order


@cython.ccall
def match_operations(sweep: Sweep, stock: Words, begin: Word, end: Word) -> Word:
    """Find the add and the removal of each value. A removal is STUCK if its value was not added often enough.

    Also fills `call` and `ret`, and sets HAS_REPEATS. `stock` counts the adds of each value minus its removals.
    """
    for event in range(begin, end):
        code = sweep.events[event]
        operation = code if code >= 0 else ~code
        value = sweep.value[operation]
        if code >= 0:
            sweep.call[operation], sweep.ret[operation] = event, NEVER
            if sweep.role[operation] == ADD:
                stock[value] += 1
                if sweep.add[value] == NONE:
                    sweep.add[value] = operation
                else:
                    sweep.add[value], sweep.scalars[HAS_REPEATS] = REPEATED, 1
        else:
            sweep.ret[operation] = event
            if sweep.role[operation] == REMOVE:
                stock[value] -= 1
                sweep.removal[value] = operation
                if stock[value] < 0:
                    sweep.scalars[STUCK] = operation
                    break
    return end


@cython.cfunc
def effective_role(sweep: Sweep, operation: Word) -> Word:
    """Return the role of an operation within the matched events. Values that were added twice are IGNORED."""
    role = sweep.role[operation]
    if role >= REMOVE and sweep.ret[operation] == NEVER:
        return INDETERMINATE
    if role == EMPTY:
        return role
    value = sweep.value[operation]
    if sweep.add[value] == REPEATED or (sweep.scalars[NO_LEFTOVERS] and sweep.removal[value] == NONE):
        return IGNORED
    return role


@cython.cfunc
def is_second_call(sweep: Sweep, operation: Word) -> Bool:
    """Return whether this call is the later one of the two calls that add and remove its value."""
    add, removal = sweep.add[sweep.value[operation]], sweep.removal[sweep.value[operation]]
    return removal != NONE and operation == max(add, removal)


@cython.cfunc
def insert_before(sweep: Sweep, operation: Word, later: Word) -> None:
    """Insert an operation into the linearization, just before `later`."""
    sweep.previous[operation] = sweep.previous[later]
    sweep.previous[later] = operation


@cython.cfunc
def append_to_order(sweep: Sweep, operation: Word) -> None:
    """Append an operation to the linearization."""
    insert_before(sweep, operation, len(sweep.role))


@cython.cfunc
def append_item(items: Words, item: Word) -> None:
    """Append to a list whose element 0 is its length."""
    items[0] += 1
    items[items[0]] = item


@cython.cfunc
def record_indeterminate(sweep: Sweep, removal: Word) -> None:
    """Make an indeterminate removal available for removing a leftover."""
    sweep.indeterminate[sweep.scalars[CALLED]] = removal
    sweep.scalars[CALLED] += 1


@cython.cfunc
def can_remove_leftovers(sweep: Sweep, removal: Word, leftovers: Word, event: Word) -> Bool:
    """Return whether indeterminate removals can now remove the `leftovers` elements that block `removal`.

    These must be gone before `removal` returns, but not necessarily now, and a more urgent removal may then run short.
    So a refusal is certain only if all removals that have used indeterminate ones have returned. Otherwise the last of
    them to return is recorded as the RIVAL. With ON_CREDIT, a removal pays only when it returns: every refusal is then
    certain, but there is no witness.
    """
    scalars = sweep.scalars
    if leftovers == 0:
        return True
    if event < sweep.not_before[removal]:
        return False
    latest_user = scalars[LATEST_USER]
    if scalars[USED] + leftovers > scalars[CALLED]:
        if latest_user != NONE and sweep.ret[latest_user] > event:
            scalars[RIVAL], scalars[RIVAL_AT] = latest_user, event
        return False
    if scalars[ON_CREDIT]:
        sweep.owed[removal] = leftovers
    elif latest_user == NONE or sweep.ret[removal] > sweep.ret[latest_user]:
        scalars[LATEST_USER] = removal
    return True


@cython.cfunc
def remove_leftover(sweep: Sweep) -> None:
    """Linearize the next unused indeterminate removal. Does nothing with ON_CREDIT."""
    if not sweep.scalars[ON_CREDIT]:
        append_to_order(sweep, sweep.indeterminate[sweep.scalars[USED]])
        sweep.scalars[USED] += 1


@cython.cfunc
def is_stuck(sweep: Sweep, removal: Word) -> Bool:
    """Return whether a returning removal is not linearized, or owes more indeterminate removals than exist.

    What it owes is added to USED first, so call this only once for each return.
    """
    sweep.scalars[USED] += sweep.owed[removal]
    return sweep.previous[removal] == NONE or sweep.scalars[USED] > sweep.scalars[CALLED]


@cython.cfunc
def blocker_key(sweep: Sweep, add: Word) -> Word:
    """Return the key of an added element. In a queue, a present element blocks all removals with a greater key."""
    discipline = sweep.scalars[DISCIPLINE]
    return sweep.ret[add] if discipline == FIFO else sweep.value[add] if discipline == PRIORITY else 0


@cython.cfunc
def removal_key(sweep: Sweep, removal: Word) -> Word:
    """Return the key of a removal, which is blocked by present elements with a smaller `blocker_key`."""
    if sweep.role[removal] == EMPTY:
        return LAST
    discipline, value = sweep.scalars[DISCIPLINE], sweep.value[removal]
    return sweep.call[sweep.add[value]] if discipline == FIFO else value if discipline == PRIORITY else 0


@cython.cfunc
def blocks_removal(sweep: Sweep, add: Word, stuck: Word) -> Bool:
    """Return whether an element blocks the stuck removal. On a stack it does unless it can lie below throughout."""
    if sweep.scalars[DISCIPLINE] != LIFO or sweep.role[stuck] == EMPTY:
        return blocker_key(sweep, add) < removal_key(sweep, stuck)
    removal = sweep.removal[sweep.value[add]]
    return sweep.call[add] > sweep.scalars[SINCE] or (removal != NONE and sweep.ret[removal] <= sweep.ret[stuck])


@cython.ccall
def choose_blockers(sweep: Sweep, stuck: Word, chosen: Words, leftovers: Words, begin: Word, end: Word) -> Word:
    """Choose the fewest adds such that, from SINCE on, one of their elements certainly blocks the stuck removal.

    The nth leftover counts until the nth indeterminate removal is called: until then, one of the first n is present.
    COVERED_UNTIL stays at the first event at which none of them blocks. The adds are appended to `chosen`, and every
    blocking leftover to `leftovers`.
    """
    scalars = sweep.scalars
    for event in range(begin, end):
        add = ~sweep.events[event]
        if add >= 0 and effective_role(sweep, add) == ADD and blocks_removal(sweep, add, stuck):
            removal = sweep.removal[sweep.value[add]]
            if removal == NONE:
                removal = sweep.indeterminate[leftovers[0]] if leftovers[0] < scalars[CALLED] else NONE
                append_item(leftovers, add)
            until = NEVER if removal == NONE else sweep.call[removal]
            if until > scalars[BEST_UNTIL]:
                scalars[BEST], scalars[BEST_UNTIL] = add, until
        if scalars[COVERED_UNTIL] == event and scalars[BEST_UNTIL] > event:
            append_item(chosen, scalars[BEST])
            scalars[COVERED_UNTIL] = scalars[BEST_UNTIL]
    return end


@cython.ccall
def collect_operations_on_value(sweep: Sweep, value: Word, output: Words, begin: Word, end: Word) -> Word:
    """Append to `output` the adds of a value that were called, and its removals that returned."""
    for event in range(begin, end):
        code = sweep.events[event]
        operation = code if code >= 0 else ~code
        if sweep.value[operation] == value and sweep.role[operation] == (ADD if code >= 0 else REMOVE):
            append_item(output, operation)
    return end


@cython.ccall
def find_last_return(sweep: Sweep, event: Word) -> Word:
    """Return the event by which all completed removals that were called before `event` have returned."""
    last = event
    for earlier in range(event):
        removal = sweep.events[earlier]
        if removal >= 0 and sweep.role[removal] >= REMOVE and sweep.ret[removal] != NEVER:
            last = max(last, sweep.ret[removal])
    return last


@cython.ccall
def write_order(sweep: Sweep, order: Words) -> Word:
    """Write the linearization to the end of `order`, and return the index at which it begins."""
    first, operation = len(order), sweep.previous[len(sweep.role)]
    while operation != len(sweep.role):
        first -= 1
        order[first] = operation
        operation = sweep.previous[operation]
    return first


@cython.ccall
def encode_recording(
    calls: HalfWords, ends: HalfWords, code: HalfWords, value: Words, add_code: Word, role: Words, element: Words
) -> None:
    """Write the role of each operation of a columnar history, and the code of the value that it added or removed."""
    for operation in range(len(calls)):
        call, end = calls[operation], ends[operation]
        status = code[end] & TYPE if end >= 0 else INFO
        if status == FAIL:
            role[operation], element[operation] = IGNORED, NONE_CODE
        elif code[call] >> TYPE_BITS == add_code:
            role[operation], element[operation] = ADD, value[call]
        else:
            role[operation], element[operation] = REMOVE, value[end] if status == OK else NONE_CODE


@cython.ccall
def mark_empty(role: Words, value: Words) -> Bool:
    """Mark the removals that returned null, which is 0, as EMPTY. Return false if null was added."""
    for operation in range(len(role)):
        if value[operation] == 0:
            if role[operation] == ADD:
                return False
            if role[operation] == REMOVE:
                role[operation] = EMPTY
    return True
