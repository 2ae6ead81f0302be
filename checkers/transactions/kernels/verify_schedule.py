"""Replay a schedule of transactions, independently of the graph that it came from. O(n).

A schedule has t where transaction t takes its snapshot, and ~t where it commits.
"""

from splitbrain.checkers.budget import interruptible
from splitbrain.checkers.history.columnar.events import FAIL, OK
from splitbrain.checkers.jit.python_backend import Integers
from splitbrain.checkers.transactions.kernels.read_flaws_and_dependencies import NONE, PROCESS, READ, WRITE, Table


def fill_schedule(order: Integers, width: int, committed: Integers, schedule: Integers, commits: Integers) -> int:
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


def verify_outcomes_and_order(table: Table, schedule: Integers, time: int) -> bool:
    """Return whether the schedule has every successful transaction and no failed one, and respects `time`.

    `time` is PROCESS, REALTIME or NONE.
    """
    count = len(table.status)
    snapshot, commit, latest = [NONE] * count, [NONE] * count, [NONE] * count
    for index, event in enumerate(interruptible(schedule)):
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


def verify_snapshot_reads(table: Table, schedule: Integers) -> bool:
    """Return whether every read shows its snapshot and its own writes, and no two writers of a key overlap."""
    position = [NONE] * len(table.key)  # of each write among those of its key
    writer, written, committed = [NONE] * table.keys, [0] * table.keys, [0] * table.keys
    for event in interruptible(schedule):
        transaction = max(event, ~event)
        for step in range(table.first_step[transaction], table.first_step[transaction + 1]):
            key = table.key[step]
            if table.action[step] == WRITE and event < 0:
                writer[key], committed[key] = NONE, written[key]
            elif table.action[step] == WRITE:
                if writer[key] != NONE and writer[key] != transaction:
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


def verify_committed_reads(table: Table, commits: Integers, seen: Integers) -> bool:
    """Return whether each read saw a version that exists by the time its own transaction commits."""
    position, commit_index, written = [NONE] * len(seen), [NONE] * len(seen), [0] * table.keys
    for current, transaction in enumerate(interruptible(commits)):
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


def verify_uncommitted_reads(table: Table, commits: Integers, seen: Integers, final: Integers) -> bool:
    """Return whether each read saw the writers of its key in commit order, and the final write of all but the last."""
    position, writers = [NONE] * len(seen), [0] * table.keys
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
