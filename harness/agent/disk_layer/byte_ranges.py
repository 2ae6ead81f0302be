"""A set of byte offsets, stored as ranges. All ranges include their start and exclude their end."""

from __future__ import annotations

from bisect import bisect_left, bisect_right


class ByteRanges:
    """Disjoint ranges that do not touch each other."""

    def __init__(self) -> None:
        self._bounds: list[int] = []
        """Starts at even positions and ends at odd ones, in ascending order."""

    def add(self, start: int, end: int) -> None:
        """Include the range."""
        self._assign(start, end, is_included=True)

    def remove(self, start: int, end: int) -> None:
        """Exclude the range."""
        self._assign(start, end, is_included=False)

    def find_gaps(self, start: int, end: int) -> list[tuple[int, int]]:
        """Return the parts of the range that are not included."""
        first, last = bisect_right(self._bounds, start), bisect_left(self._bounds, end)
        bounds = [start, *self._bounds[first:last], end][first % 2 :]
        return list(zip(bounds[::2], bounds[1::2], strict=False))

    def _assign(self, start: int, end: int, *, is_included: bool) -> None:
        first, last = bisect_left(self._bounds, start), bisect_right(self._bounds, end)
        self._bounds[first:last] = [bound for bound, at in ((start, first), (end, last)) if at % 2 != is_included]
