"""The changes of names and attributes that are not durable yet, under both models of a file system.

ext4 collects changes in a *transaction*, and commits them all at once. One number describes that: `committed`.

POSIX promises only that the sync of a directory saves the changes of its entries, and the sync of an inode saves the
changes of its attributes. A record stays in the journal until it is durable in that sense too, and is then *retired*. A
record is never retired before the records that it depends on, so undoing all remaining records always leaves a
well-formed tree:

- A change of a name, or of an inode's attributes, depends on the earlier changes of the same.
- The removal of a directory depends on the earlier changes in it. Else a file that was moved out would vanish.
- A move to another directory depends on all earlier changes of the directory hierarchy. Else there could be a cycle, or
  the file could end up in a directory that does not exist.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Hashable, Iterable, Sequence
from dataclasses import dataclass
from itertools import takewhile
from random import Random
from typing import NamedTuple

from .inodes import Attributes, Directory, Inode

_HIERARCHY = "hierarchy"
_ATTRIBUTES = "attributes"


class NameChange(NamedTuple):
    """A name that refers to another inode than before. None means that the name does not exist."""

    directory: Directory
    name: bytes
    old: Inode | None
    new: Inode | None


@dataclass(slots=True)
class Record:
    """One operation, which survives completely or not at all."""

    sequence: int
    time: float
    description: bytes
    """Empty if it is not worth reporting."""
    names: Sequence[NameChange]
    old_attributes: tuple[Inode, Attributes] | None
    topics: set[Hashable]
    """What it changes."""
    needs: set[Hashable]
    """It depends on all earlier records with one of these topics."""
    held_size: int
    """The size of the deleted data that is kept for its sake."""

    def undo(self) -> None:
        """Restore the names or the attributes."""
        for change in reversed(self.names):
            change.directory.set_entry(change.name, change.old)
        if self.old_attributes is not None:
            inode, attributes = self.old_attributes
            inode.attributes = attributes


class Journal:
    """The changes of names and attributes that are not durable yet.

    `release` is called for the former owner of each changed name, once the change can no longer be undone.
    """

    def __init__(self, clock: Callable[[], float], release: Callable[[Inode], None]) -> None:
        self._clock = clock
        self._release = release
        self.sequence = self.committed = 0
        self.transaction = 1
        """The number of the transaction that the next commit ends."""
        self.opened_at: float | None = None
        """When that transaction got its first change."""
        self.records: OrderedDict[int, Record] = OrderedDict()
        self.held_size = 0
        self._by_topic: dict[Hashable, OrderedDict[int, Record]] = {}
        self._joined: list[tuple[int, int]] = []

    def open_transaction(self) -> int:
        """Note a change, and return the number of its transaction."""
        if self.opened_at is None:
            self.opened_at = self._clock()
            self._joined.clear()
        return self.transaction

    def advance(self) -> int:
        """Return the next sequence number. Changes that a file logs by itself take one too."""
        self.open_transaction()
        self.sequence += 1
        return self.sequence

    def join(self, earlier: int) -> None:
        """Have the latest change survive whenever that earlier one does, unless that is committed already."""
        if earlier > self.committed:
            self._joined.append((earlier, self.sequence))

    def commit(self) -> None:
        """Make everything durable on ext4."""
        self.committed = self.sequence
        self.opened_at = None
        self.transaction += 1

    def draw_last_commit(self, random: Random) -> int:
        """Return a sequence number up to which ext4 may have committed by itself."""
        last = random.choice((self.sequence, random.randint(self.committed, self.sequence)))
        for earlier, later in self._joined:
            if earlier <= last < later:
                last = later
        return last

    def add_names(self, description: bytes, changes: Sequence[NameChange]) -> int:
        """Record changes that have just been made, and return their sequence number."""
        directories = {change.directory for change in changes}
        needs: set[Hashable] = {(change.directory, change.name) for change in changes}
        topics = needs | directories
        if any(isinstance(inode, Directory) for change in changes for inode in (change.old, change.new)):
            topics.add(_HIERARCHY)
        if len(directories) > 1:
            needs.add(_HIERARCHY)
        removed = [change.old for change in changes if change.old is not None and not change.old.name_count]
        needs.update(inode for inode in removed if isinstance(inode, Directory))
        held_size = sum(inode.size for inode in removed)
        self._add(Record(self.advance(), self._clock(), description, changes, None, topics, needs, held_size))
        return self.sequence

    def add_attributes(self, inode: Inode, old: Attributes) -> None:
        """Record that the attributes have just been changed."""
        topic = (inode, _ATTRIBUTES)
        held_size = sum(map(len, old.extended.values()))
        self._add(Record(self.advance(), self._clock(), b"", (), (inode, old), {inode, topic}, {topic}, held_size))

    def sync(self, inode: Inode) -> None:
        """Make durable what POSIX promises after a sync of that inode."""
        if inode in self._by_topic:
            self.retire(self._by_topic[inode].values())

    def retire(self, records: Iterable[Record]) -> None:
        """Make the records durable in both models, with all that they depend on."""
        pending = list(records)
        for record in pending:
            self._remove(record)
        while pending:
            record = pending.pop()
            self.committed = max(self.committed, record.sequence)
            for topic in record.needs:
                earlier = list(takewhile(record.sequence.__gt__, self._by_topic.get(topic, ())))
                for needed in [self.records[sequence] for sequence in earlier]:
                    self._remove(needed)
                    pending.append(needed)
            for change in record.names:
                if change.old is not None:
                    self._release(change.old)

    def undo_all(self) -> list[Record]:
        """Undo the records that are not retired, and return them in their order. It releases nothing."""
        undone = list(self.records.values())
        for record in reversed(undone):
            record.undo()
            self._remove(record)
        self.commit()
        return undone

    def get_oldest(self) -> Record:
        """Return the first record of a journal that is not empty."""
        return next(iter(self.records.values()))

    def _add(self, record: Record) -> None:
        self.records[record.sequence] = record
        self.held_size += record.held_size
        for topic in record.topics:
            self._by_topic.setdefault(topic, OrderedDict())[record.sequence] = record

    def _remove(self, record: Record) -> None:
        del self.records[record.sequence]
        self.held_size -= record.held_size
        for topic in record.topics:
            del self._by_topic[topic][record.sequence]
            if not self._by_topic[topic]:
                del self._by_topic[topic]
