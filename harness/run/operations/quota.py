"""Count the keys of a cluster whose adapter has `max_keys`.

A workload counts up its own *numbers*, and derives its values from them. While the quota lasts, a number is its own
key. Afterwards it gets a key that is already in use (`operations.reuse`). No number is given out twice, so values stay
unique.
"""

from __future__ import annotations

from collections.abc import Collection

from splitbrain.checkers.history import Key


class KeyQuota:
    """The keys that one cluster has been given, which are at most `max_keys`. The `scripted` keys count from the start.

    With `needs_idle_key`, one key is kept for `take_idle_key`, unless the workload would then have none.
    """

    def __init__(self, max_keys: int, scripted: Collection[Key] = (), needs_idle_key: bool = False) -> None:
        self.max_keys = max_keys
        self.next_number = 0
        """The lowest number that is above all those of the workload and the probes."""
        self.has_reused = False
        """Whether a number has been given a key that was already in use."""
        self.reserved = 0
        """How many of the unused keys are kept for a preload."""
        self._reusable: dict[Key, None] = dict.fromkeys(scripted)
        """The keys that the workload may use again. The least recently assigned is first."""
        self._set_aside: set[Key] = set()
        self._last_assigned: Key = None
        self._idle_key: int | None = None
        self._keeps_idle_key = needs_idle_key and max_keys > max(len(scripted), 1)

    @property
    def unused_count(self) -> int:
        """How many more keys can be taken."""
        taken = len(self._reusable) + len(self._set_aside)
        return max(self.max_keys - taken - self.reserved - self._keeps_idle_key, 0)

    @property
    def spare_count(self) -> int:
        """How many more keys can be set aside. The workload needs at least one."""
        return self.unused_count if self._reusable else max(self.unused_count - 1, 0)

    @property
    def reusable_keys(self) -> Collection[Key]:
        return self._reusable.keys()

    def note_number(self, number: int) -> None:
        """Note that the values of this number may be in use."""
        self.next_number = max(self.next_number, number + 1)

    def take(self, key: int) -> None:
        """Count an unused key, which the workload may later use again. There must be room for it."""
        assert self.unused_count
        self.note_number(key)
        self._reusable[key] = None

    def set_aside(self, key: int) -> bool:
        """Count an unused key that the workload will leave alone. Return False instead if there is no room for it."""
        if not self.spare_count:
            return False
        self._set_aside.add(key)
        return True

    def take_idle_key(self, unused_key: int) -> int:
        """Return a key that the workload leaves alone, or else its only key. It is for a quota that is used up.

        The first call takes the `unused_key`.
        """
        if not self._keeps_idle_key:
            return next((key for key in self._reusable if isinstance(key, int)), unused_key)
        if self._idle_key is None:
            self._idle_key = unused_key
            self.note_number(unused_key)
        return self._idle_key

    def assign(self, number: int, prefers_last: bool = False) -> Key:
        """Return the key for a new number: the number itself if there is room, else the least recently assigned key.

        With `prefers_last`, the key that is used again is that of the previous number.
        """
        self.note_number(number)
        key: Key = number
        if not self.unused_count:
            self.has_reused = True
            can_keep_last = prefers_last and self._last_assigned is not None
            key = self._last_assigned if can_keep_last else next(iter(self._reusable))
            del self._reusable[key]
        self._reusable[key] = None
        self._last_assigned = key
        return key
