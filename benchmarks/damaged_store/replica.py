"""The entries of the store's log, and the state that a node derives from them. Nothing here does I/O.

Damage is an entry too. It therefore survives restarts, as a damaged file would, and can be replayed after the run.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from enum import StrEnum
from typing import Any, NamedTuple

from damaged_store.datatypes import Key, Request, State, execute, is_update, list_differing_keys, list_read_keys

PRIMARY = "n1"


class Mode(StrEnum):
    """How a node behaves once it is damaged."""

    NORMAL = "normal"
    FROZEN = "frozen"
    """It acknowledges updates, but does not apply them."""
    SHADOWED = "shadowed"
    """As `FROZEN`, for some keys."""
    READ_ONLY = "read-only"
    UNREADABLE = "unreadable"
    """It refuses reads of some keys."""


class Damage(NamedTuple):
    """What a defect does to `node`, or to all if that is None: wrong `values`, or a `mode` with its `keys`."""

    values: Sequence[tuple[Key, object]] = ()
    mode: Mode = Mode.NORMAL
    keys: Sequence[Key] = ()
    node: str | None = None


class Entry(NamedTuple):
    """Either an update or damage. Its `id` is never reused, even if the entry is lost."""

    id: str
    request: Request = ()
    damage: Damage | None = None


class Change(NamedTuple):
    """An update that changed something: its index in the log, and the previous value of each key that it changed."""

    entry: Entry
    log_index: int
    before: State


def decode_entry(fields: Sequence[Any]) -> Entry:
    """Return the entry that JSON has turned into a list."""
    entry_id, request, damage = fields
    if damage is None:
        return Entry(entry_id, request)
    values, mode, keys, node = damage
    return Entry(entry_id, damage=Damage(values, Mode(mode), keys, node))


class Replica:
    """One node's copy of the data."""

    def __init__(self, node: str, entries: Iterable[Entry] = ()) -> None:
        self.node = node
        self.log: list[Entry] = []
        self.changes: list[Change] = []
        self.state: State = {}
        self.intended: State = {}
        """What the state would be if the last entry had done no damage."""
        self._damage = Damage()
        for entry in entries:
            self.apply(entry)

    def apply(self, entry: Entry) -> object:
        """Apply the next entry of the log, and return the reply if it is an update."""
        self.log.append(entry)
        self.intended = dict(self.state)
        if entry.damage is None:
            return self._apply_update(entry)
        if entry.damage.node in (None, self.node):
            self._damage = entry.damage
            self.state.update(entry.damage.values)
        return None

    def is_refused(self, request: Request) -> bool:
        if is_update(request):
            return self._damage.mode is Mode.READ_ONLY
        if self._damage.mode is Mode.UNREADABLE:
            return any(key in self._damage.keys for key in list_read_keys(self.state, request))
        return False

    def list_updates(self, key: Key) -> list[Entry]:
        """Return the updates that changed the key, or should have, from the oldest to the newest."""
        return [change.entry for change in self.changes if key in change.before]

    def _apply_update(self, entry: Entry) -> object:
        reply = execute(self.intended, entry.request)
        before = {key: self.state.get(key) for key in list_differing_keys(self.state, self.intended)}
        if before:
            self.changes.append(Change(entry, len(self.log) - 1, before))
        for key in before:
            if not self._is_stuck(key):
                self.state[key] = self.intended[key]
        return reply

    def _is_stuck(self, key: Key) -> bool:
        if self._damage.mode is Mode.SHADOWED:
            return key in self._damage.keys
        return self._damage.mode is Mode.FROZEN
