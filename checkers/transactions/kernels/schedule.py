"""Replay a schedule of transactions, independently of the graph that it came from. O(n).

A schedule has t where transaction t takes its snapshot, and ~t where it commits.
"""

from splitbrain.checkers.budget import interruptible
from splitbrain.checkers.history.columnar.codes import FAIL, OK
from splitbrain.checkers.kernels import shims as cython
from splitbrain.checkers.kernels.c_types import Bool, Word, Words, make_array
from splitbrain.checkers.transactions.kernels.dependencies import NONE, PROCESS, READ, WRITE, Table


@cython.ccall
def fill_schedule(order: Words, width: Word, committed: Words, schedule: Words, commits: Words) -> Word:
    """Convert an order of graph nodes to a schedule and a commit order. Return the number of commits."""
    length = count = 0
    for node in interruptible(order):
        transaction = node // width
        if transaction < len(committed) and committed[transaction] == 1:
            if node % width == 1:
                schedule[length] = transaction
                length += 1
            if node % width == width - 1:
                schedule[length], commits[count] = ~transaction, transaction
                length, count = length + 1, count + 1
    return count


@cython.ccall
def verify_outcomes_and_order(table: Table, schedule: Words, time: Word) -> Bool:
    """Return whether the schedule has every successful transaction and no failed one, and respects `time`.

    `time` is PROCESS, REALTIME or NONE.
    """
    count = len(table.status)
    snapshot, commit, latest = make_array(count, NONE), make_array(count, NONE), make_array(count, NONE)
    for index in interruptible(range(len(schedule))):
        event = schedule[index]
        if event >= 0 and snapshot[event] == NONE and table.status[event] != FAIL:
            snapshot[event] = index
        elif event < 0 and snapshot[~event] != NONE and commit[~event] == NONE:
            commit[~event] = index
        else:
            return False
    for event in interruptible(table.events):
        transaction = max(event, ~event)
        session = table.process[transaction] if time == PROCESS else 0
        if commit[transaction] == NONE:
            if table.status[transaction] == OK:
                return False
        elif event < 0:
            latest[session] = max(latest[session], commit[transaction])
        elif time != NONE and snapshot[transaction] < latest[session]:
            return False
    return True


@cython.ccall
def verify_snapshot_reads(table: Table, schedule: Words, has_write_conflicts: Bool) -> Bool:
    """Return whether every read shows its snapshot and its own writes, and no two writers of a key overlap.

    Without `has_write_conflicts`, they may overlap. Their key must then be read only by others, and only as empty.
    """
    position = make_array(len(table.key), NONE)  # of each write among those of its key
    writer, written, committed = make_array(table.keys, NONE), make_array(table.keys), make_array(table.keys)
    for event in interruptible(schedule):
        transaction = max(event, ~event)
        for step in range(table.first_step[transaction], table.first_step[transaction + 1]):
            key = table.key[step]
            if table.action[step] == WRITE and event < 0:
                writer[key], committed[key] = NONE, written[key]
            elif table.action[step] == WRITE:
                if has_write_conflicts and writer[key] != NONE and writer[key] != transaction:
                    return False
                writer[key], position[step] = transaction, written[key]
                written[key] += 1
            elif table.action[step] == READ and event >= 0:
                visible = written[key] if writer[key] == transaction else committed[key]
                first, end = table.first_value[step], table.first_value[step + 1]
                if end - first != (visible if table.are_lists else min(visible, 1)):
                    return False
                for index in range(first, end):
                    if table.values[index] == NONE or position[table.values[index]] != visible - (end - index):
                        return False
    return True


@cython.ccall
def verify_committed_reads(table: Table, commits: Words, seen: Words) -> Bool:
    """Return whether each read saw a version that exists by the time its own transaction commits."""
    position, commit_index, written = make_array(len(seen), NONE), make_array(len(seen), NONE), make_array(table.keys)
    for current in interruptible(range(len(commits))):
        transaction = commits[current]
        for step in range(table.first_step[transaction], table.first_step[transaction + 1]):
            commit_index[step] = current
            if table.action[step] == WRITE:
                position[step] = written[table.key[step]] if table.are_lists else 0
                written[table.key[step]] += 1
    for read in interruptible(range(len(seen))):
        for index in range(seen[read]):
            write = table.values[table.first_value[read] + index]
            if position[write] != index or commit_index[write] > commit_index[read]:
                return False
    return True


@cython.ccall
def verify_uncommitted_reads(table: Table, commits: Words, seen: Words, final: Words) -> Bool:
    """Return whether each read saw the writers of its key in commit order, and the final write of all but the last."""
    position, writers = make_array(len(seen), NONE), make_array(table.keys)
    for transaction in interruptible(commits):
        for step in range(table.first_step[transaction], table.first_step[transaction + 1]):
            if table.action[step] == WRITE:
                position[step] = writers[table.key[step]] if table.are_lists else 0
                writers[table.key[step]] += final[step] == step
    for read in interruptible(range(len(seen))):
        for index in range(seen[read]):
            write = table.values[table.first_value[read] + index]
            if position[write] != index or (index < seen[read] - 1 and final[write] != write):
                return False
    return True
