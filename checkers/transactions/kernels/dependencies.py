"""What the reads of transactions reveal: reads that are wrong by themselves, and who depends on whom. O(n).

A list shows all its earlier versions, so the longest read of a key is its version order (Kingsbury and Alvaro, "Elle",
2020). A write that no read puts in order is *unordered*: an append that nobody saw, or any write of a register. It
comes after the last known version of its key, and after all that read that version.
"""

from typing import NamedTuple

from splitbrain.checkers.budget import interruptible
from splitbrain.checkers.history.columnar.events import FAIL, INFO, OK
from splitbrain.checkers.jit.backend import Integers

WRITE, READ, UNANSWERED = range(3)
WW, WR, RW, PROCESS, REALTIME, FREE = range(6)
"""Kinds of edges. A FREE one is no dependency: it leaves a barrier, or leads from a snapshot to its commit."""
FLAWS = 10
GARBAGE, DUPLICATE, FUTURE, REORDERED, INCOMPATIBLE, ROLLED_BACK, ABORTED, INTERMEDIATE, TORN, INTERNAL = range(FLAWS)
NONE = -1
_PRIME, _MULTIPLIER = 2**31 - 1, 2654435769  # Fibonacci hashing within 63 bits


class Table(NamedTuple):
    """Transactions in order of their calls, and their steps, both numbered from 0."""

    are_lists: bool
    keys: int
    events: Integers  # t for the call of transaction t, ~t for its return
    status: Integers
    process: Integers
    first_step: Integers  # of each transaction, and the end of the last
    transaction: Integers  # of each step
    action: Integers
    key: Integers
    first_value: Integers  # of each step, and the end of the last
    values: Integers  # after `resolve`, a value that was read is the step that wrote it


class Versions(NamedTuple):
    """What is inferred from a table. Everything begins as NONE."""

    previous: Integers  # for each step: the write of its transaction to its key before it,
    final: Integers  # and the last one
    seen: Integers  # for each read: how many of its first values are in the order of their writes
    flawed: Integers  # 1 for a read that is wrong by itself
    unordered: Integers  # 1 for a final write of a committed transaction that no read puts in order
    longest: Integers  # for each key: the read that gives its version order
    committed: Integers  # 1 for a transaction that was acknowledged, or of which something was read
    flaw_read: Integers  # for each kind of flaw: the first read that has it,
    flaw_other: Integers  # and the step that it contradicts; for GARBAGE, the position of the value


class Dependencies(NamedTuple):
    """Edges between steps. ~key is the barrier between a key's last readers and its unordered writes."""

    before: Integers
    after: Integers
    kind: Integers


def resolve(table: Table, dirty: bool) -> tuple[int, int]:
    """Replace each value that was read by the step that wrote it. Return two writes of one value, or NONE twice.

    A transaction that failed may be repeated with the same values. If `dirty`, reads saw the attempt that failed.
    """
    action, key, first, values = table.action, table.key, table.first_value, table.values
    begins = [1] * (table.keys + 1)  # each key has a hash table of its own, which stays in the cache while it is in use
    for step in interruptible(range(len(action))):
        begins[key[step] + 1] += 2 * (action[step] == WRITE)
    for number in interruptible(range(table.keys)):
        begins[number + 1] += begins[number]
    writers = [NONE] * begins[-1]

    def slot_of(step: int, value: int) -> int:
        begin, end = begins[key[step]], begins[key[step] + 1]
        slot: int = begin + ((value % _PRIME * _MULTIPLIER & 0xFFFFFFFF) * (end - begin) >> 32)
        while writers[slot] != NONE and values[first[writers[slot]]] != value:
            slot = slot + 1 if slot + 1 < end else begin
        return slot

    for step in interruptible(range(len(action))):
        if action[step] == WRITE:
            slot = slot_of(step, values[first[step]])
            if writers[slot] == NONE or table.status[table.transaction[writers[slot]]] == FAIL:
                writers[slot] = step
            elif table.status[table.transaction[step]] != FAIL:
                return writers[slot], step
    for step in interruptible(range(len(action) if dirty else 0)):
        if action[step] == WRITE and table.status[table.transaction[step]] == FAIL:
            writers[slot_of(step, values[first[step]])] = step
    for step in interruptible(range(len(action))):
        if action[step] == READ:
            for place in range(first[step], first[step + 1]):
                values[place] = writers[slot_of(step, values[place])]
    return NONE, NONE


