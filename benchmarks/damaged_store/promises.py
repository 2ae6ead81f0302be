"""What each workload promises about stored data, and so which updates a wrong value harms.

A wrong value does harm if some requests would now get a reply that the workload forbids. Whether any client sends them
is what the benchmark measures. In case of doubt, only the key's newest update is named, so that the loss of an
unacknowledged one never counts.

The order of updates is that of the log. A lost write therefore counts even if clients cannot tell, because it
overlapped the previous one: a workload could have avoided the overlap.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Sequence
from typing import NamedTuple

from damaged_store.datatypes import Key, State, balances, members, read_lock, total
from damaged_store.replica import Entry


class Deviation(NamedTuple):
    """A key whose value differs between two states, with the updates that led to the intended one."""

    key: Key
    intended: State
    actual: State
    updates: Sequence[Entry]
    delivered: Collection[object]
    """If the key is a queue, the elements that any node handed to a client during the whole run."""


def find_overwritten(deviation: Deviation) -> Sequence[Entry]:
    """Return the newest update, for a workload in which a read must show exactly the intended value."""
    return deviation.updates[-1:]


def find_outvoted(deviation: Deviation) -> Sequence[Entry]:
    """Return the newest update of an eventually consistent register, unless the actual value may have won instead."""
    written = [entry.request[2] for entry in deviation.updates if entry.request[0] == "write"]
    is_erased = deviation.intended.get(deviation.key) is None
    may_have_won = deviation.actual.get(deviation.key) in written and not (is_erased and len(written) == 1)
    return [] if may_have_won else find_overwritten(deviation)


def find_undelivered(deviation: Deviation) -> Sequence[Entry]:
    """Return the enqueues whose elements are gone. An element that another replica has delivered is not lost."""
    missing = set(members(deviation.intended, deviation.key)) - set(members(deviation.actual, deviation.key))
    lost = missing.difference(deviation.delivered)
    enqueues = [entry for entry in deviation.updates if entry.request[0] == "enqueue"]
    return [entry for entry in enqueues if entry.request[-1] in lost]


def find_undelivered_or_repeated(deviation: Deviation) -> Sequence[Entry]:
    """Also return the newest dequeue or enqueue if the queue has an element that it should not have."""
    surplus = Counter(members(deviation.actual, deviation.key)) - Counter(members(deviation.intended, deviation.key))
    harmed = list(find_undelivered(deviation))
    if surplus:
        harmed += find_overwritten(deviation)
    return harmed


def find_reissued(deviation: Deviation) -> Sequence[Entry]:
    """Return the newest update if its identifier will be issued again. Identifiers may be skipped."""
    has_gone_back = total(deviation.actual, deviation.key) < total(deviation.intended, deviation.key)
    return find_overwritten(deviation) if has_gone_back else []


def find_unfenced(deviation: Deviation) -> Sequence[Entry]:
    """Return the newest update if a token will be issued again, or if the wrong owner can release the lock.

    A lock that only loses its holder looks as if a lease had expired, which fencing tokens allow.
    """
    intended_holder, intended_token = read_lock(deviation.intended, deviation.key)
    holder, token = read_lock(deviation.actual, deviation.key)
    is_harmed = token < intended_token or holder not in (None, intended_holder)
    return find_overwritten(deviation) if is_harmed else []


def find_unbalanced(deviation: Deviation) -> Sequence[Entry]:
    """Return the newest transfer if the total is wrong. Losing or repeating a whole transfer keeps the total."""
    is_unbalanced = sum(balances(deviation.actual).values()) != 0
    return find_overwritten(deviation) if is_unbalanced else []


class Promise(NamedTuple):
    """Which updates a deviation harms, and whether the workload has any request that only reads."""

    find_harmed: Callable[[Deviation], Sequence[Entry]]
    has_reads: bool = True
    is_eventual: bool = False
    """Whether only the state at the end counts, in which the replicas must also agree."""


PROMISES = {
    "register": Promise(find_overwritten),
    "cas-register": Promise(find_overwritten),
    "eventual-register": Promise(find_outvoted, is_eventual=True),
    "set": Promise(find_overwritten),
    "set-full": Promise(find_overwritten),
    # No defect only reorders a queue, so FIFO needs no rule of its own.
    "queue": Promise(find_undelivered_or_repeated, has_reads=False),
    "total-queue": Promise(find_undelivered_or_repeated, has_reads=False),
    "at-least-once-queue": Promise(find_undelivered, has_reads=False),
    "counter": Promise(find_overwritten),
    "unique-ids": Promise(find_reissued, has_reads=False),
    "lock": Promise(find_unfenced, has_reads=False),
    "bank": Promise(find_unbalanced),
    "log": Promise(find_overwritten),
    "list-append": Promise(find_overwritten),
    "rw-register": Promise(find_overwritten),
    "predicate": Promise(find_overwritten),
    "watch": Promise(find_overwritten),
    "scan": Promise(find_overwritten),
    "feed": Promise(find_overwritten),
}
