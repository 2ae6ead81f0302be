"""Infer from the reads of transactions which reads are flawed, and the dependencies between transactions. O(n).

A list shows all its earlier versions, so the longest read of a key gives its version order (Kingsbury and Alvaro,
"Elle", 2020). A write that no read orders is *unordered*: an append that no transaction saw, or any write of a
register. It comes after the last known version of its key, and after all readers of that version.
"""

from dataclasses import dataclass

from splitbrain.checkers.budget import interruptible
from splitbrain.checkers.history.columnar.codes import FAIL, INFO, OK
from splitbrain.checkers.kernels import shims as cython
from splitbrain.checkers.kernels.c_types import Bool, Word, Words, make_array

WRITE, READ, UNANSWERED = range(3)
WW, WR, RW, PROCESS, REALTIME, FREE = range(6)
"""Kinds of edges. A FREE edge is not a dependency: it leaves a barrier, or leads from a snapshot to its commit."""
FLAW_COUNT = 10
GARBAGE, DUPLICATE, FUTURE, REORDERED, INCOMPATIBLE, ROLLED_BACK, ABORTED, INTERMEDIATE, TORN, INTERNAL = range(
    FLAW_COUNT
)
NONE = -1
_PRIME, _MULTIPLIER, _LOW_HALF = 2**31 - 1, 2654435769, 2**32 - 1  # Fibonacci hashing within 63 bits


@cython.cclass
@dataclass(repr=False, eq=False)
class Table:
    """Transactions in order of their calls, and their steps, both numbered from 0."""

    are_lists: Bool
    keys: Word
    events: Words  # t for the call of transaction t, ~t for its return
    status: Words
    process: Words
    first_step: Words  # of each transaction, and the end of the last
    transaction: Words  # of each step
    action: Words
    key: Words
    first_value: Words  # of each step, and the end of the last
    values: Words  # after `resolve_writers`, a value that was read is the step that wrote it


@cython.cclass
@dataclass(repr=False, eq=False)
class Versions:
    """The facts that are inferred from a table. Every element is initially NONE."""

    previous: Words  # for each step: its transaction's previous write to the same key
    final: Words  # for each step: its transaction's last write to the same key
    seen: Words  # for each read: how many of its leading values are in the order of their writes
    flawed: Words  # 1 for a read that is wrong by itself
    unordered: Words  # 1 for a final write of a committed transaction that no read puts in order
    longest: Words  # for each key: the read that gives its version order
    committed: Words  # 1 for a transaction that was acknowledged, or one of whose writes was read
    flaw_read: Words  # for each kind of flaw: the first read that has it,
    flaw_other: Words  # and the step that it contradicts; for GARBAGE, the position of the value


@cython.cclass
@dataclass(repr=False, eq=False)
class Dependencies:
    """Edges between steps. ~key is the barrier between a key's last readers and its unordered writes."""

    before: Words
    after: Words
    kind: Words


@cython.ccall
def resolve_writers(table: Table, dirty: Bool) -> tuple[Word, Word]:
    """Replace each value that was read by the step that wrote it. Return two writes of the same value, or NONE twice.

    A failed transaction may be retried with the same values. If `dirty`, reads are attributed to the failed attempt.
    """
    action, key, first, values = table.action, table.key, table.first_value, table.values
    offsets = make_array(table.keys + 1, 1)  # one hash table per key, which stays in the CPU cache while it is in use
    for step in interruptible(range(len(action))):
        offsets[key[step] + 1] += 2 * (action[step] == WRITE)
    for number in interruptible(range(table.keys)):
        offsets[number + 1] += offsets[number]
    writers = make_array(offsets[table.keys], NONE)
    for step in interruptible(range(len(action))):
        if action[step] == WRITE:
            slot = find_slot(table, offsets, writers, step, values[first[step]])
            if writers[slot] == NONE or table.status[table.transaction[writers[slot]]] == FAIL:
                writers[slot] = step
            elif table.status[table.transaction[step]] != FAIL:
                return writers[slot], step
    for step in interruptible(range(len(action) if dirty else 0)):
        if action[step] == WRITE and table.status[table.transaction[step]] == FAIL:
            writers[find_slot(table, offsets, writers, step, values[first[step]])] = step
    for step in interruptible(range(len(action))):
        if action[step] == READ:
            for index in range(first[step], first[step + 1]):
                values[index] = writers[find_slot(table, offsets, writers, step, values[index])]
    return NONE, NONE


