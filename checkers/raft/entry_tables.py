"""Log entries as reconstructed from traces: their terms, and whether two records agree on an entry.

Memory grows with the number of terms, and with the number of entries that some node may still apply.
"""

from array import array

from splitbrain.checkers.raft.trace_reader import TraceError

_MAX_INDEX_GAP = 1 << 20
_PRUNE_BATCH_SIZE = 1 << 16
_SPARE_CAPACITY = 1 << 10


class TermStarts:
    """The first index of each term. A term has one leader, so a log's last entry determines the terms of all others."""

    def __init__(self) -> None:
        self._starts: dict[int, tuple[int, int]] = {}

    def begin(self, term: int, index: int, previous: int | None) -> None:
        """Record that the first entry of `term` is at `index`, after an entry of the term `previous`."""
        if previous is not None and previous < term:
            self._starts.setdefault(term, (index, previous))

    def at(self, index: int, last_term: int | None) -> int | None:
        """Return the term of the entry at `index` in a log that ends in `last_term`; None if unknown.

        The time is linear in the number of terms between the two entries.
        """
        term = last_term
        while term:
            start = self._starts.get(term)
            if start is None:
                return None
            if index >= start[0]:
                return term
            term = start[1]
        return term


class FirstSeenTable:
    """For each log index, two integers (such as term and hash) from its first record, and that record's place."""

    def __init__(self) -> None:
        self._first_index = 0
        self._columns = (array("q"), array("q"), array("q"))

    def add_or_find_conflict(self, index: int, first: int, second: int, place: int) -> tuple[int, int, int] | None:
        """Store the integers if the index is new. If different ones are stored, return them and their place. O(1).

        A forgotten index is ignored. Raises TraceError for an index far beyond all others.
        """
        firsts, seconds, places = self._columns
        position = index - self._first_index
        if position < 0:
            return None  # in every node's snapshot
        if position >= len(firsts):
            self._grow(position)
        if firsts[position] == first and seconds[position] == second:
            return None
        if places[position]:
            return firsts[position], seconds[position], places[position]
        firsts[position], seconds[position], places[position] = first, second, place
        return None

    def at(self, index: int) -> tuple[int, int]:
        """Return the two integers stored for the index, or (0, 0) if there are none."""
        firsts, seconds, _ = self._columns
        position = index - self._first_index
        return (firsts[position], seconds[position]) if 0 <= position < len(firsts) else (0, 0)

    def place(self, index: int) -> int:
        """Return the place of the first record about the entry; 0 if there is none."""
        position = index - self._first_index
        return self._columns[2][position] if 0 <= position < len(self._columns[2]) else 0

    def forget(self, until: int) -> None:
        """Drop the entries before `until`, but only once there are more than _PRUNE_BATCH_SIZE of them."""
        if until - self._first_index > _PRUNE_BATCH_SIZE:
            for column in self._columns:
                del column[: until - self._first_index]
            self._first_index = until

    def _grow(self, position: int) -> None:
        """Extend the columns with zeros past `position`. Raises TraceError if that would skip too many entries."""
        missing = position + 1 - len(self._columns[0])
        if missing > _MAX_INDEX_GAP:
            raise TraceError(
                f"entry {self._first_index + position} is recorded, but none of the {missing - 1} before it"
            )
        for column in self._columns:
            column.frombytes(bytes(column.itemsize * (missing + _SPARE_CAPACITY)))
