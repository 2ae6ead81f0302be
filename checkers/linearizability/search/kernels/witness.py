"""The linearization that a surviving configuration stands for. On integers, interpreted or compiled, like the kernel.

The path from the first configuration to the survivor is followed along the events once more. The configurations say
what took place visibly, and when. Overwrites that nobody saw and reads that agreed were only discharged, and are given
their places here. Until then they wait in the first `unplaced` elements of `slot_operation`.
"""

from splitbrain.checkers.linearizability.search.kernels.arrays import Search
from splitbrain.checkers.linearizability.search.kernels.frontier import LIVE
from splitbrain.checkers.linearizability.search.kernels.string_trie import UNSEEN_NODE
from splitbrain.checkers.linearizability.search.kernels.transitions import OBSERVER, OVERWRITE, after


def linearize(s: Search) -> None:
    """Write the order that the first survivor stands for."""
    now, order = s.now, s.order
    uses = trail(s)
    begin = s.first_operation[now.key]
    end, state = begin, now.initial
    for crash_class in range(now.class_count):
        s.first_alike[crash_class] = -1
    unplaced = use = 0
    for moment in range(now.event_count):
        while use < uses and s.moment[s.worklist[use]] == moment:
            operation = s.via[s.worklist[use]]
            use += 1
            if operation < 0:
                operation = dequeue(s, ~operation)
            if s.flags[s.kind[operation]] == OVERWRITE:
                end, unplaced = place_hidden(s, end, unplaced)
            order[end] = operation
            end += 1
            state = after(s, s.kind[operation], state)
            end, unplaced = place_idle(s, end, unplaced, state)
        code = s.events[moment]
        if code >= 0 and s.crash_class[code] != LIVE:
            enqueue(s, code)
        elif code >= 0 and not s.effective[code]:
            s.slot_operation[unplaced] = code
            end, unplaced = place_idle(s, end, unplaced + 1, state)
    s.ordered[now.key] = end - begin


def trail(s: Search) -> int:
    """Store the configurations on the path to the first survivor in the worklist, and return their number."""
    uses = 0
    config = s.frontier[0]
    while s.parent[config] >= 0:
        s.worklist[uses] = config
        uses += 1
        if s.via[config] >= 0:
            s.effective[s.via[config]] = 1
        config = s.parent[config]
    for place in range(uses // 2):
        mirror = uses - 1 - place
        s.worklist[place], s.worklist[mirror] = s.worklist[mirror], s.worklist[place]
    return uses


def enqueue(s: Search, operation: int) -> None:
    """Append a crashed operation to the queue of its class."""
    crash_class = s.crash_class[operation]
    s.next_alike[operation] = -1
    if s.first_alike[crash_class] < 0:
        s.first_alike[crash_class] = operation
    else:
        s.next_alike[s.last_alike[crash_class]] = operation
    s.last_alike[crash_class] = operation


def dequeue(s: Search, crash_class: int) -> int:
    """Remove and return the crashed operation of the class that was called first."""
    operation: int = s.first_alike[crash_class]
    s.first_alike[crash_class] = s.next_alike[operation]
    return operation


def place_hidden(s: Search, end: int, unplaced: int) -> tuple[int, int]:
    """Place the open overwrites that nobody sees, just before one that hides them."""
    left = 0
    for place in range(unplaced):
        operation = s.slot_operation[place]
        if s.flags[s.kind[operation]] == OVERWRITE:
            s.order[end] = operation
            end += 1
        else:
            s.slot_operation[left] = operation
            left += 1
    return end, left


def place_idle(s: Search, end: int, unplaced: int, state: int) -> tuple[int, int]:
    """Place the open reads that agree with the state, and appends where the text is unseen."""
    left = 0
    for place in range(unplaced):
        operation = s.slot_operation[place]
        kind = s.kind[operation]
        idle = s.flags[kind] == OBSERVER or (s.flags[kind] != OVERWRITE and s.now.texts and state == UNSEEN_NODE)
        if idle and after(s, kind, state) == state:
            s.order[end] = operation
            end += 1
        else:
            s.slot_operation[left] = operation
            left += 1
    return end, left