@cython.cfunc
def find_slot(table: Table, offsets: Words, writers: Words, step: Word, value: Word) -> Word:
    """Return the slot of `writers` that holds the write of the value to the step's key, or the free slot for it."""
    begin, end = offsets[table.key[step]], offsets[table.key[step] + 1]
    slot = begin + ((value % _PRIME * _MULTIPLIER & _LOW_HALF) * (end - begin) >> 32)
    while writers[slot] != NONE and table.values[table.first_value[writers[slot]]] != value:
        slot = slot + 1 if slot + 1 < end else begin
    return slot


@cython.ccall
def link_own_writes(table: Table, versions: Versions) -> None:
    """Fill in `previous` and `final` for each step, and mark the acknowledged transactions as committed."""
    latest = make_array(table.keys, NONE)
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


@cython.cfunc
def flag_read(versions: Versions, flaw: Word, read: Word, other: Word) -> None:
    """Mark a read as flawed, and store it as the example of that flaw if it is the first."""
    versions.flawed[read] = 1
    if versions.flaw_read[flaw] == NONE:
        versions.flaw_read[flaw], versions.flaw_other[flaw] = read, other


@cython.ccall
def flag_internal_reads(table: Table, versions: Versions) -> None:
    """Flag the reads that do not end with what their own transaction had written."""
    for read in interruptible(range(len(table.action))):
        if table.action[read] == READ:
            own, index = versions.previous[read], table.first_value[read + 1] - 1
            while own != NONE and index >= table.first_value[read] and table.values[index] == own:
                own = versions.previous[own] if table.are_lists else NONE
                index -= 1
            if own != NONE:
                flag_read(versions, INTERNAL, read, own)


@cython.ccall
def examine_reads(table: Table, versions: Versions, dirty: Bool) -> None:
    """Flag impossible reads, and move the writes whose order a read reveals to the front of its values.

    Those writes include the reader's own appends, except the ones at the end of the list, which it may have buffered.
    If `dirty`, consecutive appends of a transaction are represented by the last, so that it does not matter if others
    are missing. Also sets `seen` to the number of moved writes, and marks their transactions as committed.
    """
    values, transaction, previous = table.values, table.transaction, versions.previous
    read_by, latest = make_array(len(transaction), NONE), make_array(len(transaction), NONE)
    for read in interruptible(range(len(transaction))):
        if table.action[read] != READ:
            continue
        first, seen, end = table.first_value[read], 0, find_foreign_end(table, read)
        for index in range(first, table.first_value[read + 1]):
            write = values[index]
            if write == NONE:
                flag_read(versions, GARBAGE, read, index - first)
                continue
            writer, before = transaction[write], latest[versions.final[write]]
            if read_by[write] == read:
                flag_read(versions, DUPLICATE, read, write)
            elif table.status[writer] == FAIL:
                flag_read(versions, ABORTED, read, write)
            elif writer == transaction[read] and write > read:
                flag_read(versions, FUTURE, read, write)
                end = first
            elif before > write and read_by[before] == read:
                flag_read(versions, REORDERED, read, write)
            elif not dirty and table.are_lists and previous[write] != NONE and read_by[previous[write]] != read:
                if writer != transaction[read] or index < end:
                    flag_read(versions, TORN, read, write)
                end = first
            elif index < end:
                if dirty and seen and transaction[values[first + seen - 1]] == writer:
                    seen -= 1
                values[first + seen] = write
                versions.committed[writer] = 1
                seen += 1
            read_by[write], latest[versions.final[write]] = read, write
        versions.seen[read] = seen
        last = values[first + seen - 1] if seen else NONE
        if seen and transaction[last] != transaction[read] and read_by[versions.final[last]] != read:
            flag_read(versions, INTERMEDIATE, read, last)


@cython.cfunc
def find_foreign_end(table: Table, read: Word) -> Word:
    """Return the index after the last value of a read that another transaction wrote without failing."""
    end = table.first_value[read + 1]
    while end > table.first_value[read]:
        write = table.values[end - 1]
        writer = table.transaction[read if write == NONE else write]
        if writer != table.transaction[read] and table.status[writer] != FAIL:
            break
        end -= 1
    return end


