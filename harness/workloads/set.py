"""The workloads `set` and `set-full`: sets to which elements are added, each once, and whose members are read.

`set` reads only at the end, and finds what was lost; reads may have been out of date before. `set-full` reads all the
time, and finds stale reads as well. Jepsen's `checker/set` and `checker/set-full` with `linearizable?`.

If the client can, some elements are removed again (`workloads.deletion`).
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Sequence
from functools import partial
from random import Random

from splitbrain.checkers import models
from splitbrain.checkers.budget import Budget
from splitbrain.checkers.final_read import READ, check_eventually, check_with_final_read, drop_possible_reads
from splitbrain.checkers.history import Event, History, Key
from splitbrain.checkers.history.display import format_values
from splitbrain.checkers.models.properties import EVENTUAL, FINAL_READ
from splitbrain.checkers.result import Result
from splitbrain.harness.clients.base import Client
from splitbrain.harness.clients.deletes import REMOVE
from splitbrain.harness.generator import Generator, Template
from splitbrain.harness.generator.context import Thread
from splitbrain.harness.generator.interpreter import Completion
from splitbrain.harness.workloads.auditable import FindMissing, Missing, Probe, expect_elements, sort_elements
from splitbrain.harness.workloads.deletion import Deleting, WithDeletes
from splitbrain.harness.workloads.objects import ObjectWorkload
from splitbrain.harness.workloads.pace import OPERATIONS_PER_KEY, Pace


class Set(ObjectWorkload, Deleting):
    """A workload that adds elements, and reads each set at the end."""

    about = "adds to sets and reads them at the end; no lost, duplicate or unexpected elements"
    calls = ("add", "members")
    methods = {"read": "members"}  # noqa: RUF012 - a ClassVar in the base class
    reads = ("read", FINAL_READ)
    unit = "set"
    is_prefix_closed = is_repeatable = can_be_eventual = is_auditable = varies_data = checks_last_read = True
    delete_kind = REMOVE

    def choose(self, random: Random, thread: Thread, number: int) -> tuple[str, object]:
        return "add", number

    def generator(self, pace: Pace) -> Generator:
        if not (self.may_delete and pace.retires_keys):
            return super().generator(pace)
        item_counts = Counter[int]()

        def plan_item(key: Key, random: Random) -> Sequence[Template]:
            assert isinstance(key, int)
            item_counts[key] += 1
            element = pace.first_value(key) + OPERATIONS_PER_KEY + item_counts[key]  # above those that stay
            return [Template("add", key, element), Template(REMOVE, key, element)]

        ordinary = pace.spread(partial(self._generate_for_key, pace))
        return pace.staggered(WithDeletes(ordinary, self, pace, plan_item))

    def build_read_before_reuse(self, key: Key) -> Template | None:
        # An add overwrites nothing, and without readers the check would take a read for a final read.
        return Template("read", key) if self.has_readers else None

    def reflects(self, state: object, update: Template) -> bool:
        # Removing an element that is there twice would hide that.
        return isinstance(state, list | tuple | set | frozenset) and list(state).count(update.value) == 1

    async def call(self, client: Client, operation: Event) -> Completion:
        if operation.f == REMOVE and self.varies_data:
            return await self.call_delete(client, operation.key, operation.value)
        return await super().call(client, operation)

    async def run_probe(self, probe: Probe) -> None:
        if probe.kind != REMOVE or not self.varies_data:
            await super().run_probe(probe)
            return
        key = probe.key
        # One element stays, or a replica that has stopped applying updates would be right about the key.
        await probe.perform(Template("add", key, probe.new_value()))
        element = probe.new_value()
        await self.probe_delete(probe, Template("add", key, element), Template(REMOVE, key, element))

    def extract_content(self, state: object) -> object:
        return sort_elements(state)

    def expect_updates(self, events: Sequence[Event]) -> FindMissing | None:
        if self.has_readers and self.consistency != EVENTUAL:
            return None
        removals = [event for event in events if event.f == REMOVE and event.type in ("ok", "info")]
        may_be_gone = {(event.key, repr(event.value)) for event in removals}
        added = ((event.key, event.value) for event in events if event.f == "add" and event.type == "ok")
        find_lost = expect_elements((key, element) for key, element in added if (key, repr(element)) not in may_be_gone)
        if self.consistency == EVENTUAL:
            return find_lost  # a removal may lose to a wrong clock, so it is enough that the replicas agree on it
        find_kept = _expect_removals(removals)
        return lambda key, state: find_lost(key, state) or find_kept(key, state)

    def check(self, history: History, budget: Budget) -> Result:
        if self.consistency == EVENTUAL:
            return check_eventually(history, models.set_model(), budget)
        return check_with_final_read(history, models.set_model(), READ, budget, ignore_earlier=not self.has_readers)

    def drop_lagging_reads(self, history: History) -> History:
        """See `HasLaggingReads`. Without readers, only the last read of a set must be complete."""
        if self.has_readers or self.consistency == EVENTUAL:
            return history
        return drop_possible_reads(history, models.set_model(), READ)


class SetFull(Set):
    """A workload that adds elements, and reads the sets throughout the run."""

    name = "set-full"
    about = "adds to sets and reads them; linearizable"
    has_readers = True


def _expect_removals(removals: Sequence[Event]) -> FindMissing:
    """Return the expectation that no set has an element whose removal was acknowledged."""
    removed = defaultdict[Key, list[object]](list)
    for removal in removals:
        if removal.type == "ok":
            removed[removal.key].append(removal.value)

    def find_kept(key: Key, state: object) -> Missing | None:
        if not isinstance(state, list):
            return None
        kept = [element for element in removed[key] if element in state]
        return Missing(f"the removal of {format_values(kept)}") if kept else None

    return find_kept
