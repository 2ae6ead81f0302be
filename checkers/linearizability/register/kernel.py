"""The inner loops of the register engine. `zones` explains the algorithm.

An operation is its index in call order, a value is a number, and INIT stands for the operation that wrote the initial
value. `call` and `ret` hold the ranks of each operation's call and return.
"""

from splitbrain.checkers.kernels import shims as cython
from splitbrain.checkers.kernels.c_types import Bool, Word, Words

READ, WRITE, CAS = 0, 1, 2
NONE, INIT, MANY = -1, -2, -3
NEVER = 1 << 62
BEFORE_ALL = -1

# Status codes. After a failure, `culprits` begins with the operations that caused it; after OVERLAP or NESTED, with the
# two chains.
OK, NOT_UNIQUE, NEVER_WRITTEN, CONSUMED_TWICE, CAS_CYCLE, CHAIN_ORDER, OVERLAP, NESTED = 0, 1, 2, 3, 4, 5, 6, 7


@cython.ccall
def link_values(
    kind: Words, old: Words, new: Words, ret: Words, initial: Word,
    producer: Words, consumer: Words, needed: Words, stack: Words, culprits: Words,
) -> Word:  # fmt: skip
    """Find the operation that wrote each observed value, and the cas that replaced it. Return a status code.

    `needed[value]` becomes 1 + the index of an operation that observed the value.
    """
    for operation in range(len(kind)):
        if kind[operation] != READ:
            value = new[operation]
            producer[value] = operation if producer[value] == NONE else MANY
    producer[initial] = INIT if producer[initial] == NONE else MANY
    depth = 0
    for operation in range(len(kind)):
        value = NONE
        if kind[operation] == READ:
            value = new[operation]
        elif kind[operation] == CAS and ret[operation] != NEVER:
            value = old[operation]
            if consumer[value] != NONE:
                culprits[0], culprits[1] = consumer[value], operation
                return CONSUMED_TWICE if producer[value] != MANY else NOT_UNIQUE
            consumer[value] = operation
        if value != NONE and needed[value] == 0:
            needed[value] = 1 + operation
            stack[depth] = value
            depth += 1
    while depth:
        depth -= 1
        value = stack[depth]
        source = producer[value]
        if source == NONE:
            culprits[0] = needed[value] - 1
            return NEVER_WRITTEN
        if source == MANY:
            return NOT_UNIQUE
        if source != INIT and kind[source] == CAS and ret[source] == NEVER:
            before = old[source]
            if consumer[before] != NONE and consumer[before] != source:
                culprits[0], culprits[1] = consumer[before], source
                culprits[2] = needed[value] - 1
                return CONSUMED_TWICE if producer[before] != MANY else NOT_UNIQUE
            consumer[before] = source
            if needed[before] == 0:
                needed[before] = 1 + source
                stack[depth] = before
                depth += 1
    return OK


@cython.ccall
def find_extreme_readers(kind: Words, new: Words, call: Words, ret: Words, first: Words, last: Words) -> None:
    """Find, for each value, the reader that returned first and the one that was called last."""
    for operation in range(len(kind)):
        if kind[operation] == READ:
            value = new[operation]
            if first[value] == NONE or ret[operation] < ret[first[value]]:
                first[value] = operation
            last[value] = operation  # operations are in order of their calls


@cython.ccall
def build_chains(
    kind: Words, new: Words, call: Words, ret: Words, initial: Word,
    producer: Words, consumer: Words, needed: Words, first: Words, last: Words,
    start: Words, low: Words, high: Words, culprits: Words,
) -> Word:  # fmt: skip
    """Build the chains, each from a blind write or INIT through the cas that follow. Return their number, or ~status.

    `low` is the operation of a chain that returned first, and `high` the one that was called last, or INIT. `needed`
    becomes negative for the values on a chain.
    """
    count = 0
    for begin in range(-1, len(kind)):
        if begin == -1:
            operation, value = INIT, initial
            is_unobserved: Bool = needed[initial] == 0
        else:
            if kind[begin] != WRITE:
                continue
            operation, value, is_unobserved = begin, new[begin], needed[new[begin]] == 0
            if (is_unobserved and ret[begin] == NEVER) or (not is_unobserved and producer[value] != begin):
                continue
        start[count] = operation
        earliest, latest = operation, operation
        while True:
            if operation >= 0:
                if latest >= 0 and ret[operation] < call[latest]:
                    culprits[0], culprits[1] = operation, latest
                    return ~CHAIN_ORDER
                if latest < 0 or call[operation] > call[latest]:
                    latest = operation
                if earliest >= 0 and ret[operation] < ret[earliest]:
                    earliest = operation
            if is_unobserved:
                break
            needed[value] = -1
            if first[value] >= 0:
                if latest >= 0 and ret[first[value]] < call[latest]:
                    culprits[0], culprits[1] = first[value], latest
                    return ~CHAIN_ORDER
                if earliest >= 0 and ret[first[value]] < ret[earliest]:
                    earliest = first[value]
                if latest < 0 or call[last[value]] > call[latest]:
                    latest = last[value]
            operation = consumer[value]
            if operation == NONE:
                break
            value = new[operation]
            is_unobserved = needed[value] == 0
        low[count], high[count] = earliest, latest
        count += 1
    for value in range(len(needed)):
        if needed[value] > 0:
            culprits[0] = needed[value] - 1
            culprits[1] = value
            return ~CAS_CYCLE
    return count


