"""Run the steps of the smoke test in order, and collect their results.

A step is skipped if a step that it depends on did not pass, so that only the root cause is reported.
"""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable, Sequence
from enum import StrEnum
from typing import NamedTuple

import msgspec

from splitbrain.harness.clients.wrapper import BrokenClients
from splitbrain.harness.definition.test import Test
from splitbrain.harness.environments.base import Environment
from splitbrain.harness.environments.sim.programs.escapes import CannotSimulate
from splitbrain.harness.errors import EnvironmentFailure, Interrupted, UsageError
from splitbrain.harness.run.files.history import HistoryFile
from splitbrain.harness.run.lifecycle import Teardown, abort_on_failure, start_nodes
from splitbrain.harness.run.session import Session
from splitbrain.harness.smoke_test import clients, data, members, nodes, start_hook
from splitbrain.harness.smoke_test.cluster import Fixture
from splitbrain.harness.smoke_test.competition import Competition
from splitbrain.harness.smoke_test.errors import NotApplicable, StepFailed, StepSkipped
from splitbrain.harness.store import RunDirectory
from splitbrain.harness.systems.base import System
from splitbrain.harness.systems.run_state import finish_clients
from splitbrain.harness.systems.start_hook import has_start_hook
from splitbrain.harness.workloads import WORKLOADS


class StepOutcome(StrEnum):
    """The outcome of a step. The values are the words in `--json`."""

    RIGHT = "right"
    CHANGE = "change"
    UNTRIED = "not tried"
    ABSENT = "none"

    @property
    def label(self) -> str:
        """The word that is printed before a step's message."""
        return {"right": "ok", "change": "failed", "not tried": "skipped", "none": "n/a"}[self]


class Finding(msgspec.Struct, frozen=True):
    """The outcome of a step, with a sentence that says what passed, what to fix, or why the step was skipped."""

    step: str
    outcome: StepOutcome
    sentence: str


class Step(NamedTuple):
    """A step runs only if the workload uses all client methods in `calls`, and the steps in `needs` passed.

    The function `applies` says whether the adapter has what the step tests. A step in `needs` that was left out counts
    as passed.
    """

    name: str
    run: Callable[[Fixture], Awaitable[str]]
    needs: Sequence[str] = ()
    calls: frozenset[str] = frozenset()
    applies: Callable[[System], bool] = lambda system: True


STEPS = (
    Step("start", nodes.check_start),
    Step("read", clients.check_read, ("start",), frozenset({"read"})),
    Step("write", clients.check_write, ("start",), frozenset({"write"})),
    Step("read back", clients.check_read_back, ("read", "write"), frozenset({"read", "write"})),
    Step("cas", clients.check_cas, ("read",), frozenset({"read", "cas"})),
    Step("versions", clients.check_versions, ("read back",), frozenset({"read", "write"})),
    Step("sizes", data.check_sizes, ("read back",), frozenset({"read", "write"})),
    Step("erase", data.check_erase, ("read back",), frozenset({"read", "write"})),
    Step("remove", data.check_remove, ("start",), frozenset({"add", "members"})),
    Step("serves", clients.check_topology, ("start", "read", "write")),
    Step("compete", clients.check_concurrent_clients, ("start", "read", "write")),
    Step("data", nodes.check_data, ("start",)),
    Step("close", clients.check_close, ("start",)),
    Step("command", nodes.check_command, ("start",)),
    Step("hook", start_hook.check_start_hook, ("command",), applies=has_start_hook),
    Step("kill", nodes.check_kill, ("command", "hook")),
    Step("pause", nodes.check_pause, ("command", "hook")),
    Step("transfer", members.check_transfer, ("command", "hook"), applies=members.has_transfer),
    Step("members", members.check_membership, ("command", "hook"), applies=members.has_member_methods),
    Step("errors", clients.check_errors, ("start", "read", "write")),
)