def link_own_writes(table: Table, versions: Versions) -> None:
    latest = [NONE] * table.keys
    for transaction in interruptible(range(len(table.status))):
        first, end = table.first_step[transaction], table.first_step[transaction + 1]
        if table.status[transaction] == OK:
            versions.committed[transaction] = 1
        for step in range(first, end):
            if latest[table.key[step]] >= first:
                versions.previous[step] = latest[table.key[step]]
            if table.action[step] == WRITE:
                latest[table.key[step]] = step
        for step in range(first, end):
            if latest[table.key[step]] >= first:
                versions.final[step] = latest[table.key[step]]


def flag(versions: Versions, flaw: int, read: int, other: int) -> None:
    versions.flawed[read] = 1
    if versions.flaw_read[flaw] == NONE:
        versions.flaw_read[flaw], versions.flaw_other[flaw] = read, other


def find_internal(table: Table, versions: Versions) -> None:
    """Flag the reads that do not end with what their own transaction had written."""
    for read in interruptible(range(len(table.action))):
        if table.action[read] == READ:
            own, place = versions.previous[read], table.first_value[read + 1] - 1
            while own != NONE and place >= table.first_value[read] and table.values[place] == own:
                own = versions.previous[own] if table.are_lists else NONE
                place -= 1
            if own != NONE:
                flag(versions, INTERNAL, read, own)


def examine_reads(table: Table, versions: Versions, dirty: bool) -> None:
    """Flag the reads of what cannot be read, and move the writes whose order each one shows to its front.

    These include the reader's own appends, except those at the end of the list, which it may have buffered. If `dirty`,
    consecutive appends of a transaction are represented by the last, so that it does not matter if others are missing.
    """
    values, transaction, previous = table.values, table.transaction, versions.previous
    read_by, latest = [NONE] * len(transaction), [NONE] * len(transaction)
    for read in interruptible(range(len(transaction))):
        if table.action[read] != READ:
            continue
        first, seen, end = table.first_value[read], 0, end_of_foreign(table, read)
        for place in range(first, table.first_value[read + 1]):
            write = values[place]
            if write == NONE:
                flag(versions, GARBAGE, read, place - first)
                continue
            writer, before = transaction[write], latest[versions.final[write]]
            if read_by[write] == read:
                flag(versions, DUPLICATE, read, write)
            elif table.status[writer] == FAIL:
                flag(versions, ABORTED, read, write)
            elif writer == transaction[read] and write > read:
                flag(versions, FUTURE, read, write)
                end = first
            elif before > write and read_by[before] == read:
                flag(versions, REORDERED, read, write)
            elif not dirty and table.are_lists and previous[write] != NONE and read_by[previous[write]] != read:
                if writer != transaction[read] or place < end:
                    flag(versions, TORN, read, write)
                end = first
            elif place < end:
                if dirty and seen and transaction[values[first + seen - 1]] == writer:
                    seen -= 1
                values[first + seen] = write
                versions.committed[writer] = 1
                seen += 1
            read_by[write], latest[versions.final[write]] = read, write
        versions.seen[read] = seen
        last = values[first + seen - 1] if seen else NONE
        if seen and transaction[last] != transaction[read] and read_by[versions.final[last]] != read:
            flag(versions, INTERMEDIATE, read, last)


def end_of_foreign(table: Table, read: int) -> int:
    """Return the index after the last value of a read that another transaction wrote without failing."""
    end: int = table.first_value[read + 1]
    while end > table.first_value[read]:
        write = table.values[end - 1]
        writer = table.transaction[read if write == NONE else write]
        if writer != table.transaction[read] and table.status[writer] != FAIL:
            break
        end -= 1
    return end


