"""Store the small integers of a history as strings of many sizes, and recognize strings that come back damaged.

17003 becomes `v17003x` and some hexadecimal digits, which no protocol has to escape. The size and the digits follow
from the integer alone, so a shrunk run writes the same strings. The digits do not repeat, so a misplaced block shows.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Collection, Sequence
from hashlib import shake_128
from itertools import count
from os.path import commonprefix
from random import Random

from splitbrain.checkers.damaged_values import mark_damaged
from splitbrain.harness.clients.base import Client, Definite, Indefinite, Mismatch, Versioned, is_mismatch
from splitbrain.harness.clients.deletes import ask_for_deletes
from splitbrain.harness.safety.escape import short

_BOUNDARY_SHARE = 0.12
_MEDIUM_SHARE = 0.08
_MAX_SHORT_BYTES = 64
_MAX_MEDIUM_BYTES = 4096

_FIRST_BOUNDARY_BITS = 8
_MAX_COMMON_BYTES = 1 << 16
"""Larger boundaries are drawn less often, or a few values would take most of the time."""
_MAX_HEADER_BYTES = 128
"""A record fills its page when its value is smaller by the size of some headers, which is not known."""

_MIN_REFUSALS = 3
_MAX_CHANCE = 1e-4
"""How unlikely it must be that the largest updates have all failed by chance."""

_PREFIX = r"v([0-9]{1,19})x"
_QUOTED_LENGTH = 12


class Padding:
    """The strings of one cluster, of at most `max_bytes`."""

    def __init__(self, max_bytes: int) -> None:
        self.max_bytes = max_bytes
        powers = [1 << bits for bits in range(_FIRST_BOUNDARY_BITS, (max_bytes - 1).bit_length())]
        self._boundaries = [*powers, max_bytes]
        self._weights = [min(1.0, _MAX_COMMON_BYTES / boundary) ** 0.5 for boundary in self._boundaries]
        self._sent = defaultdict[object, list[object]](list)
        """The values that each key may hold."""
        self._stored_count = 0
        self._max_stored_bytes = 0
        self._failed_sizes: list[int] = []

    def choose_size(self, value: int) -> int:
        """Return the length of the value's string, unless its prefix is longer."""
        random = Random(value)
        draw = random.random()
        if draw < _BOUNDARY_SHARE:
            (boundary,) = random.choices(self._boundaries, self._weights)
            size = boundary + random.choice([-1, 0, 1, -random.randint(2, _MAX_HEADER_BYTES)])
        elif draw < _BOUNDARY_SHARE + _MEDIUM_SHARE:
            size = random.randint(_MAX_SHORT_BYTES, _MAX_MEDIUM_BYTES)
        else:
            size = random.randint(0, min(_MAX_SHORT_BYTES, self.max_bytes))
        return min(size, self.max_bytes)

    def find_largest_value(self) -> int:
        """Return a value whose string has the maximum size."""
        return next(value for value in count(1) if self.choose_size(value) == self.max_bytes)

    def pad(self, value: object) -> object:
        """Return what the system stores for the value. Null stays as it is, as does any other explicit value."""
        return self._build_string(value) if type(value) is int and value >= 0 else value

    def note_sent(self, key: object, value: object) -> None:
        self._sent[key].append(value)

    def note_outcome(self, stored: object, has_succeeded: bool) -> None:
        """Note whether the system has taken an update with this result of `pad`."""
        size = len(str(stored))
        if has_succeeded:
            self._stored_count += 1
            self._max_stored_bytes = max(self._max_stored_bytes, size)
        else:
            self._failed_sizes.append(size)

    def describe_refused_sizes(self) -> str | None:
        """Return a warning if all updates above some size have failed, and faults are unlikely to be the reason."""
        larger = sum(size > self._max_stored_bytes for size in self._failed_sizes)
        smaller = len(self._failed_sizes) - larger
        failure_rate = (smaller + 1) / (smaller + self._stored_count + 1)
        if larger < _MIN_REFUSALS or failure_rate**larger > _MAX_CHANCE:
            return None
        return f"all {larger} updates of more than {self._max_stored_bytes} bytes failed, so such values are untested"

    def unpad(self, key: object, stored: object) -> object:
        """Return what the history records for a reply: the value whose string it is, or else how it is damaged."""
        if stored is None:
            return None
        if isinstance(stored, bytes):
            stored = stored.decode("latin-1")
        prefix = re.match(_PREFIX, stored) if isinstance(stored, str) else None
        if prefix and stored == self._build_string(int(prefix[1])):
            return int(prefix[1])

        candidates = [(value, self.pad(value)) for value in self._sent[key]]
        for value, sent in candidates:
            if sent == stored:
                return value
        if not candidates:  # nothing can have been damaged, and the check explains a value that no client wrote
            return short(stored) if isinstance(stored, str) else stored
        if not isinstance(stored, str):
            return mark_damaged(f"{short(repr(stored), 60)} came back in place of a string")
        value, sent = max(candidates, key=lambda candidate: _count_equal_ends(str(candidate[1]), stored))
        return mark_damaged(f"the value {value} {_describe_difference(str(sent), stored)}")

    def _build_string(self, value: int) -> str:
        prefix = f"v{value}x"
        missing = max(self.choose_size(value) - len(prefix), 0)
        return prefix + shake_128(prefix.encode()).hexdigest((missing + 1) // 2)[:missing]


def _count_equal_ends(first: str, second: str) -> int:
    return _count_equal_start(first, second) + _count_equal_start(first[::-1], second[::-1])


def _count_equal_start(first: str, second: str) -> int:
    return len(commonprefix([first, second]))  # noqa: RUF071 - these are not paths


def _describe_difference(sent: str, stored: str) -> str:
    offset = _count_equal_start(sent, stored)
    actual = ascii(stored[offset : offset + _QUOTED_LENGTH])
    if offset == len(stored):
        return f"is cut off after {offset} of its {len(sent)} bytes"
    if offset == len(sent):
        return f"continues after its {len(sent)} bytes with {actual}, and has {len(stored)}"
    expected = ascii(sent[offset : offset + _QUOTED_LENGTH])
    difference = f"has {actual} instead of {expected} at offset {offset} of its {len(sent)} bytes"
    if len(stored) != len(sent):
        return f"{difference}, and has {len(stored)} bytes"
    last_offset = len(sent) - 1 - _count_equal_start(sent[::-1], stored[::-1])
    return f"{difference}; the last difference is at offset {last_offset}"


class PaddedClient:
    """A `clients.base.Client` for registers of integers, which wraps a client whose registers hold strings."""

    def __init__(self, client: Client, padding: Padding) -> None:
        self._client = client
        self._padding = padding

    async def open(self) -> None:
        await self._client.open()

    async def list_deletes(self) -> Collection[str]:
        return await ask_for_deletes(self._client)

    async def call(self, operation: str, *arguments: object) -> object:
        padding = self._padding
        key, *values = arguments
        if values:
            result = await self._update(operation, key, values)
        else:
            result = await self._client.call(operation, key)
        if isinstance(result, Mismatch):
            return Mismatch(padding.unpad(key, result.actual), result.version)
        if operation != "read":
            return result
        if isinstance(result, Versioned):
            return Versioned(padding.unpad(key, result.value), result.version)
        return padding.unpad(key, result)

    async def _update(self, operation: str, key: object, values: Sequence[object]) -> object:
        """Call `write` or `cas`. The last of the values is the new one."""
        padding = self._padding
        padding.note_sent(key, values[-1])
        strings = [padding.pad(value) for value in values]
        try:
            result = await self._client.call(operation, key, *strings)
        except (Definite, Indefinite):
            padding.note_outcome(strings[-1], has_succeeded=False)
            raise
        if not is_mismatch(result):
            padding.note_outcome(strings[-1], has_succeeded=True)
        return result

    def close(self) -> None:
        self._client.close()
