"""The frontier search on integers: every state in which the history so far can have left the model.

A pass over calls and returns keeps a set of configurations, the frontier. The source is plain Python on lists, which
numba compiles for arrays (`checkers.jit.numba_backend`), so that it uses only integers, loops and indexing.

A configuration is a state, the open operations that are discharged (need not take place any more), those that took
place visibly, and how many crashed operations of each class were used. Operations take place as late as possible (Lowe
2017): at a return, if the returning operation or one that it depends on needs them. These rules keep the set small:

- a read-only operation is discharged as soon as a configuration agrees with it, and never branched on;
- an overwrite discharges all open overwrites, as if they had come just before it; they can still be used until they
  return;
- where the state is a text that no operation sees, the same is true of all open appends;
- of two configurations with the same state, one that discharged more and used fewer crashed operations replaces the
  other;
- crashed operations of one kind are counted; of open ones of one kind, the one that returns first is used first;
- an update that nothing observed is not followed by an overwrite;
- at a return, only operations with the same footprint take place, since all others commute with it and can wait.

A pass with a `width` keeps only the most promising configurations (`dominance.cost`). A survivor is still a
linearization, but an empty set proves nothing.
"""

from splitbrain.checkers.linearizability.search.kernels.arrays import SLOT_BITS, Search
from splitbrain.checkers.linearizability.search.kernels.bytecode import ILLEGAL_STATE, UNKNOWN_STATE
from splitbrain.checkers.linearizability.search.kernels.dominance import chain, covered, narrow
from splitbrain.checkers.linearizability.search.kernels.string_trie import UNSEEN_NODE
from splitbrain.checkers.linearizability.search.kernels.transitions import OBSERVER, OVERWRITE, after

LIVE = -1  # the crash class of an operation that returns
ALL_SLOTS = (1 << SLOT_BITS) - 1
SLOTS_OF_A_STEP = 1024  # an event counts as a step for so many slots, which it has to look at
TOO_MANY = 64  # times the width: configurations at one return after which a narrow pass stops looking
ENOUGH = 4  # times the width: survivors after which it stops

# results of `advance`; the last only of `run`
FINISHED, REFUTED, WANTED, FULL, PAUSED, CRAMPED = range(6)


def start(s: Search) -> None:
    """Begin a pass with one configuration, before the first event."""
    now = s.now
    now.event = now.returning = now.cut = now.widest = now.worklist_size = 0
    for word in range(now.mask_words):
        s.open[word] = s.observers[word] = s.overwrites[word] = s.hideable[word] = 0
        s.discharged[word] = s.visible[word] = 0
    for crash_class in range(now.class_count):
        s.available[crash_class] = s.used[crash_class] = 0
    s.state[0], s.parent[0] = now.initial, -1
    s.frontier[0] = s.unobserved[0] = 0
    now.frontier_size = now.configuration_count = 1
    now.pass_begun = 1


def advance(s: Search) -> int:
    """Continue from the next event, and return why it stopped. Calling it again resumes the pass."""
    now = s.now
    while now.event < now.event_count:
        code = s.events[now.event]
        status = FINISHED
        if code < 0:
            status = complete(s, ~code)
        elif s.crash_class[code] == LIVE:
            status = call(s, code)
        else:
            s.available[s.crash_class[code]] += 1
        if status != FINISHED:
            return status
        now.event += 1
        now.steps += now.most_open // SLOTS_OF_A_STEP
        if now.steps > now.step_limit:
            return PAUSED
    return FINISHED


def call(s: Search, operation: int) -> int:
    """Give the operation a slot, and discharge it in every configuration that already agrees."""
    now, kind = s.now, s.kind[operation]
    flag = s.flags[kind]
    if flag == OBSERVER:
        for place in range(now.frontier_size):
            state = s.state[s.frontier[place]]
            if after(s, kind, state) == UNKNOWN_STATE:
                return want(s, kind, state)
    slot = occupy(s, operation)
    word, bit = slot // SLOT_BITS, 1 << slot % SLOT_BITS
    if flag == OBSERVER:
        s.observers[word] |= bit
        for place in range(now.frontier_size):
            config = s.frontier[place]
            if after(s, kind, s.state[config]) == s.state[config]:
                s.discharged[config * now.mask_words + word] |= bit
        return FINISHED
    if flag == OVERWRITE:
        s.overwrites[word] |= bit
        s.hideable[word] |= bit
    elif now.texts:
        s.hideable[word] |= bit
        for place in range(now.frontier_size):
            config = s.frontier[place]
            if s.state[config] == UNSEEN_NODE:
                s.discharged[config * now.mask_words + word] |= bit
    order_twins(s, slot)
    return FINISHED


