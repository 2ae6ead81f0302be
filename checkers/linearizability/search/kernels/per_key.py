"""The search of one key after the other, so that a history of many small keys is decided in one call.

Keys come smallest first. The operations of a key are numbered consecutively, in order of their calls. On integers,
interpreted or compiled, like the kernel.
"""

from splitbrain.checkers.history.columnar.strings import BEGIN, END, ROW, SHAPE
from splitbrain.checkers.linearizability.search.kernels.arrays import SLOT_BITS, Integers, Search
from splitbrain.checkers.linearizability.search.kernels.frontier import CRAMPED, FINISHED, FULL, LIVE, advance, start
from splitbrain.checkers.linearizability.search.kernels.string_trie import ROOT, clear, has_room, plant, walk
from splitbrain.checkers.linearizability.search.kernels.transitions import IRRELEVANT, OBSERVER, OVERWRITE
from splitbrain.checkers.linearizability.search.kernels.witness import linearize

BRIEF, BRIEF_TEXTS = 1, 4  # steps per event of the first pass, which keeps all configurations


def fill(s: Search, flags: Integers, footprints: Integers, kind: Integers, key: Integers, events: Integers) -> None:
    """Store what is known of each kind, the kind and key of each operation, and the events."""
    for number in range(len(flags)):
        s.flags[number], s.footprint[number], s.class_of_kind[number] = flags[number], footprints[number], LIVE
    share(s, kind, key, events)


def share(s: Search, kind: Integers, key: Integers, events: Integers) -> None:
    """Group operations and events by key, the smallest key first."""
    keys = s.now.keys
    if keys == 1:
        for operation in range(len(kind)):
            s.kind[operation] = kind[operation]
        for place in range(len(events)):
            s.all_events[place] = events[place]
        s.first_operation[1], s.first_event[1] = len(kind), len(events)
        return
    rank, new = s.ordered, s.next_alike  # arrays not in use yet
    rank_keys(rank, new, key, keys)
    # element k + 2 counts key k; summed up, element k + 1 is where key k starts, and filling moves it to the end of k
    first_operation, first_event = s.first_operation, s.first_event
    for operation in range(len(kind)):
        first_operation[rank[key[operation]] + 2] += 1
    for code in events:
        first_event[rank[key[code if code >= 0 else ~code]] + 2] += 1
    for place in range(1, keys + 1):
        first_operation[place + 1] += first_operation[place]
        first_event[place + 1] += first_event[place]
    for operation in range(len(kind)):
        mine = rank[key[operation]] + 1
        new[operation] = first_operation[mine]
        s.kind[new[operation]] = kind[operation]
        first_operation[mine] += 1
    for code in events:
        operation = code if code >= 0 else ~code
        mine = rank[key[operation]] + 1
        s.all_events[first_event[mine]] = new[operation] if code >= 0 else ~new[operation]
        first_event[mine] += 1


def rank_keys(rank: Integers, sizes: Integers, key: Integers, keys: int) -> None:
    """Write the place of each key in order of size, and of first calls if sizes are equal."""
    for operation in range(len(key)):
        rank[key[operation]] += 1
    for number in range(keys):
        sizes[rank[number]] += 1
    smaller = 0
    for size in range(len(key)):
        count = sizes[size]
        sizes[size] = smaller
        smaller += count
    for number in range(keys):
        size = rank[number]
        rank[number] = sizes[size]
        sizes[size] += 1


def run(s: Search) -> int:
    """Continue the current pass, and go on to the next key whenever there is a linearization."""
    now = s.now
    while now.key < now.keys:
        if not now.key_begun:
            status = begin_key(s)
            if status != FINISHED:
                return status
        if not now.pass_begun:
            start(s)
        status = advance(s)
        if status != FINISHED:
            return status
        linearize(s)
        now.key += 1
        now.key_begun = 0
    return FINISHED


def begin_key(s: Search) -> int:
    """Prepare a key for its first pass."""
    now = s.now
    if now.texts:
        if not plant_texts(s):
            return CRAMPED
        now.initial = walk(s, ROOT, now.initial_text, now.initial_text_end)
    prepare(s)
    if now.most_open > now.slots:
        return FULL
    now.width, now.pass_limit = 0, now.steps + (BRIEF_TEXTS if now.texts else BRIEF) * now.event_count
    now.key_begun, now.pass_begun = 1, 0
    return FINISHED


def plant_texts(s: Search) -> bool:
    """Build a trie of the texts that the key's gets returned, and locate those it put. Return false without room."""
    rows = s.rows
    clear(s)
    first, end = s.first_operation[s.now.key], s.first_operation[s.now.key + 1]
    for operation in range(first, end):
        kind = s.kind[operation]
        row = ROW * kind
        s.flags[kind], s.class_of_kind[kind] = s.shape_flags[rows[row + SHAPE]], LIVE
        if s.flags[kind] == OBSERVER:
            if not has_room(s, rows[row + END] - rows[row + BEGIN]):
                return False
            s.text[kind] = plant(s, rows[row + BEGIN], rows[row + END])
    for operation in range(first, end):
        kind = s.kind[operation]
        if s.flags[kind] == OVERWRITE:
            s.text[kind] = walk(s, ROOT, rows[ROW * kind + BEGIN], rows[ROW * kind + END])
    return True


def prepare(s: Search) -> None:
    """Select the relevant events, and determine the deadline or the crash class of each operation."""
    now = s.now
    count = 0
    for place in range(s.first_event[now.key], s.first_event[now.key + 1]):
        code = s.all_events[place]
        operation = code if code >= 0 else ~code
        if s.flags[s.kind[operation]] != IRRELEVANT:
            s.events[count] = code
            s.deadline[operation] = -1 if code >= 0 else count
            count += 1
    classes = opened = most = 0
    for place in range(count):
        code = s.events[place]
        if code < 0:
            opened -= 1
        elif s.deadline[code] >= 0:
            s.crash_class[code] = LIVE
            opened += 1
            most = max(most, opened)
        else:
            kind = s.kind[code]
            if s.class_of_kind[kind] < 0:
                s.class_of_kind[kind] = classes
                s.class_kind[classes] = kind
                classes += 1
            s.crash_class[code] = s.class_of_kind[kind]
    for crash_class in range(classes):
        s.class_of_kind[s.class_kind[crash_class]] = LIVE
    now.event_count, now.class_count, now.most_open = count, classes, most
    now.mask_words = (most + SLOT_BITS - 1) // SLOT_BITS
