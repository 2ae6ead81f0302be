"""Give each container of a project a service of its own: each `pre_start` hook, and each replica."""

from __future__ import annotations

import copy
from collections.abc import Mapping, Sequence

from splitbrain.harness.compose.model.network import list_addresses
from splitbrain.harness.compose.model.program import Model
from splitbrain.harness.compose.model.startup import COMPLETED

Replicas = Mapping[str, Sequence[str]]
"""The names that the containers of each service have in a run."""


def name_image(model: Model, service: str) -> str:
    """Return the tag of the service's image in the team's own project."""
    return str(model["services"][service].get("image", f"{model['name']}-{service}"))


def expand_hooks(model: Model) -> Model:
    """Turn `pre_start` hooks into init containers. Compose would run them after the disk layer has covered the data."""
    for name, service in [*model["services"].items()]:
        for number, hook in enumerate(service.pop("pre_start", ()), 1):
            step = f"{name}-pre-start-{number}"
            model["services"][step] = {
                "image": name_image(model, name),
                **hook,
                "environment": service.get("environment", {}) | hook.get("environment", {}),
                "networks": dict.fromkeys(service.get("networks", ())),
                "volumes_from": [name],
                "depends_on": service.get("depends_on", {}),
            }
            service["depends_on"] = service.get("depends_on", {}) | {step: {"condition": COMPLETED}}
    return model


def count_replicas(service: Model) -> int | None:
    """Return how many replicas the service has; None if the file does not say."""
    count = service.get("scale", service.get("deploy", {}).get("replicas"))
    return None if count is None else int(count)


def name_replicas(services: Mapping[str, Model], nodes: Sequence[str], total: int | None = None) -> Replicas:
    """Return the replicas of all services.

    `total` is the wanted number of nodes. It applies only if it is clear which service to scale: the only one in
    `nodes` that states a number of replicas, or else the only one in `nodes`.
    """
    stated = {name: count_replicas(service) for name, service in services.items()}
    counts = {name: 1 if count is None else count for name, count in stated.items()}

    scalable = [name for name in nodes if stated[name] is not None] or nodes
    if total is not None and len(scalable) == 1 and not is_unique(services[scalable[0]]):
        scaled = scalable[0]
        other_count = sum(counts[name] for name in nodes if name != scaled)
        counts[scaled] = max(1, total - other_count)
    return {name: _number_replicas(name, count) for name, count in counts.items()}


def _number_replicas(service: str, count: int) -> list[str]:
    if count == 1:
        return [service]
    return [f"{service}-{number}" for number in range(1, count + 1)]


def is_unique(service: Model) -> bool:
    """Return whether the service has something that two replicas cannot share."""
    return "container_name" in service or bool(list_addresses(service))


def expand_replicas(model: Model, replicas: Replicas) -> Model:
    """Return a model with a service for each replica. All replicas answer to the name of their service."""
    services = {}
    for name, original in model["services"].items():
        for replica in replicas[name]:
            service = copy.deepcopy(original)
            service.pop("scale", None)
            service.get("deploy", {}).pop("replicas", None)
            _refer_to_replicas(service, replicas)
            if replica != name:
                service["container_name"] = f"{model['name']}-{replica}"
                _add_alias(service, name)
            services[replica] = service
    return {**model, "services": services}


def _refer_to_replicas(service: Model, replicas: Replicas) -> None:
    """Let the service depend on and link to all replicas of another, but share only with the first replica."""
    needs = service.get("depends_on", {})
    service["depends_on"] = {replica: need for other, need in needs.items() for replica in replicas.get(other, ())}

    for key in ("network_mode", "pid", "ipc"):
        if ":" in service.get(key, ""):
            service[key] = _refer_to_first(service[key], replicas)
    service["volumes_from"] = [_refer_to_first(source, replicas) for source in service.get("volumes_from", ())]

    links = []
    for link in service.get("links", ()):
        target, _, alias = link.partition(":")
        links += [f"{replica}:{alias or target}" for replica in replicas.get(target, ())]
    service["links"] = links


def _refer_to_first(reference: str, replicas: Replicas) -> str:
    """Return `service:NAME`, `NAME` or `NAME:ro` with the name of that service's first replica."""
    prefix = "service:" if reference.startswith("service:") else ""
    name, colon, mode = reference.removeprefix(prefix).partition(":")
    if not replicas.get(name):
        return reference
    return f"{prefix}{replicas[name][0]}{colon}{mode}"


def _add_alias(service: Model, alias: str) -> None:
    """Let the service answer to this name in all its networks."""
    networks = service.get("networks", {})
    for name in networks:
        settings = networks[name] or {}
        networks[name] = {**settings, "aliases": [alias, *settings.get("aliases", ())]}
