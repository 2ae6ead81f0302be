"""The keys that `run.preload` has written, and the sample of them that each round adds to its own.

A round sees only the events of its sample, so its cost does not depend on the number of keys.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence, Set
from operator import attrgetter
from random import Random

from splitbrain.checkers.history import Event, Key
from splitbrain.harness.workloads.auditable import Auditable

_MAX_SAMPLE_SIZE = 50
_KEYS_PER_SAMPLED_KEY = 10
"""Small preloads have small samples. A queue that a round has drained has nothing left for later faults to harm."""


class PreloadedKeys:
    """The keys of the `events` of a preload, which are a contiguous part of the history."""

    def __init__(self, workload: Auditable, events: Sequence[Event], acknowledged: Set[Key], random: Random) -> None:
        self.acknowledged = acknowledged
        self.span = range(events[0].index, events[-1].index + 1)
        """The indexes of these events."""
        self._workload = workload
        self._random = random
        self._keys = workload.keys(events)
        self._events: dict[Key, list[Event]] = {key: [] for key in self._keys}
        self._sample: set[Key] = set()
        self._ever_sampled: set[Key] = set()
        self._noted_index = -1
        self.note_events(events)
        self.draw_sample()

    def note_events(self, events: Iterable[Event]) -> None:
        """Remember what a round has done with its sample, since the same keys may be drawn again."""
        for event in events:
            if event.index <= self._noted_index:
                continue
            self._noted_index = event.index
            for key in self._workload.find_keys(event):
                if key in self._events:
                    self._events[key].append(event)

    def draw_sample(self) -> None:
        """Choose the keys for the next round. Faults harm the newest key first, and compaction the oldest."""
        size = min(len(self._keys) // _KEYS_PER_SAMPLED_KEY, _MAX_SAMPLE_SIZE)
        self._sample = {self._keys[0], self._keys[-1], *self._random.sample(self._keys, size)}
        self._ever_sampled |= self._sample

    def list_sample_events(self) -> list[Event]:
        """Return the events that the sample has had before this round, in order."""
        # A transaction that also reads other keys would bring them into the round, but without their updates.
        events = self._list_events(self._sample)
        return [event for event in events if len(self._workload.find_keys(event)) == 1]

    def list_sampled_updates(self) -> list[Event]:
        """Return the events of the preload on the keys of all samples so far, in order."""
        return [event for event in self._list_events(self._ever_sampled) if event.index in self.span]

    def _list_events(self, keys: Iterable[Key]) -> list[Event]:
        return sorted((event for key in keys for event in self._events[key]), key=attrgetter("index"))
