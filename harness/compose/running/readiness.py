"""Decide when a started project is ready for clients: health checks pass, jobs have finished, and ports are open."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field

from splitbrain.harness.agent.measurements import PortUse
from splitbrain.harness.compose.model.startup import describe_unhealthy
from splitbrain.harness.compose.running.containers import ServiceContainers
from splitbrain.harness.compose.running.lasting import LastingHelpers
from splitbrain.harness.compose.system import ComposeSystem
from splitbrain.harness.environments.base import Environment, Node
from splitbrain.harness.environments.real.tasks import gather_all
from splitbrain.harness.errors import EnvironmentFailure, UsageError
from splitbrain.harness.nodes.timeouts import describe_setting

_PATIENCE_FOR_PORT = 0.25
"""For which part of the startup timeout a healthy node may listen only on other ports."""


@dataclass
class Readiness:
    """The progress of one project towards being ready."""

    environment: Environment
    system: ComposeSystem
    containers: ServiceContainers
    lasting: LastingHelpers
    service_of: Mapping[str, str]
    """The service in the file that each replica belongs to."""
    client_service: str | None
    jobs: list[str]
    """The jobs that have neither finished nor been given up."""
    get_port: Callable[[Node], int]
    """Returns the port at which a node should listen, inside its container."""
    find_port_use: Callable[[Node], Awaitable[PortUse]]
    exited_helpers: set[str] = field(default_factory=set, init=False)
    """The helpers that have exited while the cluster formed."""
    _awaited_job: str | None = field(default=None, init=False)
    _unheard_since_ns: dict[Node, int | None] = field(default_factory=dict, init=False)
    """Since when each healthy node has listened only on other ports; None once it has opened its own."""

    async def find_wait(self, dependency: str | None) -> str | None:
        """Describe what is not ready yet; None if the project is ready. Raises an error if it never will be.

        `dependency` describes what the services that have not started are waiting for.
        """
        states = await self.containers.inspect_started()
        for name, state in states.items():
            if state.exit_code is not None and name in self.containers.helpers and name not in self.exited_helpers:
                await self._note_exit(name, state.exit_code)
        if self.system.jobs is None:
            for job in list(self.jobs):
                if activity := await self.lasting.look_at(job):
                    self.jobs.remove(job)
                    self.environment.say(f"the helper {job} {activity}, so it is not a job")

        for name, state in states.items():
            is_starting = state.is_healthy is False and state.exit_code is None
            if is_starting and name not in self.jobs:
                return describe_unhealthy(name, state)
        if dependency:
            return dependency
        if self.jobs:
            if self._awaited_job != self.jobs[0]:
                self._awaited_job = self.jobs[0]
                self.environment.say(f"waiting for the job {self._awaited_job}")
            return f"the job {self._awaited_job} has not finished"

        healthy = [node for node in self.environment.nodes if states[node].is_healthy]
        port_problems = await gather_all(map(self._check_port, healthy))
        return next(filter(None, port_problems), None)

    def abandon_jobs(self) -> bool:
        """Stop waiting for the running helpers that were only guessed to be jobs. Return whether there were any."""
        if self.system.jobs:  # the user has listed them, so they must finish
            return False
        guessed = [job for job in self.jobs if job in self.containers.started]
        for job in guessed:
            self.jobs.remove(job)
            advice = "to spare runs this wait, add the line `jobs` that `splitbrain try` prints"
            self.environment.warnings.add(f"service {job}", f"{job} is still running, so it may not be a job", advice)
        return bool(guessed)

    async def _note_exit(self, helper: str, code: int) -> None:
        """Record that a helper has exited during the startup. Raises an error if the run cannot continue after that."""
        if helper == self.client_service:
            hint = "keep it running, as with `command: [sleep, infinity]`"
            raise UsageError(f"the client's service {helper} {await self.containers.describe_exit(helper)}; {hint}")
        if code and helper in self.jobs and self.system.jobs:
            raise EnvironmentFailure(f"the job {helper} {await self.containers.describe_exit(helper)}")
        if code:
            await self.containers.warn_of_exit(helper)
        self.exited_helpers.add(helper)
        self.jobs = [job for job in self.jobs if job != helper]

    async def _check_port(self, node: Node) -> str | None:
        """Describe a healthy node that listens only on other ports. Raises `UsageError` if it keeps doing so."""
        since_ns = self._unheard_since_ns.setdefault(node, self.environment.now_ns())
        if since_ns is None:
            return None
        elsewhere = (await self.find_port_use(node)).elsewhere
        if not elsewhere:
            self._unheard_since_ns[node] = None
            return None

        problem = f"{node} is healthy, but listens on {', '.join(elsewhere)}, not on port {self.get_port(node)}"
        if self.environment.now_ns() - since_ns > _PATIENCE_FOR_PORT * self.system.startup_timeout_s * 1e9:
            hint = f"correct `port`, for each service if they differ: {{{self.service_of[node]}: PORT}}"
            raise UsageError(f"{problem}; {hint}; if it opens that later, raise {describe_setting('startup_timeout')}")
        return problem
