"""Which keys the clients use next, and which keys an examination of the cluster reads."""

from __future__ import annotations

from collections.abc import Iterator
from random import Random

from splitbrain.checkers.history import Event, Key
from splitbrain.harness.definition.test import Test
from splitbrain.harness.environments.base import Environment
from splitbrain.harness.generator import Template
from splitbrain.harness.run.files.history import HistoryFile
from splitbrain.harness.run.operations.sample import PreloadedKeys
from splitbrain.harness.workloads.auditable import Auditable
from splitbrain.harness.workloads.base import Workload

_MAX_KEY_STEP = 7


class KeyScope:
    """The keys of the current round: its own, and a sample of the preloaded keys. At the end of a run, all keys."""

    def __init__(self, test: Test, environment: Environment, workload: Workload, recorder: HistoryFile) -> None:
        self.round_number = 1
        self.has_all_keys = False
        """Whether the rounds are over, so that an examination reads every key and leaves nothing for later."""
        self.preloaded: PreloadedKeys | None = None
        self._test = test
        self._environment = environment
        self._workload = workload
        self._recorder = recorder
        self._first_index = 0
        """The index in the history from which the scope takes its keys."""
        self._first_key = 0

    # -- new keys

    @property
    def first_key(self) -> int:
        """The key from which the workload's generator counts up."""
        origin = self._environment.origin
        if self._environment.may_have_old_data and origin:
            # An existing cluster may hold the keys of earlier runs, so keys start at the time in milliseconds.
            return max(self._first_key, origin.wall_ns // 1_000_000)
        return self._first_key

    def generate_unused(self) -> Iterator[int]:
        """Yield keys that neither the history so far nor the test's explicit operations have.

        The gaps between them are random. Otherwise a series of probes might never come to the shard of its node.
        """
        reserved = self.list_scripted()
        key = self._find_first_unused()
        random = Random(f"{self._test.seed}/keys/{key}")
        while True:
            if key not in reserved:
                yield key
            key += random.randint(1, _MAX_KEY_STEP)

    def list_scripted(self) -> set[Key]:
        """Return the keys of the test's explicit operations."""
        workload = self._workload
        assert isinstance(workload, Auditable)
        scripted = (Template(operation.f, operation.key, operation.value) for operation in self._test.operations or ())
        return {key for operation in scripted for key in workload.find_keys(operation)}

    def skip_used(self) -> None:
        """Let the workload use only keys that the history does not have yet. The used keys stay in the scope."""
        self._first_key = self._find_first_unused()

    def _find_first_unused(self) -> int:
        used = self._workload.keys(self._recorder.peek(self._first_index))
        return max([self.first_key, *(key + 1 for key in used if isinstance(key, int))])

    # -- the scope

    @property
    def omits_earlier_rounds(self) -> bool:
        return self._first_index > 0

    def begin_round(self) -> None:
        """Let the workload, and the next examination, use only keys that the history does not have yet."""
        events = self._recorder.events(self._first_index)
        used = [key for key in self._workload.keys(events) if isinstance(key, int)]
        self._first_key = max(max(used, default=self._first_key) + 1, self._first_key)
        if self.preloaded is not None:
            self.preloaded.note_events(events)
            self.preloaded.draw_sample()
        self._first_index += len(events)
        self.has_all_keys = False
        self.round_number += 1

    def include_all_keys(self) -> None:
        self._first_index = 0
        self.has_all_keys = True

    def list_events(self) -> list[Event]:
        """Return the events of the keys in the scope."""
        recorder = self._recorder
        preloaded = self.preloaded
        if preloaded is None or self.has_all_keys:
            return recorder.peek(self._first_index)
        before = recorder.peek_range(self._first_index, preloaded.span.start)
        after = recorder.peek(max(self._first_index, preloaded.span.stop))
        return [*before, *preloaded.list_sample_events(), *after]

    def list_active_events(self) -> list[Event]:
        """Write the history, and return it without the preloaded keys that have never been in the scope."""
        recorder = self._recorder
        preloaded = self.preloaded
        if preloaded is None or self.has_all_keys:
            return recorder.events()
        before = recorder.peek_range(0, preloaded.span.start)
        return [*before, *preloaded.list_sampled_updates(), *recorder.events(preloaded.span.stop)]
