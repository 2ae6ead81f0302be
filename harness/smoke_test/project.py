"""The smoke test steps that complete the section of a Compose file from what the running project does."""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import NamedTuple

from splitbrain.harness.compose.guess.draft import find_section_file
from splitbrain.harness.compose.guess.observe import Helpers, Ports, ProjectObserver
from splitbrain.harness.compose.guess.ports import choose_port
from splitbrain.harness.compose.running.environment import ComposeEnvironment
from splitbrain.harness.compose.system import ComposeSystem, guess_own_jobs, list_jobs
from splitbrain.harness.environments.base import Environment
from splitbrain.harness.nodes.timeouts import describe_setting
from splitbrain.harness.smoke_test import nodes
from splitbrain.harness.smoke_test.cluster import Fixture
from splitbrain.harness.smoke_test.errors import NotApplicable, StepFailed, StepSkipped
from splitbrain.harness.smoke_test.runner import STEPS, Step
from splitbrain.harness.systems.base import System
from splitbrain.harness.systems.support import declares

_NO_STRAY_DATA = "nodes keep no data outside their own volumes"
_POLL_S = 0.5
_QUIET_PART = 1 / 6
"""For which part of the startup timeout nothing may change. Many servers open the port for clients last."""
_MAX_QUIET_S = 30.0
_TIMEOUT_MARGIN = 1.5
"""The startup timeout should be at least this many times as long as the startup that was seen."""


class Section(NamedTuple):
    """The section as YAML, and the file in which it belongs."""

    text: str
    file: Path
    has_additions: bool


