"""The frontier search: track every configuration that the history so far allows, event by event.

A pass over the calls and returns maintains a set of configurations, the frontier.

A configuration consists of a state, the pending operations that are *discharged* (they no longer need to be
linearized), the pending operations that were linearized visibly, and how many indeterminate operations of each class
were used. Operations are linearized as late as possible (Lowe 2017): at a return, and only if the returning operation
depends on them. These rules keep the frontier small:

- A read is discharged as soon as a configuration agrees with it, so the search never branches on a read.
- An overwrite discharges all pending overwrites, as if they had come just before it. They can still be linearized
  visibly until they return.
- If the state is a string that no operation observes, the same holds for all pending appends.
- Of two configurations with the same state, the configuration that discharged more operations and used fewer
  indeterminate operations replaces the other.
- Equivalent indeterminate operations are only counted. Of equivalent pending operations, the operation that returns
  first is used first.
- An update that nothing observed is not followed by an overwrite.
- At a return, only operations with the same footprint are linearized. All other operations commute with the returning
  operation and can wait.

A pass with a `width` is a beam search that keeps only the most promising configurations (see `pruning`). A survivor is
still a linearization, but an empty frontier proves nothing.
"""

from splitbrain.checkers.kernels import shims as cython
from splitbrain.checkers.kernels.c_types import ONE, Bool, Word
from splitbrain.checkers.linearizability.search.kernels.bytecode import ILLEGAL_STATE, UNKNOWN_STATE
from splitbrain.checkers.linearizability.search.kernels.layout import SLOT_BITS, Search
from splitbrain.checkers.linearizability.search.kernels.pruning import add_to_bucket, is_dominated, trim_to_beam_width
from splitbrain.checkers.linearizability.search.kernels.transitions import OBSERVER, OVERWRITE, next_state
from splitbrain.checkers.linearizability.search.kernels.trie import UNSEEN_NODE

COMPLETES = -1  # the crash class of an operation that is not indeterminate
ALL_SLOTS = (1 << SLOT_BITS) - 1
SLOTS_PER_STEP = 1024  # an event scans all slots, and counts as one step per this many
MAX_EXPANDED_PER_WIDTH = 64  # a beam pass stops expanding after this many configurations at one return
MAX_SURVIVORS_PER_WIDTH = 4  # or once it has this many survivors

# Why a pass stopped. Only `keys` returns the last of these.
FINISHED, NO_SURVIVOR, NEEDS_TRANSITION, NEEDS_CAPACITY, PAUSED, NEEDS_TRIE_NODES = range(6)


@cython.cfunc
def start_pass(search: Search) -> None:
    """Begin a pass with one configuration, before the first event."""
    scalars = search.scalars
    scalars.event = scalars.returning = scalars.was_trimmed = scalars.max_frontier_size = scalars.worklist_size = 0
    for word in range(scalars.mask_words):
        search.pending[word] = search.observers[word] = search.overwrites[word] = search.hideable[word] = 0
        search.discharged[word] = search.visible[word] = 0
    for crash_class in range(scalars.class_count):
        search.available[crash_class] = search.used[crash_class] = 0
    search.state[0], search.parent[0] = scalars.initial, -1
    search.frontier[0] = search.unobserved[0] = 0
    scalars.frontier_size = scalars.configuration_count = 1
    scalars.pass_begun = 1


@cython.cfunc
def advance_pass(search: Search) -> Word:
    """Process events until the pass ends or is interrupted, and return the status. Call it again to resume."""
    scalars = search.scalars
    while scalars.event < scalars.event_count:
        code = search.events[scalars.event]
        status = FINISHED
        if code < 0:
            status = process_return(search, ~code)
        elif search.crash_class[code] == COMPLETES:
            status = process_call(search, code)
        else:
            search.available[search.crash_class[code]] += 1
        if status != FINISHED:
            return status
        scalars.event += 1
        scalars.steps += scalars.max_pending // SLOTS_PER_STEP
        if scalars.steps > scalars.step_limit:
            return PAUSED
    return FINISHED


