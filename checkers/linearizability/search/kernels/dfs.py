"""The depth-first search on integers, interpreted or compiled: Lowe's (2017), as in Porcupine, with three rules.

- A read that agrees is taken at once, without alternatives.
- Of open operations of one kind, the one that returns first is taken first.
- Crashed operations are tried last, and only the oldest of each kind.

The events that remain are a linked list; node n + 1 is event n, and node 0 is both ends. Configurations are remembered
by their state and a 62-bit hash of the operations taken. A collision could hide a linearization, but not cause a wrong
verdict, since the reference search confirms every refutation.
"""

from typing import NamedTuple

from splitbrain.checkers.linearizability.search.kernels.arrays import Integers
from splitbrain.checkers.linearizability.search.kernels.bytecode import ILLEGAL_STATE, execute
from splitbrain.checkers.linearizability.search.kernels.transitions import IRRELEVANT, OBSERVER
from splitbrain.checkers.linearizability.search.kernels.vector_set import DRAFT, LENGTH, has_space, intern, mix

DEPTH, HASH, CLASSES, FURTHEST, ENDED, SCANNED, REGISTERS = range(7)  # FURTHEST: the latest return that was ever next
READS, UPDATES, CRASHED, NOTHING = range(4)  # what is being tried in a configuration
FOUND, FAILED = 1, 2  # how it ENDED
MOST_SCANNED = 1 << 22  # nodes, after which `descend` returns early


class Descent(NamedTuple):
    now: Integers
    events: Integers
    flags: Integers  # of each kind
    # of each node
    earlier: Integers
    later: Integers
    # of each operation
    kind: Integers
    call: Integers  # a node
    back: Integers  # a node; 0 if it crashed
    next_alike: Integers  # the next crashed operation of its kind, or -1
    # of each class of crashed operations
    oldest: Integers  # that was not taken, or -1
    # of each depth
    state: Integers
    phase: Integers
    cursor: Integers  # the last node tried, or the next class
    first_return: Integers
    taken: Integers


def link(d: Descent, newest: Integers) -> None:
    """Build the list and the classes. `newest` has -1 for each kind."""
    for place in range(len(d.events)):
        if d.events[place] < 0:
            d.back[~d.events[place]] = place + 1
        else:
            d.call[d.events[place]] = place + 1
    for place in range(len(d.events)):
        operation = max(d.events[place], ~d.events[place])
        kind = d.kind[operation]
        if d.flags[kind] == IRRELEVANT:
            continue
        if d.back[operation]:
            d.earlier[place + 1] = d.earlier[0]
            restore(d, place + 1)
            continue
        if newest[kind] < 0:
            d.oldest[d.now[CLASSES]] = operation
            d.now[CLASSES] += 1
        else:
            d.next_alike[newest[kind]] = operation
        newest[kind], d.next_alike[operation] = operation, -1


def descend(d: Descent, seen: Integers, code: Integers, states: Integers, most_steps: int) -> int:
    """Search with the programs of a built-in model, and return the number of steps. Stops if a pool is full."""
    steps = d.now[SCANNED] = 0
    while steps < most_steps and d.now[SCANNED] < MOST_SCANNED and has_space(seen) and has_space(states):
        operation = choose(d)
        if operation < 0:
            break
        follow(d, seen, operation, execute(code, states, d.kind[operation], d.state[d.now[DEPTH]]))
        steps += 1
    return steps


def choose(d: Descent) -> int:
    """Return the next operation to try, after backtracking as far as necessary; -1 if the search has ended."""
    now = d.now
    while d.later[0]:
        depth = now[DEPTH]
        phase = d.phase[depth]
        now[SCANNED] += 1
        if phase <= UPDATES:
            node = d.cursor[depth] = d.later[d.cursor[depth]]
            operation: int = d.events[node - 1]
            if operation < 0:
                d.phase[depth], d.cursor[depth], d.first_return[depth] = phase + 1, 0, node
                now[FURTHEST] = max(now[FURTHEST], node)
            elif (d.flags[d.kind[operation]] == OBSERVER) == (phase == READS):
                return operation
        elif phase == CRASHED and d.cursor[depth] < now[CLASSES]:
            operation = d.oldest[d.cursor[depth]]
            d.cursor[depth] += 1
            if operation >= 0 and d.call[operation] < d.first_return[depth]:
                return operation
        elif depth:
            backtrack(d)
        else:
            break
    now[ENDED] = FAILED if d.later[0] else FOUND
    return -1


def follow(d: Descent, seen: Integers, operation: int, state: int) -> None:
    """Take the chosen operation, unless it is illegal or leads to a known configuration."""
    if state == ILLEGAL_STATE:
        return
    depth, draft = d.now[DEPTH], seen[DRAFT]
    if d.phase[depth] == READS:
        d.phase[depth] = NOTHING
    elif d.phase[depth] == UPDATES:
        operation = most_urgent_twin(d, operation)
    seen[draft + LENGTH], seen[draft], seen[draft + 1] = 2, d.now[HASH] ^ mark(operation), state
    if intern(seen) != draft:
        return
    if d.back[operation]:
        lift(d, d.call[operation])
        lift(d, d.back[operation])
    else:
        d.oldest[d.cursor[depth] - 1] = d.next_alike[operation]
    d.taken[depth], d.now[HASH], d.now[DEPTH] = operation, seen[draft], depth + 1
    d.state[depth + 1], d.phase[depth + 1], d.cursor[depth + 1] = state, READS, 0


def backtrack(d: Descent) -> None:
    depth = d.now[DEPTH] = d.now[DEPTH] - 1
    operation = d.taken[depth]
    d.now[HASH] ^= mark(operation)
    if d.back[operation]:
        restore(d, d.back[operation])
        restore(d, d.call[operation])
    else:
        d.oldest[d.cursor[depth] - 1] = operation


def most_urgent_twin(d: Descent, operation: int) -> int:
    node = d.later[0]
    while d.events[node - 1] >= 0:
        other = d.events[node - 1]
        if d.kind[other] == d.kind[operation] and d.back[other] < d.back[operation]:
            operation = other
        node = d.later[node]
        d.now[SCANNED] += 1
    return operation


def mark(operation: int) -> int:
    return mix(mix(operation + 1))


def lift(d: Descent, node: int) -> None:
    d.later[d.earlier[node]], d.earlier[d.later[node]] = d.later[node], d.earlier[node]


def restore(d: Descent, node: int) -> None:
    d.later[d.earlier[node]] = d.earlier[d.later[node]] = node