@cython.ccall
def order_versions(table: Table, versions: Versions, dirty: Bool) -> None:
    """Find the longest read of each list, of which all others must be prefixes, and the writes that are not in it.

    A read that is not a prefix is flagged, and its `seen` is cut to the common part. If `dirty`, a read may end with an
    earlier append of the same transaction.
    """
    values, first, seen, longest = table.values, table.first_value, versions.seen, versions.longest
    for step in interruptible(range(len(seen))):
        key, other = table.key[step], longest[table.key[step]]
        if versions.final[step] == step:
            versions.unordered[step] = versions.committed[table.transaction[step]]
        elif table.are_lists and seen[step] > 0:
            is_tie: Bool = dirty and other != NONE and seen[step] == seen[other]
            is_later: Bool = is_tie and values[first[step] + seen[step] - 1] > values[first[other] + seen[other] - 1]
            if other == NONE or seen[step] > seen[other] or is_later:
                longest[key] = step
    for read in interruptible(range(len(seen) if table.are_lists else 0)):
        other = longest[table.key[read]]
        for index in range(seen[read]):
            write, other_write = values[first[read] + index], values[first[other] + index]
            is_earlier: Bool = write < other_write and table.transaction[write] == table.transaction[other_write]
            if write != other_write and not (dirty and is_earlier and index == seen[read] - 1):
                status, other_status = (
                    table.status[table.transaction[write]],
                    table.status[table.transaction[other_write]],
                )
                flag_read(versions, ROLLED_BACK if INFO in (status, other_status) else INCOMPATIBLE, read, other)
                seen[read] = index
                break
            versions.unordered[write] = NONE


@cython.cfunc
def append_dependency(dependencies: Dependencies, count: Word, before: Word, after: Word, kind: Word) -> Word:
    """Store a dependency at index `count`, and return the new count."""
    dependencies.before[count], dependencies.after[count], dependencies.kind[count] = before, after, kind
    return count + 1


@cython.ccall
def infer_from_reads(table: Table, versions: Versions, dependencies: Dependencies, first_reader: Words) -> Word:
    """Add the dependencies that reads reveal, and return their number.

    For each key, `first_reader` receives a read of the last known version whose transaction also writes the key. Such a
    read must bypass the key's barrier, through which its transaction would precede itself.
    """
    values, first, seen, final = table.values, table.first_value, versions.seen, versions.final
    count = 0
    for read in interruptible(range(len(seen))):
        key = table.key[read]
        longest = versions.longest[key]
        known = 0 if longest == NONE else seen[longest]
        for index in range(first[read] + 1, first[read] + known if read == longest else 0):
            count = append_dependency(dependencies, count, values[index - 1], values[index], WW)
        if seen[read] > 0:
            count = append_dependency(dependencies, count, values[first[read] + seen[read] - 1], read, WR)
        is_own: Bool = not table.are_lists and versions.previous[read] != NONE
        if seen[read] == NONE or seen[read] > known or versions.flawed[read] == 1 or is_own:
            continue
        if seen[read] < known:
            count = append_dependency(dependencies, count, read, values[first[longest] + seen[read]], RW)
        elif final[read] == NONE:
            count = append_dependency(dependencies, count, read, ~key, RW)
        elif first_reader[key] == NONE:
            first_reader[key] = read
        else:
            count = append_dependency(dependencies, count, read, final[first_reader[key]], RW)
    return count


@cython.ccall
def infer_from_unordered_writes(
    table: Table, versions: Versions, dependencies: Dependencies, first_reader: Words, count: Word
) -> Word:
    """Add the edges into each unordered write, and return the new number of dependencies."""
    for write in interruptible(range(len(table.key))):
        if versions.unordered[write] == 1:
            key = table.key[write]
            longest = versions.longest[key]
            count = append_dependency(dependencies, count, ~key, write, FREE)
            if first_reader[key] != NONE:
                count = append_dependency(dependencies, count, first_reader[key], write, RW)
            if longest != NONE:
                last = table.values[table.first_value[longest] + versions.seen[longest] - 1]
                count = append_dependency(dependencies, count, last, write, WW)
    return count


@cython.ccall
def infer_from_overwrites(table: Table, versions: Versions, dependencies: Dependencies, count: Word) -> Word:
    """Add rw edges from the readers of a register's value to a transaction that read and then overwrote it."""
    first_reader = make_array(len(table.key), NONE)
    for read in interruptible(range(len(table.key))):
        if versions.seen[read] == 1 and versions.flawed[read] != 1 and versions.final[read] != NONE:
            version = table.values[table.first_value[read]]
            if first_reader[version] == NONE:
                first_reader[version] = read
    for read in interruptible(range(len(table.key))):
        if versions.seen[read] != 1 or versions.flawed[read] == 1:
            continue
        first = first_reader[table.values[table.first_value[read]]]
        if first != NONE:
            count = append_dependency(dependencies, count, read, versions.final[first], RW)
            if versions.final[read] != NONE:
                count = append_dependency(dependencies, count, first, versions.final[read], RW)
    return count
