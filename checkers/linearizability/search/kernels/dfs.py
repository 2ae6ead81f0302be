"""The depth-first search on integers: Lowe's (2017), as in Porcupine, with three reductions.

- A read that is legal is linearized immediately, without alternatives.
- Of equivalent pending operations, the operation that returns first is linearized first.
- Indeterminate operations are tried last, and only the oldest of each kind.

The remaining events form a linked list. Node n + 1 is event n, and node 0 is both ends. A configuration is cached by
its state and a 62-bit hash of the linearized operations. A collision could hide a linearization, but cannot cause a
wrong verdict, since the Wing-Gong search confirms every counterexample.
"""

from dataclasses import dataclass

from splitbrain.checkers.kernels import shims as cython
from splitbrain.checkers.kernels.c_types import Object, Word, Words
from splitbrain.checkers.linearizability.search.kernels.bytecode import ILLEGAL_STATE, execute_program
from splitbrain.checkers.linearizability.search.kernels.transitions import IRRELEVANT, OBSERVER
from splitbrain.checkers.linearizability.search.kernels.vector_set import (
    DRAFT,
    LENGTH,
    has_space,
    intern_draft,
    mix_bits,
)

DEPTH, HASH, CLASSES, FURTHEST, ENDED, SCANNED, STOP, REGISTERS = range(
    8
)  # FURTHEST: the latest return ever to be next
READS, UPDATES, CRASHED, NOTHING = range(4)  # what is being tried in a configuration
FOUND, FAILED = 1, 2  # how it ENDED
MAX_SCANNED = 1 << 22  # nodes after which `run_steps` returns early


@cython.cclass
@dataclass(repr=False, eq=False)
class DfsArrays:
    """The complete state of a depth-first search, so that it can be paused and resumed."""

    scalars: Words
    events: Words
    flags: Words  # of each kind
    # of each node
    earlier: Words
    later: Words
    # of each operation
    kind: Words
    call: Words  # a node
    ret: Words  # a node; 0 if it crashed
    next_equivalent: Words  # the next crashed operation of its kind, or -1
    # of each class of crashed operations
    oldest: Words  # the oldest that is not linearized, or -1
    # of each depth
    state: Words
    phase: Words
    cursor: Words  # the last node tried, or the next class
    first_return: Words
    taken: Words


@cython.ccall
@cython.boundscheck(True)
def build_event_list(dfs: DfsArrays, newest: Words) -> None:
    """Build the linked list of events and the classes of indeterminate operations. `newest` is -1 for each kind."""
    for event in range(len(dfs.events)):
        if dfs.events[event] < 0:
            dfs.ret[~dfs.events[event]] = event + 1
        else:
            dfs.call[dfs.events[event]] = event + 1
    for event in range(len(dfs.events)):
        operation = max(dfs.events[event], ~dfs.events[event])
        kind = dfs.kind[operation]
        if dfs.flags[kind] == IRRELEVANT:
            continue
        if dfs.ret[operation]:
            dfs.earlier[event + 1] = dfs.earlier[0]
            unlift(dfs, event + 1)
            continue
        if newest[kind] < 0:
            dfs.oldest[dfs.scalars[CLASSES]] = operation
            dfs.scalars[CLASSES] += 1
        else:
            dfs.next_equivalent[newest[kind]] = operation
        newest[kind], dfs.next_equivalent[operation] = operation, -1


@cython.ccall
def run_steps(dfs: DfsArrays, seen: Words, code: Words, states: Words, max_steps: Word) -> Word:
    """Run the search with the bytecode of a built-in model, and return the steps taken. Stops if a pool is full."""
    steps = dfs.scalars[SCANNED] = 0
    while steps < max_steps and dfs.scalars[SCANNED] < MAX_SCANNED and has_space(seen) and has_space(states):
        operation = choose_operation(dfs)
        if operation < 0:
            break
        try_operation(
            dfs, seen, operation, execute_program(code, states, dfs.kind[operation], dfs.state[dfs.scalars[DEPTH]])
        )
        steps += 1
    return steps


@cython.ccall
def run_model_steps(dfs: DfsArrays, seen: Words, step: Object, max_steps: Word) -> None:
    """Like `run_steps`, with a Python function from a kind and a state to the next state, which may set STOP."""
    steps = dfs.scalars[SCANNED] = dfs.scalars[STOP] = 0
    while steps < max_steps and dfs.scalars[SCANNED] < MAX_SCANNED and has_space(seen) and not dfs.scalars[STOP]:
        operation = choose_operation(dfs)
        if operation < 0:
            break
        try_operation(dfs, seen, operation, step(dfs.kind[operation], dfs.state[dfs.scalars[DEPTH]]))
        steps += 1