def occupy(s: Search, operation: int) -> int:
    """Give the operation the first free slot, and return it."""
    word = shift = 0
    while s.open[word] == ALL_SLOTS:
        word += 1
    while s.open[word] >> shift & 1:
        shift += 1
    s.open[word] |= 1 << shift
    slot = s.slot[operation] = word * SLOT_BITS + shift
    s.slot_kind[slot], s.slot_operation[slot] = s.kind[operation], operation
    return slot


def order_twins(s: Search, slot: int) -> None:
    """Note which open operations of the same kind must return before the new one, and the reverse."""
    words, deadline = s.now.mask_words, s.deadline[s.slot_operation[slot]]
    for word in range(words):
        s.slot_twins[slot * words + word] = 0
    for other in range(s.now.most_open):
        if s.slot_kind[other] == s.slot_kind[slot] and s.open[other // SLOT_BITS] >> other % SLOT_BITS & 1:
            if s.deadline[s.slot_operation[other]] < deadline:
                s.slot_twins[slot * words + other // SLOT_BITS] |= 1 << other % SLOT_BITS
            elif other != slot:
                s.slot_twins[other * words + slot // SLOT_BITS] |= 1 << slot % SLOT_BITS


def complete(s: Search, operation: int) -> int:
    """Keep the configurations in which the operation is discharged, and those that can get there."""
    now = s.now
    if now.returning == 0:
        begin_return(s, operation)
    while now.expanded < now.worklist_size:
        if now.width and (now.survivor_count >= ENOUGH * now.width or now.worklist_size >= TOO_MANY * now.width):
            now.cut = 1
            break
        status = expand(s, s.worklist[now.expanded])
        if status != FINISHED:
            return status
        now.expanded += 1
        if now.expanded == now.worklist_size and now.sparing:
            now.sparing = 0
            if now.survivor_count:
                now.cut = 1
            else:
                now.expanded = 0
        if now.steps > now.step_limit or now.steps > now.pass_limit:
            return PAUSED
    if now.survivor_count == 0:
        return REFUTED
    settle(s)
    end_return(s)
    return FINISHED


def begin_return(s: Search, operation: int) -> None:
    """Divide the frontier into configurations that survive and those to expand. Some are both."""
    now = s.now
    word, bit = s.slot[operation] // SLOT_BITS, 1 << s.slot[operation] % SLOT_BITS
    now.returning_word, now.returning, now.footprint = word, bit, s.footprint[s.kind[operation]]
    now.generation += 1
    now.expanded = now.worklist_size = now.survivor_count = 0
    now.sparing = 1 if now.width and now.class_count else 0
    now.first_new = now.configuration_count
    for place in range(now.frontier_size):
        config = s.frontier[place]
        chain(s, config)
        discharged = s.discharged[config * now.mask_words + word] & bit
        if discharged:
            s.survivors[now.survivor_count] = config
            now.survivor_count += 1
        if discharged == 0 or s.hideable[word] & ~s.visible[config * now.mask_words + word] & bit:
            s.worklist[now.worklist_size] = config
            now.worklist_size += 1


def expand(s: Search, config: int) -> int:
    """Take every open or crashed operation that can take place next in a configuration."""
    now = s.now
    row, unobserved = config * now.mask_words, s.unobserved[config]
    for word in range(now.mask_words):
        usable = s.open[word] & ~s.observers[word] & ~s.visible[row + word]
        usable &= ~s.discharged[row + word] | s.hideable[word]
        if unobserved:
            usable &= ~s.overwrites[word]
        slot = word * SLOT_BITS
        while usable:
            if usable & 1 and s.footprint[s.slot_kind[slot]] == now.footprint and is_first_twin(s, row, slot):
                status = take(s, config, s.slot_kind[slot], slot)
                if status != FINISHED:
                    return status
            usable >>= 1
            slot += 1
    if now.sparing:
        return FINISHED
    for crash_class in range(now.class_count):
        kind = s.class_kind[crash_class]
        left = s.available[crash_class] - s.used[config * now.class_count + crash_class]
        useful = not (unobserved and s.flags[kind] == OVERWRITE)
        if left > 0 and useful and s.footprint[kind] == now.footprint:
            status = take(s, config, kind, ~crash_class)
            if status != FINISHED:
                return status
    return FINISHED


def is_first_twin(s: Search, row: int, slot: int) -> bool:
    """Return whether no operation of the same kind and standing returns earlier. `row` is where the masks begin."""
    words, hidden = s.now.mask_words, s.discharged[row + slot // SLOT_BITS] >> slot % SLOT_BITS & 1
    for word in range(words):
        alike = s.discharged[row + word] & ~s.visible[row + word] if hidden else ~s.discharged[row + word]
        if s.slot_twins[slot * words + word] & alike:
            return False
    return True


def take(s: Search, config: int, kind: int, slot: int) -> int:
    """Add the configuration after an operation: the open one in that slot, or one of crashed class ~slot."""
    now = s.now
    now.steps += 1
    before = s.state[config]
    state = after(s, kind, before)
    if state == UNKNOWN_STATE:
        return want(s, kind, before)
    if state == ILLEGAL_STATE:
        return FINISHED
    if now.configuration_count == now.capacity:
        return FULL
    child, overwrites, observed = write(s, config, slot, state), s.flags[kind] == OVERWRITE, 0
    for word in range(now.mask_words):
        bit = 1 << slot % SLOT_BITS if slot // SLOT_BITS == word else 0
        discharged = s.discharged[config * now.mask_words + word] | bit
        more = agree(s, state, word, s.observers[word] & ~discharged)
        if more < 0:
            return WANTED
        if overwrites:
            more |= s.overwrites[word]
        if now.texts and state == UNSEEN_NODE:
            more |= s.hideable[word] & ~s.overwrites[word]
        observed |= more & ~discharged
        s.discharged[child * now.mask_words + word] = discharged | more
        s.visible[child * now.mask_words + word] = s.visible[config * now.mask_words + word] | bit & s.hideable[word]
    s.unobserved[child] = 1 if observed == 0 and (slot < 0 or overwrites) else 0
    if (slot < 0 and observed == 0 and state == before) or covered(s, child):
        return FINISHED
    now.configuration_count += 1
    chain(s, child)
    enlist(s, config, child)
    return FINISHED


def write(s: Search, config: int, slot: int, state: int) -> int:
    """Store the configuration that follows another by an operation, but for its masks. It is not counted yet."""
    classes, child = s.now.class_count, s.now.configuration_count
    s.state[child] = state
    s.parent[child], s.moment[child] = config, s.now.event
    s.via[child] = s.slot_operation[slot] if slot >= 0 else slot
    for crash_class in range(classes):
        s.used[child * classes + crash_class] = s.used[config * classes + crash_class]
    if slot < 0:
        s.used[child * classes + ~slot] += 1
    return child


def agree(s: Search, state: int, word: int, observers: int) -> int:
    """Return which observers in that word of a mask are legal in the state, or -1 if the table does not know."""
    found = shift = 0
    while observers >> shift:
        if observers >> shift & 1:
            kind = s.slot_kind[word * SLOT_BITS + shift]
            reached = after(s, kind, state)
            if reached == UNKNOWN_STATE:
                want(s, kind, state)
                return -1
            if reached == state:
                found |= 1 << shift
        shift += 1
    return found


def enlist(s: Search, config: int, child: int) -> None:
    """File a new configuration as a survivor, for expansion, or both."""
    now = s.now
    word, target = now.returning_word, now.returning
    visible = s.visible[child * now.mask_words + word]
    if s.discharged[config * now.mask_words + word] & target:  # its parent survived: only a visible occurrence is new
        stays = visible & target != 0
        goes_on = not stays
    else:
        stays = s.discharged[child * now.mask_words + word] & target != 0
        goes_on = not stays or s.hideable[word] & ~visible & target != 0
    if stays:
        s.survivors[now.survivor_count] = child
        now.survivor_count += 1
    if goes_on:
        s.worklist[now.worklist_size] = child
        now.worklist_size += 1


def settle(s: Search) -> None:
    """Make the survivors the next frontier, without those that others cover, and cut it to the width."""
    now = s.now
    for place in range(now.survivor_count):
        config = s.survivors[place]
        s.discharged[config * now.mask_words + now.returning_word] &= ~now.returning
        s.visible[config * now.mask_words + now.returning_word] &= ~now.returning
        s.unobserved[config] = 0
    count = now.survivor_count
    for _ in range(2):  # each time in reverse, so that both earlier and later ones can cover
        now.generation += 1
        kept = 0
        for place in range(count - 1, -1, -1):
            config = s.survivors[place]
            if not covered(s, config):
                chain(s, config)
                s.frontier[kept] = config
                kept += 1
        for place in range(kept):
            s.survivors[place] = s.frontier[place]
        count = kept
    now.frontier_size = count
    now.widest = max(now.widest, count)
    if now.width and count > now.width:
        narrow(s)


def end_return(s: Search) -> None:
    """Free the slot of the operation that returned."""
    now = s.now
    word, others = now.returning_word, ~now.returning
    s.open[word] &= others
    s.observers[word] &= others
    s.overwrites[word] &= others
    s.hideable[word] &= others
    for slot in range(now.most_open):
        s.slot_twins[slot * now.mask_words + word] &= others
    now.returning = 0


def want(s: Search, kind: int, state: int) -> int:
    """Note which cell of the table is missing."""
    s.now.wanted_kind, s.now.wanted_state = kind, state
    return WANTED
