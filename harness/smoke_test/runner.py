"""The order of a trial's steps, and what each found.

A step that needs another one is only tried if that was right. So the first mistake is named, not what follows from it.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from enum import StrEnum
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from splitbrain.checkers.history import Event
from splitbrain.harness.environments.base import Environment
from splitbrain.harness.errors import EnvironmentFailure, Interrupted, UsageError
from splitbrain.harness.generator import TimeLimit
from splitbrain.harness.run.history_file import HistoryFile
from splitbrain.harness.run.runner import Session
from splitbrain.harness.smoke_test import client_steps, data_directory_step, node_steps
from splitbrain.harness.smoke_test.fixture import Absent, Bench, Change, Untried
from splitbrain.harness.store import RunDirectory
from splitbrain.harness.systems.adapter_errors import BrokenClients
from splitbrain.harness.systems.base import System
from splitbrain.harness.test import Test
from splitbrain.harness.workloads import WORKLOADS


class Outcome(StrEnum):
    RIGHT = "right"
    CHANGE = "change"
    UNTRIED = "not tried"
    ABSENT = "none"
    """There was nothing to try, and need not be."""


class Finding(msgspec.Struct, frozen=True):
    """What a step found, in a sentence: what is right, what to change, or why nobody knows."""

    step: str
    outcome: Outcome
    sentence: str


class Step(NamedTuple):
    """`needs` are steps that must have been right; `calls` the methods that the workload must call."""

    name: str
    make: Callable[[Bench], Awaitable[str]]
    needs: Sequence[str] = ()
    calls: frozenset[str] = frozenset()


STEPS = (
    Step("start", node_steps.start),
    Step("read", client_steps.read, ("start",), frozenset({"read"})),
    Step("write", client_steps.write, ("start",), frozenset({"write"})),
    Step("read back", client_steps.read_back, ("read", "write"), frozenset({"read", "write"})),
    Step("cas", client_steps.cas, ("read",), frozenset({"read", "cas"})),
    Step("versions", client_steps.versions, ("read back",), frozenset({"read", "write"})),
    Step("compete", client_steps.compete, ("start", "read", "write")),
    Step("data", data_directory_step.data, ("start",)),
    Step("close", client_steps.close, ("start",)),
    Step("command", node_steps.command, ("start",)),
    Step("kill", node_steps.kill, ("command",)),
    Step("pause", node_steps.pause, ("command",)),
    Step("errors", client_steps.errors, ("start", "read", "write")),
)

_COMPETE_S = 1.5
_NODES = 3
"""With so many, several clients write to the same key."""
_SERVE_S = 3.0
"""How long each key may take to be served afterwards: some workloads are judged by what is left."""


class Trial(Session):
    """A session whose phases are the steps. Each finding is told at once."""

    def __init__(
        self,
        test: Test,
        environment: Environment,
        system: System,
        directory: RunDirectory,
        tell: Callable[[Finding], None],
    ) -> None:
        super().__init__(test, environment, system, directory, HistoryFile(directory.history))
        self.found: dict[str, Finding] = {}
        self.under_way = STEPS[0]
        self._tell = tell

    async def _phases(self) -> None:
        bench = Bench(self.test, self.environment, self.system, self._compete)
        called = {*WORKLOADS.find(self.test.workload).calls}
        try:
            for step in STEPS:
                if step.calls <= called:
                    self.under_way = step
                    self.tell(await self._finding(step, bench))
        finally:
            bench.close()
            await self.system.finish()

    def tell(self, finding: Finding) -> None:
        self.found[finding.step] = finding
        self._tell(finding)

    async def _finding(self, step: Step, bench: Bench) -> Finding:
        wrong = [need for need in step.needs if need in self.found and self.found[need].outcome is not Outcome.RIGHT]
        if wrong:
            return Finding(step.name, Outcome.UNTRIED, f"first, `{wrong[0]}` must be right")
        try:
            return Finding(step.name, Outcome.RIGHT, await step.make(bench))
        except Change as change:
            return Finding(step.name, Outcome.CHANGE, await self._cause(step, bench) or str(change))
        except Untried as reason:
            return Finding(step.name, Outcome.UNTRIED, str(reason))
        except Absent as reason:
            return Finding(step.name, Outcome.ABSENT, str(reason))

    async def _cause(self, step: Step, bench: Bench) -> str | None:
        """Return that a node has ended, if that is why a later step went wrong."""
        if step not in (STEPS[0], STEPS[-1]):  # the last one kills them
            try:
                await node_steps.command(bench)
            except Change as ended:
                return str(ended)
        return None

    async def _compete(self) -> Sequence[Event]:
        """Return what several clients saw who worked at the same time."""
        workers = [self._worker(thread) for thread in range(self.test.concurrency)]
        driver = self._driver(workers)
        pace = replace(self._pace, nodes=max(_NODES, len(self.test.nodes)))
        await driver.drive(TimeLimit(_COMPETE_S, self._workload.generator(pace)))
        await self._serve_all(driver, self._after_ns(_SERVE_S))
        for worker in workers:
            worker.close()
        return self.recorder.events()


def run_trial(
    test: Test, environment: Environment, system: System, directory: RunDirectory, tell: Callable[[Finding], None]
) -> Sequence[Finding]:
    """Make the trial and return its findings, of which `tell` hears as they are made.

    Raises `EnvironmentFailure` if a machine broke.
    """
    trial = Trial(test, environment, system, directory, tell)
    try:
        environment.run(trial.execute)
    except (BrokenClients, UsageError) as wrong:
        trial.tell(Finding(trial.under_way.name, Outcome.CHANGE, str(wrong)))
    except KeyboardInterrupt:
        if trial.left is not None:
            raise Interrupted(f"some processes may still be running: {trial.left}") from None
        raise
    finally:
        trial.close_history()
    if trial.findings.failure is not None:
        raise EnvironmentFailure(trial.findings.failure)
    return list(trial.found.values())