def order_versions(table: Table, versions: Versions, dirty: bool) -> None:
    """Find the longest read of each list, of which all others must be prefixes, and the writes that are not in it."""
    values, first, seen, longest = table.values, table.first_value, versions.seen, versions.longest
    for step in interruptible(range(len(seen))):
        key, other = table.key[step], longest[table.key[step]]
        if versions.final[step] == step:
            versions.unordered[step] = versions.committed[table.transaction[step]]
        elif table.are_lists and seen[step] > 0:
            is_tie = dirty and other != NONE and seen[step] == seen[other]
            is_later = is_tie and values[first[step] + seen[step] - 1] > values[first[other] + seen[other] - 1]
            if other == NONE or seen[step] > seen[other] or is_later:
                longest[key] = step
    for read in interruptible(range(len(seen) if table.are_lists else 0)):
        other = longest[table.key[read]]
        for place in range(seen[read]):
            mine, theirs = values[first[read] + place], values[first[other] + place]
            is_earlier = mine < theirs and table.transaction[mine] == table.transaction[theirs]
            if mine != theirs and not (dirty and is_earlier and place == seen[read] - 1):
                unsure = table.status[table.transaction[mine]], table.status[table.transaction[theirs]]
                flag(versions, ROLLED_BACK if INFO in unsure else INCOMPATIBLE, read, other)
                seen[read] = place
                break
            versions.unordered[mine] = NONE


def depend(found: Dependencies, count: int, before: int, after: int, kind: int) -> int:
    found.before[count], found.after[count], found.kind[count] = before, after, kind
    return count + 1


def of_reads(table: Table, versions: Versions, found: Dependencies, first_reader: Integers) -> int:
    """Add the dependencies that reads show, and return their number.

    `first_reader` gets, for each key, a read of its last known version whose transaction writes the key too. Through
    the barrier, that one would come before itself.
    """
    values, first, seen, final = table.values, table.first_value, versions.seen, versions.final
    count = 0
    for read in interruptible(range(len(seen))):
        key = table.key[read]
        longest = versions.longest[key]
        known = 0 if longest == NONE else seen[longest]
        for place in range(first[read] + 1, first[read] + known if read == longest else 0):
            count = depend(found, count, values[place - 1], values[place], WW)
        if seen[read] > 0:
            count = depend(found, count, values[first[read] + seen[read] - 1], read, WR)
        is_own = not table.are_lists and versions.previous[read] != NONE
        if seen[read] == NONE or seen[read] > known or versions.flawed[read] == 1 or is_own:
            continue
        if seen[read] < known:
            count = depend(found, count, read, values[first[longest] + seen[read]], RW)
        elif final[read] == NONE:
            count = depend(found, count, read, ~key, RW)
        elif first_reader[key] == NONE:
            first_reader[key] = read
        else:
            count = depend(found, count, read, final[first_reader[key]], RW)
    return count


def of_unordered(table: Table, versions: Versions, found: Dependencies, first_reader: Integers, count: int) -> int:
    """Add what comes before each unordered write, and return the new number of dependencies."""
    for write in interruptible(range(len(table.key))):
        if versions.unordered[write] == 1:
            key = table.key[write]
            longest = versions.longest[key]
            count = depend(found, count, ~key, write, FREE)
            if first_reader[key] != NONE:
                count = depend(found, count, first_reader[key], write, RW)
            if longest != NONE:
                last = table.values[table.first_value[longest] + versions.seen[longest] - 1]
                count = depend(found, count, last, write, WW)
    return count


def of_overwrites(table: Table, versions: Versions, found: Dependencies, count: int) -> int:
    """Add that the readers of a register's value come before a transaction that read it too and then replaced it."""
    first_reader = [NONE] * len(table.key)
    reads = [read for read in range(len(table.key)) if versions.seen[read] == 1 and versions.flawed[read] != 1]
    for read in interruptible(reads):
        version = table.values[table.first_value[read]]
        if versions.final[read] != NONE and first_reader[version] == NONE:
            first_reader[version] = read
    for read in interruptible(reads):
        first = first_reader[table.values[table.first_value[read]]]
        if first != NONE:
            count = depend(found, count, read, versions.final[first], RW)
            if versions.final[read] != NONE:
                count = depend(found, count, first, versions.final[read], RW)
    return count