@cython.cfunc
def process_call(search: Search, operation: Word) -> Word:
    """Give a called operation a slot, discharge it in each configuration that agrees with it, and return the status."""
    scalars, kind = search.scalars, search.kind[operation]
    flag = search.flags[kind]
    if flag == OBSERVER:
        for index in range(scalars.frontier_size):
            if next_state(search, kind, search.state[search.frontier[index]]) == UNKNOWN_STATE:
                return NEEDS_TRANSITION
    slot = assign_slot(search, operation)
    word, bit = slot // SLOT_BITS, ONE << slot % SLOT_BITS
    if flag == OBSERVER:
        search.observers[word] |= bit
        for index in range(scalars.frontier_size):
            config = search.frontier[index]
            if next_state(search, kind, search.state[config]) == search.state[config]:
                search.discharged[config * scalars.mask_words + word] |= bit
        return FINISHED
    if flag == OVERWRITE:
        search.overwrites[word] |= bit
        search.hideable[word] |= bit
    elif scalars.has_string_states:
        search.hideable[word] |= bit
        for index in range(scalars.frontier_size):
            config = search.frontier[index]
            if search.state[config] == UNSEEN_NODE:
                search.discharged[config * scalars.mask_words + word] |= bit
    order_equivalent_operations(search, slot)
    return FINISHED


@cython.cfunc
def assign_slot(search: Search, operation: Word) -> Word:
    """Give the operation the first free slot, and return it."""
    word = shift = 0
    while search.pending[word] == ALL_SLOTS:
        word += 1
    while search.pending[word] >> shift & 1:
        shift += 1
    search.pending[word] |= ONE << shift
    slot = search.slot[operation] = word * SLOT_BITS + shift
    search.slot_kind[slot], search.slot_operation[slot] = search.kind[operation], operation
    return slot