@cython.ccall
def compute_zones(
    count: Word, call: Words, ret: Words, low: Words, high: Words, earliest: Words, latest: Words
) -> None:
    """Store the first return and the last call of every chain, its zone."""
    for chain in range(count):
        earliest[chain] = BEFORE_ALL if low[chain] == INIT else ret[low[chain]]
        latest[chain] = BEFORE_ALL if high[chain] == INIT else call[high[chain]]


@cython.ccall
def check_forward_zones(forwards: Words, earliest: Words, latest: Words, culprits: Words) -> Word:
    """Return OVERLAP if two forward chains, in order of `earliest`, must be current at the same time."""
    for index in range(1, len(forwards)):
        if earliest[forwards[index]] < latest[forwards[index - 1]]:
            culprits[0], culprits[1] = forwards[index - 1], forwards[index]
            return OVERLAP
    return OK


@cython.ccall
def check_backward_zones(
    order: Words, forwards: Words, earliest: Words, latest: Words,
    major: Words, minor: Words, culprits: Words,
) -> Word:  # fmt: skip
    """Return NESTED if a backward zone lies inside a forward zone. Otherwise store the sort keys of a witness.

    `order` holds the backward chains by `latest`. With m for `earliest` and M for `latest`, the keys are (2m, 0) for a
    forward chain, (2m of the forward chain, 1 + M) for a backward chain that comes right after a forward one, and
    (2M + 1, 0) for all others.
    """
    index = -1
    for chain in forwards:
        major[chain], minor[chain] = 2 * earliest[chain], 0
    for chain in order:
        while index + 1 < len(forwards) and earliest[forwards[index + 1]] < latest[chain]:
            index += 1
        major[chain], minor[chain] = 2 * latest[chain] + 1, 0
        if index >= 0:
            holder = forwards[index]
            if latest[holder] > earliest[chain]:
                culprits[0], culprits[1] = chain, holder
                return NESTED
            if latest[holder] > latest[chain]:
                major[chain], minor[chain] = 2 * earliest[holder], 1 + latest[chain]
    return OK


@cython.ccall
def group_reads(kind: Words, new: Words, offset: Words, grouped: Words) -> None:
    """Group the reads by value, in order of calls. Group v ends at `offset[v]`, where group v + 1 begins."""
    for operation in range(len(kind)):
        if kind[operation] == READ:
            offset[new[operation] + 1] += 1
    for value in range(1, len(offset)):
        offset[value] += offset[value - 1]
    for operation in range(len(kind)):
        if kind[operation] == READ:
            grouped[offset[new[operation]]] = operation
            offset[new[operation]] += 1


@cython.ccall
def write_witness(
    order: Words, start: Words, initial: Word, new: Words, consumer: Words, needed: Words,
    offset: Words, grouped: Words, witness: Words,
) -> Word:  # fmt: skip
    """Write the chains in `order` to `witness`, each update followed by its readers. Return the length."""
    count = 0
    for chain in order:
        operation = start[chain]
        value = initial if operation == INIT else new[operation]
        while True:
            if operation >= 0:
                witness[count] = operation
                count += 1
            if needed[value] == 0:
                break
            for index in range(offset[value - 1] if value else 0, offset[value]):
                witness[count] = grouped[index]
                count += 1
            operation = consumer[value]
            if operation == NONE:
                break
            value = new[operation]
    return count


@cython.ccall
def replay_witness(
    witness: Words, count: Word, kind: Words, old: Words, new: Words, call: Words, ret: Words,
    initial: Word, linearized: Words,
) -> Word:  # fmt: skip
    """Return -1 if the witness is a linearization, or else the first wrong operation. Does not use the chains."""
    state, latest = initial, BEFORE_ALL
    for index in range(count):
        operation = witness[index]
        if linearized[operation] or ret[operation] < latest:
            return operation
        linearized[operation] = 1
        latest = max(latest, call[operation])
        if kind[operation] == READ and new[operation] != state:
            return operation
        if kind[operation] == CAS and old[operation] != state:
            return operation
        state = new[operation]
    for missing in range(len(kind)):
        if ret[missing] != NEVER and linearized[missing] == 0:
            return missing
    return -1
