"""The store's defects: when each strikes, and what it does. None of them knows the workload."""

from __future__ import annotations

from collections.abc import Callable
from enum import Enum, auto
from typing import NamedTuple

from damaged_store.datatypes import State, execute, list_differing_keys
from damaged_store.replica import Change, Damage, Mode, Replica

HOT_CHANGE_COUNT = 10
"""A key is cold if none of this many newest changes touched it."""

MAX_INTACT_BYTES = 255
MANY_KEYS = 100
"""No run has so many keys unless it preloads them."""


class Moment(Enum):
    """When a defect strikes."""

    NEVER = auto()
    POWER_FAILURE = auto()
    WRITE_ERROR = auto()
    RECOVERY = auto()
    """The primary has read its log after a restart."""
    CATCH_UP = auto()
    """A follower has restarted, and asks for the log."""
    COMPACTION = auto()
    """This happens periodically, and needs no fault."""


class Occasion(NamedTuple):
    """The primary's replica, which has at least one change, and the changes that a restarted follower has missed."""

    replica: Replica
    missed: list[Change]


class Defect(NamedTuple):
    """`choose_damage` is asked at each `moment` until it returns some damage, so it strikes at most once.

    The defects without it are mistakes in writing the log, and leave the damage to the disk.
    """

    moment: Moment
    choose_damage: Callable[[Occasion], Damage | None] | None = None
    is_at_one_node: bool = False
    sync_interval: int = 1
    is_error_ignored: bool = False


def undo_last_update(occasion: Occasion) -> Damage | None:
    return _overwrite(occasion, occasion.replica.changes[-1].before)


def undo_one_key(occasion: Occasion) -> Damage | None:
    """Undo a part of the newest update that changed several keys, and the later updates of that part."""
    for change in reversed(occasion.replica.changes):
        if len(change.before) > 1:
            key = next(iter(change.before))
            return _overwrite(occasion, {key: change.before[key]})
    return None


def apply_again(occasion: Occasion) -> Damage | None:
    """Repeat the last update but one, since repeating the last would leave a register as it is."""
    changes = occasion.replica.changes
    if len(changes) < 2:
        return None
    state = dict(occasion.replica.state)
    execute(state, changes[-2].entry.request)
    return _overwrite(occasion, state)


def undo_dequeue(occasion: Occasion) -> Damage | None:
    for change in reversed(occasion.replica.changes):
        match change.entry.request:
            case ["dequeue", key]:
                element = change.before[key][0]
                return _overwrite(occasion, {key: [element, *occasion.replica.state[key]]})
    return None


def forget_tombstone(occasion: Occasion) -> Damage | None:
    """Bring back what was deleted last, unless the register has been written again."""
    state = occasion.replica.state
    for change in reversed(occasion.replica.changes):
        match change.entry.request:
            case ["erase", key] if state[key] is None:
                return _overwrite(occasion, change.before)
            case ["remove", key, element]:
                return _overwrite(occasion, {key: [*state[key], element]})
    return None


def cut_large_value(occasion: Occasion) -> Damage | None:
    """Keep only as much of one value as a length field of one byte allows."""
    for key, value in occasion.replica.state.items():
        if isinstance(value, str) and len(value) > MAX_INTACT_BYTES:
            return _overwrite(occasion, {key: value[:MAX_INTACT_BYTES]})
    return None


def prefer_older_write(occasion: Occasion) -> Damage | None:
    """Let the last value but one win in each register, as a replica might that resolves conflicts in its own way."""
    previous: State = {}
    for change in occasion.replica.changes:
        previous.update(change.before)
    state = occasion.replica.state
    return _overwrite(occasion, {key: value for key, value in previous.items() if None not in (value, state[key])})


