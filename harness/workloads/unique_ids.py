"""The workload `unique-ids`: clients request identifiers, and no identifier may be returned twice."""

from __future__ import annotations

from random import Random

from splitbrain.checkers import check, models
from splitbrain.checkers.budget import Budget
from splitbrain.checkers.history import History
from splitbrain.checkers.result import Result
from splitbrain.harness.generator import Generator, Template
from splitbrain.harness.generator.context import Thread
from splitbrain.harness.workloads.auditable import Auditable, Probe
from splitbrain.harness.workloads.objects import ObjectWorkload, RandomOperations
from splitbrain.harness.workloads.pace import Pace


class UniqueIds(ObjectWorkload, Auditable):
    """A workload that requests identifiers. There is a single ID generator, so operations have no key."""

    name = "unique-ids"
    about = "generates identifiers; all are unique"
    calls = ("generate",)
    has_independent_keys = False
    unit = "generator"
    final = "generate"
    is_prefix_closed = is_repeatable = is_auditable = True
    read_kind = None

    def choose(self, random: Random, thread: Thread, number: int) -> tuple[str, object]:
        return "generate", None

    def generator(self, pace: Pace) -> Generator:
        return pace.staggered(pace.competing(RandomOperations(None, self.choose)))

    async def run_probe(self, probe: Probe) -> None:
        await probe.perform(Template("generate"))

    async def look(self, probe: Probe, earlier: object) -> None:
        """Only a new identifier shows which ones the generator has forgotten."""
        await self.run_probe(probe)

    def check(self, history: History, budget: Budget) -> Result:
        return check(history, models.unique_ids(), budget=budget)
