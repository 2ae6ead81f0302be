"""The workloads `set` and `set-full`: sets to which elements are added, each once, and whose members are read.

`set` reads only at the end, and finds what was lost; reads may have been out of date before. `set-full` reads all the
time, and finds stale reads as well. Jepsen's `checker/set` and `checker/set-full` with `linearizable?`.
"""

from __future__ import annotations

from collections.abc import Sequence
from random import Random

from splitbrain.checkers import models
from splitbrain.checkers.budget import Budget
from splitbrain.checkers.final_read import READ, check_eventually, check_with_final_read
from splitbrain.checkers.history import Event, History
from splitbrain.checkers.models.properties import EVENTUAL, FINAL_READ
from splitbrain.checkers.result import Result
from splitbrain.harness.generator.context import Thread
from splitbrain.harness.workloads.auditable import Auditable, FindMissing, expect_elements, sort_elements
from splitbrain.harness.workloads.objects import ObjectWorkload


class Set(ObjectWorkload, Auditable):
    """Adds elements, and reads each set at the end."""

    about = "adds to sets and reads them at the end; no lost, duplicate or unexpected elements"
    calls = ("add", "members")
    methods = {"read": "members"}  # noqa: RUF012 - a ClassVar in the base class
    reads = ("read", FINAL_READ)
    unit = "set"
    is_prefix_closed = is_repeatable = can_be_eventual = is_auditable = checks_last_read = True

    def choose(self, random: Random, thread: Thread, number: int) -> tuple[str, object]:
        return "add", number

    def extract_content(self, state: object) -> object:
        return sort_elements(state)

    def expect_updates(self, events: Sequence[Event]) -> FindMissing | None:
        if self.has_readers and self.consistency != EVENTUAL:
            return None
        return expect_elements((event.key, event.value) for event in events if event.f == "add" and event.type == "ok")

    def check(self, history: History, budget: Budget) -> Result:
        if self.consistency == EVENTUAL:
            return check_eventually(history, models.set_model(), budget)
        return check_with_final_read(history, models.set_model(), READ, budget, ignore_earlier=not self.has_readers)


class SetFull(Set):
    """Adds elements, and reads the sets throughout the run."""

    name = "set-full"
    about = "adds to sets and reads them; linearizable"
    has_readers = True
