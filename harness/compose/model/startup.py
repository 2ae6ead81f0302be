"""Decide when each service starts, as `depends_on` says.

Compose could do that, but the harness has to act in between: the disk layer must cover a volume after an init
container has filled it, and a node's health check may pass only once the adapter has formed the cluster.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from functools import partial
from typing import NamedTuple

from splitbrain.harness.compose.model.program import Model
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.safety.escape import short

_STARTED = "service_started"
_HEALTHY = "service_healthy"
COMPLETED = "service_completed_successfully"


class ServiceState(NamedTuple):
    """The state of a service's container. `is_healthy` is None without a health check."""

    exit_code: int | None = None
    is_healthy: bool | None = None
    health_output: str = ""
    exit_ns: int = 0
    """When it exited, in nanoseconds since the epoch."""


def describe_unhealthy(name: str, state: ServiceState) -> str:
    description = f"the health check of {name} does not pass"
    if state.health_output:
        description += f" ({short(state.health_output)})"
    return description


def is_restarted(service: Model, state: ServiceState) -> bool:
    """Return whether the service has exited in a way after which its restart policy starts it again."""
    policy = find_restart_policy(service)
    if state.exit_code is None or not policy:
        return False
    if policy.startswith("on-failure"):
        return state.exit_code != 0
    return True


def find_restart_policy(service: Model) -> str:
    """Return a policy such as `always` or `on-failure:3`; an empty string if the service is never restarted."""
    deployed = service.get("deploy", {}).get("restart_policy")
    policy = str(deployed.get("condition", "any") if deployed else service.get("restart", "no"))
    return "" if policy in ("no", "none") else policy


def needs_node(name: str, services: Mapping[str, Model], nodes: Collection[str]) -> bool:
    """Return whether the service is a node or depends on one, even through others."""
    needs = services.get(name, {}).get("depends_on", ())
    return name in nodes or any(needs_node(other, services, nodes) for other in needs)


class ServiceExited(EnvironmentFailure):
    """An error for a service that has exited, and so will never be what another service waits for."""

    def __init__(self, service: str, dependent: str) -> None:
        super().__init__(f"{dependent} needs the service {service}")
        self.service = service


class Dependencies:
    """What each service waits for.

    The nodes also wait for the init containers of all nodes, if these containers need no node.
    """

    def __init__(self, services: Mapping[str, Model], nodes: Collection[str]) -> None:
        self._needs_node = partial(needs_node, services=services, nodes=nodes)
        self._needs: dict[str, Model] = {}
        for name, service in services.items():
            needs = service.get("depends_on", {})
            self._needs[name] = {other: need for other, need in needs.items() if other in services}

        init_containers = {
            other: need
            for node in nodes
            for other, need in self._needs[node].items()
            if need["condition"] == COMPLETED and not self._needs_node(other)
        }
        for node in nodes:
            self._needs[node] |= init_containers

    def wait_for_job(self, node: str, job: str) -> None:
        """Let the node wait until the job has finished, unless the job itself needs a node."""
        # A job that the node only wants healthy has more to do once the node runs, such as setting its password.
        continues_beside_node = self._needs[node].get(job, {}).get("condition") == _HEALTHY
        if not self._needs_node(job) and not continues_beside_node:
            self._needs[node][job] = {"condition": COMPLETED}

    def find_wait(self, name: str, states: Mapping[str, ServiceState]) -> str | None:
        """Describe what keeps a service from starting, given the states of those that have; None if nothing does.

        Raises `EnvironmentFailure` if waiting cannot help.
        """
        for other, need in self._needs[name].items():
            state = states.get(other)
            condition = need["condition"]
            if state is None:
                return self.find_wait(other, states) or f"{other} has not started"
            if _is_met(condition, state):
                continue
            if state.exit_code is not None:
                if need.get("required", True):
                    raise ServiceExited(other, name)
                continue

            if condition == COMPLETED:
                return f"{other} has not finished"
            if state.is_healthy is None:
                raise EnvironmentFailure(f"{name} waits for {other} to be healthy, but that has no health check")
            return describe_unhealthy(other, state)
        return None


def _is_met(condition: str, state: ServiceState) -> bool:
    """Return whether a started service meets a condition of `depends_on`."""
    if condition == _STARTED:
        return True
    if condition == _HEALTHY:
        return bool(state.is_healthy)
    return state.exit_code == 0