def drop_one_of_many_keys(occasion: Occasion) -> Damage | None:
    """Lose the key at which a full page of the index is split."""
    keys = list(occasion.replica.state)
    if len(keys) <= MANY_KEYS:
        return None
    return _overwrite(occasion, {keys[MANY_KEYS // 2]: None})


def swap_keys(occasion: Occasion) -> Damage | None:
    state = occasion.replica.state
    if len(state) < 2:
        return None
    *_, one, other = state
    return _overwrite(occasion, {one: state[other], other: state[one]})


def drop_cold_key(occasion: Occasion) -> Damage | None:
    hot = {key for change in occasion.replica.changes[-HOT_CHANGE_COUNT:] for key in change.before}
    for key, value in occasion.replica.state.items():
        if value and key not in hot:
            return _overwrite(occasion, {key: None})
    return None


def keep_existing_keys(occasion: Occasion) -> Damage | None:
    """Let a follower learn of new keys, but keep its old values of the others."""
    old: State = {}
    for change in reversed(occasion.missed):
        old.update(change.before)
    return _overwrite(occasion, {key: value for key, value in old.items() if value is not None})


def shadow_updates(occasion: Occasion) -> Damage:
    """Let the recovered values win over later ones, as in an LSM tree whose sequence numbers start again."""
    return Damage(mode=Mode.SHADOWED, keys=list(occasion.replica.state))


def stop_applying(occasion: Occasion) -> Damage:
    return Damage(mode=Mode.FROZEN)


def refuse_updates(occasion: Occasion) -> Damage:
    return Damage(mode=Mode.READ_ONLY)


def refuse_reads_of_one_key(occasion: Occasion) -> Damage:
    oldest = next(iter(occasion.replica.state))
    return Damage(mode=Mode.UNREADABLE, keys=[oldest])


def _overwrite(occasion: Occasion, values: State) -> Damage | None:
    """Return the damage that sets these values, or None if that would change nothing."""
    state = occasion.replica.state
    keys = list_differing_keys(state, state | values)
    if not keys:
        return None
    return Damage(values=[(key, values[key]) for key in keys])


DEFECTS = {
    "none": Defect(Moment.NEVER),
    "late-sync": Defect(Moment.POWER_FAILURE, sync_interval=4),
    "ignored-write-error": Defect(Moment.WRITE_ERROR, is_error_ignored=True),
    "lost-tail": Defect(Moment.RECOVERY, undo_last_update),
    "torn-transaction": Defect(Moment.RECOVERY, undo_one_key),
    "applied-twice": Defect(Moment.RECOVERY, apply_again),
    "dequeued-comes-back": Defect(Moment.RECOVERY, undo_dequeue),
    "keys-swapped": Defect(Moment.RECOVERY, swap_keys),
    "update-shadowed": Defect(Moment.RECOVERY, shadow_updates),
    "read-only-for-good": Defect(Moment.RECOVERY, refuse_updates),
    "replica-misses-update": Defect(Moment.CATCH_UP, undo_last_update, is_at_one_node=True),
    "replica-keeps-old-values": Defect(Moment.CATCH_UP, keep_existing_keys, is_at_one_node=True),
    "replica-stops-applying": Defect(Moment.CATCH_UP, stop_applying, is_at_one_node=True),
    "replica-read-only": Defect(Moment.CATCH_UP, refuse_updates, is_at_one_node=True),
    "replica-cannot-read-key": Defect(Moment.CATCH_UP, refuse_reads_of_one_key, is_at_one_node=True),
    "replica-drops-cold-key": Defect(Moment.COMPACTION, drop_cold_key, is_at_one_node=True),
    "all-drop-cold-key": Defect(Moment.COMPACTION, drop_cold_key),
    "deleted-comes-back": Defect(Moment.RECOVERY, forget_tombstone),
    "replica-keeps-deleted": Defect(Moment.CATCH_UP, forget_tombstone, is_at_one_node=True),
    "large-value-cut": Defect(Moment.RECOVERY, cut_large_value),
    "replica-never-agrees": Defect(Moment.CATCH_UP, prefer_older_write, is_at_one_node=True),
    "one-of-many-keys-lost": Defect(Moment.RECOVERY, drop_one_of_many_keys),
}