class ProjectSteps:
    """The steps of the smoke test for one Compose project. They add what they find to a draft of its section."""

    def __init__(self, environment: Environment, system: System, client_obstacle: str | None) -> None:
        """`client_obstacle` says why no client can be tried yet."""
        assert isinstance(environment, ComposeEnvironment)
        assert isinstance(system, ComposeSystem)
        self._environment = environment
        self._system = system
        self._client_obstacle = client_obstacle
        self._observer = ProjectObserver(environment, system)
        self._draft = self._observer.draft

    def list_steps(self) -> list[Step]:
        if self._client_obstacle is None:
            start, *others = [step._replace(run=self._check_data) if step.name == "data" else step for step in STEPS]
            return [start, Step("jobs", self._await_jobs, ("start",)), *others]
        # A project that is not ready may still show its ports, or the job that has failed.
        return [
            Step("start", self._await_project),
            Step("port", self._find_port),
            Step("jobs", self._find_jobs),
            Step("data", self._find_data),
            Step("client", self._skip_client),
        ]

    def complete_section(self) -> Section:
        """Return the section with what the steps have found."""
        project = self._system.project
        assert project is not None
        return Section(self._draft.format(project), find_section_file(project), bool(self._draft.values))

    async def _skip_client(self, _: Fixture) -> str:
        raise StepSkipped(self._client_obstacle)

    # -- start

    async def _await_project(self, fixture: Fixture) -> str:
        """Wait until the project is ready and has stopped changing, or until the startup timeout."""
        environment = self._environment
        limit_s = self._system.startup_timeout_s
        quiet_s = min(limit_s * _QUIET_PART, _MAX_QUIET_S)
        began_ns = environment.now_ns()
        changed_s = 0.0
        last_state = None
        mentioned = None
        while True:
            problem = await self._observer.start_services(fixture.cluster.start)
            ports = await self._observer.observe_ports()
            helpers = await self._observer.observe_helpers()
            elapsed_s = (environment.now_ns() - began_ns) / 1e9
            state = (problem is None, ports, helpers.finished)
            if state != last_state:
                last_state = state
                changed_s = elapsed_s

            wait = problem or self._describe_wait(ports, helpers)
            is_quiet = elapsed_s - changed_s >= quiet_s
            if elapsed_s >= limit_s or (is_quiet and wait is None):
                break
            if is_quiet and mentioned is None:
                mentioned = wait
                environment.say(f"waiting up to {limit_s:g} s, because {wait}")
            await environment.sleep(_POLL_S)

        if problem:
            hint = f"if it needs more than {limit_s:g} s, raise {describe_setting('startup_timeout')}"
            raise StepFailed(f"{problem}; {hint}")
        self._add_startup_timeout(changed_s)
        subject = "the node is" if len(environment.nodes) == 1 else f"{len(environment.nodes)} nodes are"
        return f"{subject} running; the project took {changed_s:.1f} s to start"

    def _add_startup_timeout(self, start_s: float) -> None:
        """Keep a longer timeout from the command line, and raise one that was barely enough."""
        adapter = type(self._system)
        needed_s = max(self._system.startup_timeout_s, start_s * _TIMEOUT_MARGIN)
        if needed_s > adapter.startup_timeout_s and not declares(adapter, "startup_timeout_s"):
            self._draft.add("startup_timeout_s", math.ceil(needed_s))

    def _describe_wait(self, ports: Mapping[str, Ports], helpers: Helpers) -> str | None:
        """Return what is still expected to happen."""
        for service, own in ports.items():
            stated = self._get_stated_port(service)
            expected = own.expected if stated is None else {stated}.difference(own.reachable)
            if expected:
                return f"{service} has not opened port {_join(expected)}"
            if not own.reachable:
                return f"{service} has not opened a port"
        if unfinished := [*helpers.undecided, *self._list_unfinished_jobs(helpers)]:
            return f"{unfinished[0]} may be a job that has not finished"
        return None

    # -- port

    def _get_stated_port(self, service: str) -> int | None:
        if not declares(type(self._system), "port"):
            return None
        port = self._system.port
        return port if isinstance(port, int) else port[service]

    async def _find_port(self, _: Fixture) -> str:
        ports = await self._observer.observe_ports()
        later = f"if it opens its port later, raise {describe_setting('startup_timeout')}"
        for service, own in ports.items():
            stated = self._get_stated_port(service)
            if own.reachable and stated not in (None, *own.reachable):
                raise StepFailed(f"{service} listens on {_describe(own)}, not on {stated}; correct `port`, or {later}")
            if not own.reachable and own.unreachable:
                problem = f"{service} listens only on {_join(own.unreachable)}, which clients cannot reach"
                raise StepFailed(f"{problem}; let it listen on 0.0.0.0")
            if not own.reachable and stated is not None:
                raise StepSkipped(f"{service} listens on no TCP port, so only a client can show that {stated} is right")
            if not own.reachable:
                hint = "if it serves no clients, remove it from `nodes`; for UDP, set `port` and add a health check"
                raise StepFailed(f"{service} listens on no TCP port; {later}; {hint}")

        choice = choose_port({service: own.reachable for service, own in ports.items()})
        if choice and not declares(type(self._system), "port"):
            comment = f"a guess; the nodes also listen on {_join(choice.others)}" if choice.others else ""
            self._draft.add("port", choice.value, comment)
        descriptions = {service: _describe(own) for service, own in ports.items()}
        distinct = set(descriptions.values())
        if len(distinct) == 1:
            return f"every node listens on {distinct.pop()}"
        return "; ".join(f"{service} listens on {description}" for service, description in descriptions.items())

    # -- jobs

    def _list_unfinished_jobs(self, helpers: Helpers) -> list[str]:
        return [name for name in self._system.jobs or () if name in (*helpers.lasting, *helpers.undecided)]

    async def _await_jobs(self, fixture: Fixture) -> str:
        """Wait for the helpers that may be jobs, although the cluster has formed without them."""
        environment = self._environment
        deadline_ns = fixture.ready_ns + int(self._system.startup_timeout_s * 1e9)
        helpers = await self._observer.observe_helpers()
        # The start has waited for the guessed jobs, unless the section lists its own.
        guessed = set(guess_own_jobs(type(self._system)))
        awaited = set(helpers.undecided) - guessed if self._system.jobs is None else guessed
        while awaited.intersection(helpers.undecided) and environment.now_ns() < deadline_ns:
            await environment.sleep(_POLL_S)
            helpers = await self._observer.observe_helpers()
        self._add_jobs(helpers)
        return _describe_helpers(helpers)

    async def _find_jobs(self, _: Fixture) -> str:
        helpers = await self._observer.observe_helpers()
        self._add_jobs(helpers)
        adapter = type(self._system)
        for name in (*list_jobs(adapter), *guess_own_jobs(adapter)):
            if name in helpers.failed:
                hint = "correct it, or give it a profile to leave it out"
                raise StepFailed(f"the job {name} {helpers.failed[name]}; {hint}")
        if unfinished := self._list_unfinished_jobs(helpers):
            hint = f"remove it from `jobs`, or raise {describe_setting('startup_timeout')}"
            raise StepFailed(f"{unfinished[0]} has not finished; {hint}")
        return _describe_helpers(helpers)

    def _add_jobs(self, helpers: Helpers) -> None:
        listed = self._system.jobs
        guessed = guess_own_jobs(type(self._system))
        jobs = list(helpers.finished)
        if listed is None:
            jobs += [name for name in helpers.failed if name in guessed]  # so that no run overlooks the failure
            for name in helpers.undecided:
                self._draft.add_note(f"{name} was still running; if it is a job, list it and raise startup_timeout_s")

        # Runs wait for a guessed job until it is idle, but for a listed one until it exits.
        if listed is None and helpers.idle_after_work and {*jobs, *helpers.idle_after_work} <= {*guessed}:
            self._draft.add_note(f"without `jobs`, runs wait until {_join(helpers.idle_after_work)} is idle")
            return
        for name in helpers.idle_after_work:
            self._draft.add_note(f"{name} works and then idles; if clients must wait for it, give it a health check")

        new_jobs = [name for name in jobs if name not in (listed or ())]
        has_helpers = any(helpers)
        if new_jobs or (listed is None and has_helpers):
            self._draft.add("jobs", new_jobs, "the helpers that must finish first")

    # -- data

    async def _check_data(self, fixture: Fixture) -> str:
        """Fail if a node stores the clients' updates where disk faults do not reach them."""
        environment = self._environment
        search = nodes.require_search(fixture)
        for node in environment.nodes:
            await nodes.expose_stray_files(fixture, node)
        stray = await environment.on_all(environment.nodes, search.list_files)
        if not any(stray.values()) and not self._observer.has_volume_everywhere:
            return await self._find_data(fixture)  # the client may be a skeleton that stores nothing yet
        await self._require_no_distortion()
        if advice := await self._observer.complete_data(stray):
            raise StepFailed(advice.sentence)
        return _NO_STRAY_DATA

    async def _require_no_distortion(self) -> None:
        if distortion := await self._environment.find_distortion():
            raise StepFailed(distortion)

    async def _find_data(self, fixture: Fixture) -> str:
        nodes.require_search(fixture)
        await self._require_no_distortion()
        advice = await self._observer.complete_data()
        if advice is None:
            return _NO_STRAY_DATA
        if advice.is_problem:
            raise StepFailed(advice.sentence)
        if not advice.data:
            raise NotApplicable(advice.sentence)
        return f"nodes keep data in {_join(advice.data)}"


def _describe(ports: Ports) -> str:
    description = _join(sorted(ports.reachable))
    if ports.unreachable:
        description += f" (clients cannot reach {_join(ports.unreachable)})"
    if ports.expected:
        description += f" ({_join(ports.expected)} stayed closed)"
    return description


def _describe_helpers(helpers: Helpers) -> str:
    groups = {"finished": helpers.finished, "lasting": helpers.lasting, "still running": helpers.undecided}
    parts = [f"{label}: {_join(names)}" for label, names in groups.items() if names]
    parts += [f"{name} {ending}" for name, ending in helpers.failed.items()]
    return "; ".join(parts) or "the project has no helpers"


def _join(items: Iterable[object]) -> str:
    return ", ".join(map(str, items))
