"""The services of a run's model, as the harness needs them to inject faults and to observe their effects."""

from __future__ import annotations

import copy
from collections.abc import Mapping, Sequence

from splitbrain.harness.compose.model.program import Model
from splitbrain.harness.environments.docker.containers import LOG_DRIVER, LOG_OPTIONS
from splitbrain.harness.environments.docker.resources import PERIOD_US

_HEALTH_INTERVAL = "1s"
"""With the usual 30 s, a restarted node would seem to be down for much longer than it is."""


def describe_service(original: Model, image: Model, labels: Mapping[str, str]) -> Model:
    """Return a service that runs exactly this image, given as the engine describes it."""
    # The harness itself reads the logs from the engine, and starts the services in order.
    dropped = ("build", "profiles", "develop", "logging", "depends_on")
    service = {key: copy.deepcopy(value) for key, value in original.items() if key not in dropped}
    # With the team's labels, a proxy of the team's own project might route requests to this run.
    service.update(image=image["Id"], pull_policy="never", labels=dict(labels))
    service["logging"] = {"driver": LOG_DRIVER, "options": dict(LOG_OPTIONS)}
    if "healthcheck" in service or image["Config"].get("Healthcheck"):
        check = {key: value for key, value in service.get("healthcheck", {}).items() if not key.startswith("start_")}
        service["healthcheck"] = {**check, "interval": _HEALTH_INTERVAL}
    return service


def describe_node(
    service: Model, image: Model, agent: str, launcher: str | None, command: Sequence[str], variables: Mapping[str, str]
) -> Model:
    """Return the service of a node beside the container `agent`. `command` and `variables` override the service's."""
    node = copy.deepcopy(service)
    node["volumes_from"] = [*node.get("volumes_from", ()), f"container:{agent}"]
    node["environment"] = {**node.get("environment", {}), **variables}
    node["command"] = list(command) or node.get("command")
    node["restart"] = "no"  # the harness applies the policy, so that no node restarts in the middle of a fault
    node.get("deploy", {}).pop("restart_policy", None)
    _convert_cpus_to_quota(node)
    if launcher is not None:
        prepend_launcher(node, image, launcher)
        node["pid"] = f"container:{agent}"
    return node


def _convert_cpus_to_quota(node: Model) -> None:
    """The engine refuses a quota, which the fault `slow` sets, for a container that has a number of CPUs."""
    limits = node.get("deploy", {}).get("resources", {}).get("limits", {})
    own_cpus = float(node.pop("cpus", 0))
    deployed_cpus = float(limits.pop("cpus", 0))
    if cpus := max(own_cpus, deployed_cpus):
        node["cpu_quota"] = int(cpus * PERIOD_US)


def prepend_launcher(node: Model, image: Model, launcher: str) -> None:
    """Let the launcher start whatever the container would have started."""
    entrypoint = node.get("entrypoint")
    if entrypoint is None:
        entrypoint = image["Config"].get("Entrypoint")
        # The engine ignores the image's command if it gets an entry point.
        node["command"] = node["command"] or image["Config"].get("Cmd")
    node["entrypoint"] = [launcher, *(entrypoint or ())]
