"""Decide when each service starts, as `depends_on` says, and which services are jobs that clients must wait for.

Compose could do that, but the harness has to act in between: the disk layer must cover a volume after an init
container has filled it, and a node's health check may pass only once the adapter has formed the cluster.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from functools import partial
from typing import NamedTuple

from splitbrain.harness.compose.program import Model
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
    return f"the health check of {name} does not pass" + f" ({short(state.health_output)})" * bool(state.health_output)


def is_restarted(service: Model, state: ServiceState) -> bool:
    """Return whether the service has exited in a way after which its restart policy starts it again."""
    policy = _find_restart_policy(service)
    return (
        state.exit_code is not None and bool(policy) and not (policy.startswith("on-failure") and not state.exit_code)
    )


def _find_restart_policy(service: Model) -> str:
    deployed = service.get("deploy", {}).get("restart_policy")
    policy = str(deployed.get("condition", "any") if deployed else service.get("restart", "no"))
    return "" if policy in ("no", "none") else policy


def guess_jobs(services: Mapping[str, Model], nodes: Collection[str], clients: Collection[str] = ()) -> list[str]:
    """Return the helpers that depend on a node, even through others, and show no sign of being a server."""

    def is_server(service: Model) -> bool:
        check = service.get("healthcheck")
        has_check = check and not check.get("disable") and check.get("test") != ["NONE"]
        return bool(has_check or service.get("ports") or service.get("expose") or _find_restart_policy(service))

    helpers = [name for name in services if name not in (*nodes, *clients)]
    return [name for name in helpers if _needs_node(name, services, nodes) and not is_server(services[name])]


def _needs_node(name: str, services: Mapping[str, Model], nodes: Collection[str]) -> bool:
    needs = services.get(name, {}).get("depends_on", ())
    return name in nodes or any(_needs_node(other, services, nodes) for other in needs)


class ServiceExited(EnvironmentFailure):
    """A service has exited, and so will never be what another one waits for."""

    def __init__(self, service: str, dependent: str) -> None:
        super().__init__(f"{dependent} needs the service {service}")
        self.service = service


class Dependencies:
    """What each service waits for. The nodes also wait for the init containers of all nodes, if those need no node."""

    def __init__(self, services: Mapping[str, Model], nodes: Collection[str]) -> None:
        self._needs_node = partial(_needs_node, services=services, nodes=nodes)
        self._needs: dict[str, Model] = {
            name: {other: need for other, need in service.get("depends_on", {}).items() if other in services}
            for name, service in services.items()
        }
        needs = [pair for node in nodes for pair in self._needs[node].items()]
        jobs = {name: need for name, need in needs if need["condition"] == COMPLETED and not self._needs_node(name)}
        for node in nodes:
            self._needs[node] |= jobs

    def wait_for_job(self, node: str, job: str) -> None:
        """Let the node wait until the job has finished, unless that needs a node."""
        if not self._needs_node(job):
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
            if condition == _STARTED or (state.is_healthy if condition == _HEALTHY else state.exit_code == 0):
                continue
            if state.exit_code is not None and need.get("required", True):
                raise ServiceExited(other, name)
            if state.exit_code is None and condition == COMPLETED:
                return f"{other} has not finished"
            if state.exit_code is None and state.is_healthy is None:
                raise EnvironmentFailure(f"{name} waits for {other} to be healthy, but that has no health check")
            if state.exit_code is None:
                return describe_unhealthy(other, state)
        return None