@cython.cfunc
def order_equivalent_operations(search: Search, slot: Word) -> None:
    """Record which pending operations of the same kind return before the one in `slot`, and which after it."""
    words, deadline = search.scalars.mask_words, search.deadline[search.slot_operation[slot]]
    for word in range(words):
        search.slot_equivalents[slot * words + word] = 0
    for other in range(search.scalars.max_pending):
        if (
            search.slot_kind[other] == search.slot_kind[slot]
            and search.pending[other // SLOT_BITS] >> other % SLOT_BITS & 1
        ):
            if search.deadline[search.slot_operation[other]] < deadline:
                search.slot_equivalents[slot * words + other // SLOT_BITS] |= ONE << other % SLOT_BITS
            elif other != slot:
                search.slot_equivalents[other * words + slot // SLOT_BITS] |= ONE << slot % SLOT_BITS


@cython.cfunc
def process_return(search: Search, operation: Word) -> Word:
    """Keep the configurations in which the returning operation is discharged or can be. Return the status.

    A beam pass may stop expanding early, and tries indeterminate operations only if nothing else survives. After a
    pause or a request, call it again to resume.
    """
    scalars = search.scalars
    if scalars.returning == 0:
        begin_return(search, operation)
    while scalars.expanded < scalars.worklist_size:
        if scalars.width and (
            scalars.survivor_count >= MAX_SURVIVORS_PER_WIDTH * scalars.width
            or scalars.worklist_size >= MAX_EXPANDED_PER_WIDTH * scalars.width
        ):
            scalars.was_trimmed = 1
            break
        status = expand_configuration(search, search.worklist[scalars.expanded])
        if status != FINISHED:
            return status
        scalars.expanded += 1
        if scalars.expanded == scalars.worklist_size and scalars.avoids_crashed:
            scalars.avoids_crashed = 0
            if scalars.survivor_count:
                scalars.was_trimmed = 1
            else:
                scalars.expanded = 0
        if scalars.steps > scalars.step_limit or scalars.steps > scalars.pass_limit:
            return PAUSED
    if scalars.survivor_count == 0:
        return NO_SURVIVOR
    update_frontier(search)
    end_return(search)
    return FINISHED


@cython.cfunc
def begin_return(search: Search, operation: Word) -> None:
    """Divide the frontier into configurations that survive and those to expand. Some are both."""
    scalars = search.scalars
    word, bit = search.slot[operation] // SLOT_BITS, ONE << search.slot[operation] % SLOT_BITS
    scalars.returning_word, scalars.returning, scalars.footprint = word, bit, search.footprint[search.kind[operation]]
    scalars.generation += 1
    scalars.expanded = scalars.worklist_size = scalars.survivor_count = 0
    scalars.avoids_crashed = 1 if scalars.width and scalars.class_count else 0
    scalars.first_new = scalars.configuration_count
    for index in range(scalars.frontier_size):
        config = search.frontier[index]
        add_to_bucket(search, config)
        discharged = search.discharged[config * scalars.mask_words + word] & bit
        if discharged:
            search.survivors[scalars.survivor_count] = config
            scalars.survivor_count += 1
        if discharged == 0 or search.hideable[word] & ~search.visible[config * scalars.mask_words + word] & bit:
            search.worklist[scalars.worklist_size] = config
            scalars.worklist_size += 1


@cython.cfunc
def expand_configuration(search: Search, config: Word) -> Word:
    """Add a child configuration for every pending or indeterminate operation that can be linearized next.

    Returns FINISHED, or the status with which `linearize_operation` asked for a transition or for capacity.
    """
    scalars = search.scalars
    row, unobserved = config * scalars.mask_words, search.unobserved[config]
    for word in range(scalars.mask_words):
        usable = search.pending[word] & ~search.observers[word] & ~search.visible[row + word]
        usable &= ~search.discharged[row + word] | search.hideable[word]
        if unobserved:
            usable &= ~search.overwrites[word]
        slot = word * SLOT_BITS
        while usable:
            if (
                usable & 1
                and search.footprint[search.slot_kind[slot]] == scalars.footprint
                and is_first_equivalent(search, row, slot)
            ):
                status = linearize_operation(search, config, search.slot_kind[slot], slot)
                if status != FINISHED:
                    return status
            usable >>= 1
            slot += 1
    if scalars.avoids_crashed:
        return FINISHED
    for crash_class in range(scalars.class_count):
        kind = search.class_kind[crash_class]
        left = search.available[crash_class] - search.used[config * scalars.class_count + crash_class]
        useful = not (unobserved and search.flags[kind] == OVERWRITE)
        if left > 0 and useful and search.footprint[kind] == scalars.footprint:
            status = linearize_operation(search, config, kind, ~crash_class)
            if status != FINISHED:
                return status
    return FINISHED


@cython.cfunc
def is_first_equivalent(search: Search, row: Word, slot: Word) -> Bool:
    """Return whether no equivalent, equally usable operation returns earlier. `row` is the offset of the masks."""
    words, hidden = search.scalars.mask_words, search.discharged[row + slot // SLOT_BITS] >> slot % SLOT_BITS & 1
    for word in range(words):
        comparable = (
            search.discharged[row + word] & ~search.visible[row + word] if hidden else ~search.discharged[row + word]
        )
        if search.slot_equivalents[slot * words + word] & comparable:
            return False
    return True


@cython.cfunc
def linearize_operation(search: Search, config: Word, kind: Word, slot: Word) -> Word:
    """Add the configuration that follows the operation in `slot`, or in crash class `~slot`. Return the status.

    Nothing is added, and the status is still FINISHED, if the operation is illegal or the result is dominated or
    useless. Otherwise the child also discharges the reads and overwrites that it can, and is enqueued.
    """
    scalars = search.scalars
    scalars.steps += 1
    before = search.state[config]
    state = next_state(search, kind, before)
    if state == UNKNOWN_STATE:
        return NEEDS_TRANSITION
    if state == ILLEGAL_STATE:
        return FINISHED
    if scalars.configuration_count == scalars.capacity:
        return NEEDS_CAPACITY
    child, observed = write_child(search, config, slot, state), 0
    overwrites: Bool = search.flags[kind] == OVERWRITE
    for word in range(scalars.mask_words):
        bit = ONE << slot % SLOT_BITS if slot // SLOT_BITS == word else 0
        discharged = search.discharged[config * scalars.mask_words + word] | bit
        more = find_legal_reads(search, state, word, search.observers[word] & ~discharged)
        if more < 0:
            return NEEDS_TRANSITION
        if overwrites:
            more |= search.overwrites[word]
        if scalars.has_string_states and state == UNSEEN_NODE:
            more |= search.hideable[word] & ~search.overwrites[word]
        observed |= more & ~discharged
        search.discharged[child * scalars.mask_words + word] = discharged | more
        search.visible[child * scalars.mask_words + word] = (
            search.visible[config * scalars.mask_words + word] | bit & search.hideable[word]
        )
    search.unobserved[child] = 1 if observed == 0 and (slot < 0 or overwrites) else 0
    if (slot < 0 and observed == 0 and state == before) or is_dominated(search, child):
        return FINISHED
    scalars.configuration_count += 1
    add_to_bucket(search, child)
    enqueue_child(search, config, child)
    return FINISHED


@cython.cfunc
def write_child(search: Search, config: Word, slot: Word, state: Word) -> Word:
    """Write a child of `config`, except for its masks, and return its index. It is not counted yet."""
    classes, child = search.scalars.class_count, search.scalars.configuration_count
    search.state[child] = state
    search.parent[child], search.created_at[child] = config, search.scalars.event
    search.via[child] = search.slot_operation[slot] if slot >= 0 else slot
    for crash_class in range(classes):
        search.used[child * classes + crash_class] = search.used[config * classes + crash_class]
    if slot < 0:
        search.used[child * classes + ~slot] += 1
    return child


@cython.cfunc
def find_legal_reads(search: Search, state: Word, word: Word, observers: Word) -> Word:
    """Return the mask of the given reads that are legal in the state, or -1 if a transition is missing."""
    legal = shift = 0
    while observers >> shift:
        if observers >> shift & 1:
            kind = search.slot_kind[word * SLOT_BITS + shift]
            reached = next_state(search, kind, state)
            if reached == UNKNOWN_STATE:
                return -1
            if reached == state:
                legal |= ONE << shift
        shift += 1
    return legal


@cython.cfunc
def enqueue_child(search: Search, config: Word, child: Word) -> None:
    """Add a new configuration to the survivors, to the worklist, or to both."""
    scalars = search.scalars
    word, target = scalars.returning_word, scalars.returning
    visible = search.visible[child * scalars.mask_words + word]
    if (
        search.discharged[config * scalars.mask_words + word] & target
    ):  # its parent survived: only a visible occurrence is new
        survives: Bool = visible & target != 0
        needs_expansion: Bool = not survives
    else:
        survives = search.discharged[child * scalars.mask_words + word] & target != 0
        needs_expansion = not survives or search.hideable[word] & ~visible & target != 0
    if survives:
        search.survivors[scalars.survivor_count] = child
        scalars.survivor_count += 1
    if needs_expansion:
        search.worklist[scalars.worklist_size] = child
        scalars.worklist_size += 1


@cython.cfunc
def update_frontier(search: Search) -> None:
    """Make the survivors the next frontier. Drop those that are dominated, and those beyond the beam width."""
    scalars = search.scalars
    for index in range(scalars.survivor_count):
        config = search.survivors[index]
        search.discharged[config * scalars.mask_words + scalars.returning_word] &= ~scalars.returning
        search.visible[config * scalars.mask_words + scalars.returning_word] &= ~scalars.returning
        search.unobserved[config] = 0
    count = scalars.survivor_count
    for _ in range(2):  # once in each direction, so that earlier and later survivors can dominate
        scalars.generation += 1
        kept = 0
        for index in range(count - 1, -1, -1):
            config = search.survivors[index]
            if not is_dominated(search, config):
                add_to_bucket(search, config)
                search.frontier[kept] = config
                kept += 1
        for index in range(kept):
            search.survivors[index] = search.frontier[index]
        count = kept
    scalars.frontier_size = count
    scalars.max_frontier_size = max(scalars.max_frontier_size, count)
    if scalars.width and count > scalars.width:
        trim_to_beam_width(search)


@cython.cfunc
def end_return(search: Search) -> None:
    """Free the slot of the operation that returned."""
    scalars = search.scalars
    word, others = scalars.returning_word, ~scalars.returning
    search.pending[word] &= others
    search.observers[word] &= others
    search.overwrites[word] &= others
    search.hideable[word] &= others
    for slot in range(scalars.max_pending):
        search.slot_equivalents[slot * scalars.mask_words + word] &= others
    scalars.returning = 0
