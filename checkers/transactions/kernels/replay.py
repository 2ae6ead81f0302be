"""Replay a schedule of transactions, without a look at the graph that it came from. O(n).

A schedule has t where transaction t takes its snapshot, and ~t where it commits.
"""

from splitbrain.checkers.budget import interruptible
from splitbrain.checkers.history.columnar.events import FAIL, OK
from splitbrain.checkers.jit.backend import Integers
from splitbrain.checkers.transactions.kernels.dependencies import NONE, PROCESS, READ, WRITE, Table


def fill(order: Integers, width: int, committed: Integers, schedule: Integers, commits: Integers) -> int:
    """Write the schedule that an order of nodes stands for, and its commits alone. Return the number of these."""
    moments = count = 0
    for node in interruptible(order):
        transaction = node // width
        if transaction < len(committed) and committed[transaction] == 1:
            if node % width == 1:
                schedule[moments] = transaction
                moments += 1
            if node % width == width - 1:
                schedule[moments], commits[count] = ~transaction, transaction
                moments, count = moments + 1, count + 1
    return count


def respects_replies(table: Table, schedule: Integers, time: int) -> bool:
    """Return whether all that succeeded and none that failed take place, in the order of PROCESS, REALTIME or NONE."""
    count = len(table.status)
    snapshot, commit, latest = [NONE] * count, [NONE] * count, [NONE] * count
    for moment, event in enumerate(interruptible(schedule)):
        if event >= 0 and snapshot[event] == NONE and table.status[event] != FAIL:
            snapshot[event] = moment
        elif event < 0 and snapshot[~event] != NONE and commit[~event] == NONE:
            commit[~event] = moment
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


def reads_snapshots(table: Table, schedule: Integers) -> bool:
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
                for place in range(first, end):
                    if table.values[place] == NONE or position[table.values[place]] != visible - (end - place):
                        return False
    return True


def reads_committed(table: Table, commits: Integers, seen: Integers) -> bool:
    """Return whether each read saw a version that these commits make before its own."""
    position, moment, written = [NONE] * len(seen), [NONE] * len(seen), [0] * table.keys
    for now, transaction in enumerate(interruptible(commits)):
        for step in range(table.first_step[transaction], table.first_step[transaction + 1]):
            moment[step] = now
            if table.action[step] == WRITE:
                position[step] = written[table.key[step]] if table.are_lists else 0
                written[table.key[step]] += 1
    for read in interruptible(range(len(seen))):
        for place in range(seen[read]):
            write = table.values[table.first_value[read] + place]
            if position[write] != place or moment[write] > moment[read]:
                return False
    return True


def reads_uncommitted(table: Table, commits: Integers, seen: Integers, final: Integers) -> bool:
    """Return whether each read saw the writers of its key in the order of these commits, all but the last finished."""
    position, writers = [NONE] * len(seen), [0] * table.keys
    for transaction in interruptible(commits):
        for step in range(table.first_step[transaction], table.first_step[transaction + 1]):
            if table.action[step] == WRITE:
                position[step] = writers[table.key[step]] if table.are_lists else 0
                writers[table.key[step]] += final[step] == step
    for read in interruptible(range(len(seen))):
        for place in range(seen[read]):
            write = table.values[table.first_value[read] + place]
            if position[write] != place or (place < seen[read] - 1 and final[write] != write):
                return False
    return True