class SmokeTest:
    """The smoke test, which runs its steps on a session's nodes instead of the phases of a test.

    It reports each result immediately.
    """

    def __init__(self, session: Session, steps: Sequence[Step], on_result: Callable[[Finding], None]) -> None:
        self.results: dict[str, Finding] = {}
        self.current_step = steps[0]
        self._steps = steps
        self._session = session
        self._on_result = on_result
        self._began_s = time.time()
        self._left_out: set[str] = set()
        """The steps that did not apply, for example for lack of a key. That says nothing about the adapter."""

    async def execute(self) -> None:
        """Start the nodes, run the steps, and remove the nodes."""
        async with Teardown(self._session), abort_on_failure(self._session):
            await start_nodes(self._session)
            await self._run_steps()

    async def _run_steps(self) -> None:
        """Run and record each step whose `calls` the workload makes, then close the clients."""
        session = self._session
        fixture = Fixture(session.test, session.cluster, Competition(session), self._began_s, session.keys.quota)
        called = {*WORKLOADS.find(session.test.workload).calls}
        try:
            for step in self._steps:
                if step.calls <= called and step.applies(session.system):
                    self.current_step = step
                    self.record(await self._run_step(step, fixture))
        finally:
            fixture.close()
            if not session.environment.is_simulated:  # simulated clients end with their process
                await finish_clients(session.system, session.system.close_timeout_s)

    def record(self, finding: Finding) -> None:
        """Store a step's result, and pass it to the `on_result` callback."""
        self.results[finding.step] = finding
        self._on_result(finding)

    async def _run_step(self, step: Step, fixture: Fixture) -> Finding:
        """Run the step and return its outcome as a finding. Skips the step if one of its prerequisites did not pass.

        If the step fails and a node has exited, the finding describes that exit instead.
        """
        needs = [need for need in step.needs if need in self.results and need not in self._left_out]
        failed_needs = [need for need in needs if self.results[need].outcome is not StepOutcome.RIGHT]
        if failed_needs:
            return Finding(step.name, StepOutcome.UNTRIED, f"`{failed_needs[0]}` must pass first")
        try:
            return Finding(step.name, StepOutcome.RIGHT, await step.run(fixture))
        except StepFailed as failure:
            return Finding(step.name, StepOutcome.CHANGE, await self._describe_node_exit(step, fixture) or str(failure))
        except StepSkipped as reason:
            return Finding(step.name, StepOutcome.UNTRIED, str(reason))
        except NotApplicable as reason:
            self._left_out.add(step.name)
            return Finding(step.name, StepOutcome.ABSENT, str(reason))

    async def _describe_node_exit(self, step: Step, fixture: Fixture) -> str | None:
        """If a node has exited, describe that, since it is the likely cause of the step's failure.

        Returns None for the first and the last step. May wait until the nodes have been up for a few seconds.
        """
        if step not in (self._steps[0], self._steps[-1]):  # the last step kills the nodes itself
            try:
                await nodes.check_command(fixture)
            except StepFailed as ended:
                return str(ended)
        return None


def run_smoke_test(
    test: Test,
    environment: Environment,
    system: System,
    directory: RunDirectory,
    on_result: Callable[[Finding], None],
    steps: Sequence[Step] = STEPS,
) -> Sequence[Finding]:
    """Run the smoke test and return the result of each step. `on_result` is called with each as it completes.

    Raises `EnvironmentFailure` if a machine fails, and `CannotSimulate`. Any other `UsageError`, or `BrokenClients`,
    ends the test as a failure of the current step.
    """
    session = Session(test, environment, system, directory, HistoryFile(directory.history))
    smoke_test = SmokeTest(session, steps, on_result)
    try:
        environment.run(smoke_test.execute)
    except CannotSimulate:
        raise
    except (BrokenClients, UsageError) as error:
        smoke_test.record(Finding(smoke_test.current_step.name, StepOutcome.CHANGE, str(error)))
    except KeyboardInterrupt:
        if session.leftovers is not None:
            raise Interrupted(f"some processes may still be running: {session.leftovers}") from None
        raise
    finally:
        session.close_history()
    if session.observations.failure is not None:
        raise EnvironmentFailure(session.observations.failure)
    return list(smoke_test.results.values())
