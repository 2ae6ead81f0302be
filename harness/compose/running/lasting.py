"""Recognize the running helpers that will never finish, so that nothing waits for them as for jobs."""

from __future__ import annotations

import posixpath
from collections.abc import Callable, Mapping, Sequence
from enum import StrEnum
from functools import partial

from splitbrain.harness.compose.model.jobs import has_job_word, is_endless_loop, is_idle
from splitbrain.harness.compose.model.program import Model
from splitbrain.harness.compose.running import calls, sockets
from splitbrain.harness.compose.running.containers import ServiceContainers
from splitbrain.harness.environments.docker.engine import DockerEngine
from splitbrain.harness.errors import EnvironmentFailure

_INTERVAL_NS = 1_500_000_000
"""A look at a helper's sockets needs a container. Most jobs have finished before the first one."""
_SHELLS = ("sh", "bash", "dash", "ash")
_INITS = ("docker-init", "tini", "dumb-init")


class Activity(StrEnum):
    """What a helper does for ever. The value follows its name in a sentence."""

    IDLE = "is idle"
    LOOPING = "loops for ever"
    SERVING = "is a server"


class LastingHelpers:
    """A periodic look at the helpers. `found` has each helper that did the same lasting thing twice in a row."""

    def __init__(
        self,
        engine: DockerEngine,
        containers: ServiceContainers,
        services: Mapping[str, Model],
        now_ns: Callable[[], int],
    ) -> None:
        self.found: dict[str, Activity] = {}
        self._engine = engine
        self._containers = containers
        self._services = services
        self._now_ns = now_ns
        self._due_ns: dict[str, int] = {}
        self._last_seen: dict[str, Activity | None] = {}
        self._seen_working: set[str] = set()

    async def look_at(self, helper: str) -> Activity | None:
        """Return what the helper does for ever; None if it may still finish."""
        if helper not in self._containers.started:
            return None
        due_ns = self._due_ns.setdefault(helper, self._now_ns() + _INTERVAL_NS)
        if helper in self.found or self._now_ns() < due_ns:
            return self.found.get(helper)

        try:
            activity = await self._find_activity(helper)
        except EnvironmentFailure:  # it has just exited, or is being restarted
            activity = None
        if activity is None:
            self._seen_working.add(helper)
        elif activity is self._last_seen.get(helper):
            self.found[helper] = activity
        self._last_seen[helper] = activity
        self._due_ns[helper] = self._now_ns() + _INTERVAL_NS
        return self.found.get(helper)

    def is_idle_after_work(self, helper: str) -> bool:
        """Return whether the helper behaved like `create-cluster && sleep infinity`."""
        return self.found.get(helper) is Activity.IDLE and helper in self._seen_working

    async def _find_activity(self, helper: str) -> Activity | None:
        service = self._services[helper]
        container = self._containers.find(helper)
        list_commands = partial(calls.list_commands, name=container)
        try:
            commands = await self._engine.call(f"list the processes of {helper}", list_commands)
        except EnvironmentFailure:  # an engine without cgroups cannot list them, but the sockets may show a server
            commands = []
        has_input = bool(service.get("tty") or service.get("stdin_open"))
        if activity := classify_processes(commands, has_input):
            return activity

        # A job may serve metrics while it works. In the network of another service, the sockets may be that one's.
        if has_job_word(helper) or "network_mode" in service:
            return None
        agent = self._containers.any_agent
        read = partial(calls.run_in_network, name=container, agent=agent, command=sockets.READ_SOCKETS)
        table = await self._engine.call(f"list the sockets of {helper}", read)
        if any(not socket.address.is_loopback for socket in sockets.parse_sockets(table)):
            return Activity.SERVING
        return None


def classify_processes(commands: Sequence[str], has_input: bool) -> Activity | None:
    """Return what a container with these processes does for ever, if they show that. Its first process comes first."""
    commands = [command for command in commands if _name_program(command) not in _INITS]
    if not commands:
        return None
    if is_endless_loop(commands[0]):
        return Activity.LOOPING
    if has_input and len(commands) == 1 and " " not in commands[0] and _name_program(commands[0]) in (*_SHELLS, "cat"):
        return Activity.IDLE

    # A shell only waits for its children.
    programs = [command for command in commands if _name_program(command) not in _SHELLS]
    if programs and all(map(is_idle, programs)):
        return Activity.IDLE
    return None


def _name_program(command: str) -> str:
    return posixpath.basename(command.partition(" ")[0])