@cython.cfunc
def choose_operation(dfs: DfsArrays) -> Word:
    """Return the next operation to try, after backtracking as far as necessary; or set ENDED and return -1."""
    scalars = dfs.scalars
    while dfs.later[0]:
        depth = scalars[DEPTH]
        phase = dfs.phase[depth]
        scalars[SCANNED] += 1
        if phase <= UPDATES:
            node = dfs.cursor[depth] = dfs.later[dfs.cursor[depth]]
            operation = dfs.events[node - 1]
            if operation < 0:
                dfs.phase[depth], dfs.cursor[depth], dfs.first_return[depth] = phase + 1, 0, node
                scalars[FURTHEST] = max(scalars[FURTHEST], node)
            elif (dfs.flags[dfs.kind[operation]] == OBSERVER) == (phase == READS):
                return operation
        elif phase == CRASHED and dfs.cursor[depth] < scalars[CLASSES]:
            operation = dfs.oldest[dfs.cursor[depth]]
            dfs.cursor[depth] += 1
            if operation >= 0 and dfs.call[operation] < dfs.first_return[depth]:
                return operation
        elif depth:
            backtrack(dfs)
        else:
            break
    scalars[ENDED] = FAILED if dfs.later[0] else FOUND
    return -1


@cython.cfunc
def try_operation(dfs: DfsArrays, seen: Words, operation: Word, state: Word) -> None:
    """Linearize the operation, unless it is illegal or leads to a cached configuration.

    `state` is the state after it. For an update, the equivalent one that returns first is taken instead. A legal read
    rules out all alternatives at this depth.
    """
    if state == ILLEGAL_STATE:
        return
    depth, draft = dfs.scalars[DEPTH], seen[DRAFT]
    if dfs.phase[depth] == READS:
        dfs.phase[depth] = NOTHING
    elif dfs.phase[depth] == UPDATES:
        operation = find_earliest_equivalent(dfs, operation)
    seen[draft + LENGTH], seen[draft], seen[draft + 1] = 2, dfs.scalars[HASH] ^ hash_operation(operation), state
    if intern_draft(seen) != draft:
        return
    if dfs.ret[operation]:
        lift(dfs, dfs.call[operation])
        lift(dfs, dfs.ret[operation])
    else:
        dfs.oldest[dfs.cursor[depth] - 1] = dfs.next_equivalent[operation]
    dfs.taken[depth], dfs.scalars[HASH], dfs.scalars[DEPTH] = operation, seen[draft], depth + 1
    dfs.state[depth + 1], dfs.phase[depth + 1], dfs.cursor[depth + 1] = state, READS, 0


@cython.cfunc
def backtrack(dfs: DfsArrays) -> None:
    """Undo the operation that was linearized last."""
    depth = dfs.scalars[DEPTH] = dfs.scalars[DEPTH] - 1
    operation = dfs.taken[depth]
    dfs.scalars[HASH] ^= hash_operation(operation)
    if dfs.ret[operation]:
        unlift(dfs, dfs.ret[operation])
        unlift(dfs, dfs.call[operation])
    else:
        dfs.oldest[dfs.cursor[depth] - 1] = operation


@cython.cfunc
def find_earliest_equivalent(dfs: DfsArrays, operation: Word) -> Word:
    """Return the pending operation of the same kind that returns first."""
    node = dfs.later[0]
    while dfs.events[node - 1] >= 0:
        other = dfs.events[node - 1]
        if dfs.kind[other] == dfs.kind[operation] and dfs.ret[other] < dfs.ret[operation]:
            operation = other
        node = dfs.later[node]
        dfs.scalars[SCANNED] += 1
    return operation


@cython.cfunc
def hash_operation(operation: Word) -> Word:
    """Return a pseudo-random hash of an operation's number."""
    return mix_bits(mix_bits(operation + 1))


@cython.cfunc
def lift(dfs: DfsArrays, node: Word) -> None:
    """Remove a node from the event list, keeping its links for `unlift`."""
    dfs.later[dfs.earlier[node]], dfs.earlier[dfs.later[node]] = dfs.later[node], dfs.earlier[node]


@cython.cfunc
def unlift(dfs: DfsArrays, node: Word) -> None:
    """Put a node back into the event list."""
    dfs.later[dfs.earlier[node]] = dfs.earlier[dfs.later[node]] = node
