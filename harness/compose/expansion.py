"""Give each container of a project a service of its own: each `pre_start` hook, and each replica."""

from __future__ import annotations

import copy
from collections.abc import Mapping, Sequence

from splitbrain.harness.compose.network import list_addresses
from splitbrain.harness.compose.program import Model
from splitbrain.harness.compose.startup import COMPLETED

Replicas = Mapping[str, Sequence[str]]
"""The names that the containers of each service have in a run."""


def name_image(model: Model, service: str) -> str:
    """Return the tag of the service's image in the team's own project."""
    return str(model["services"][service].get("image", f"{model['name']}-{service}"))


def expand_hooks(model: Model) -> Model:
    """Turn `pre_start` hooks into init containers. Compose would run them after the disk layer has covered the data."""
    for name, service in [*model["services"].items()]:
        for number, hook in enumerate(service.pop("pre_start", ()), 1):
            model["services"][step := f"{name}-pre-start-{number}"] = {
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
    """Return the replicas of all services. Those of `nodes` are `total` in all, if it is clear which one to scale."""
    stated = {name: count_replicas(service) for name, service in services.items()}
    counts = {name: 1 if count is None else count for name, count in stated.items()}
    scaled, *others = [name for name in nodes if stated[name] is not None] or nodes
    if total is not None and not others and not is_unique(services[scaled]):
        counts[scaled] = max(1, total - sum(counts[name] for name in nodes if name != scaled))
    return {
        name: [name] if count == 1 else [f"{name}-{number + 1}" for number in range(count)]
        for name, count in counts.items()
    }


def is_unique(service: Model) -> bool:
    """Return whether the service has something that two replicas cannot share."""
    return "container_name" in service or bool(list_addresses(service))


def expand_replicas(model: Model, replicas: Replicas) -> Model:
    """Return a model with a service for each replica. All replicas answer to the name of their service."""

    def refer_to_first(reference: str) -> str:
        """Correct `service:NAME`, `NAME` or `NAME:ro`."""
        prefix = "service:" if reference.startswith("service:") else ""
        name, colon, mode = reference.removeprefix(prefix).partition(":")
        return f"{prefix}{next(iter(replicas.get(name, ())), name)}{colon}{mode}"

    services = {}
    for name, original in model["services"].items():
        for replica in replicas[name]:
            service = services[replica] = copy.deepcopy(original)
            service.pop("scale", None)
            service.get("deploy", {}).pop("replicas", None)
            needs = service.get("depends_on", {}).items()
            service["depends_on"] = {each: need for other, need in needs for each in replicas.get(other, ())}
            for key in service.keys() & {"network_mode", "pid", "ipc"}:
                service[key] = refer_to_first(service[key]) if ":" in service[key] else service[key]
            service["volumes_from"] = [*map(refer_to_first, service.get("volumes_from", ()))]
            links = (link.partition(":") for link in service.get("links", ()))
            service["links"] = [f"{each}:{alias or to}" for to, _, alias in links for each in replicas.get(to, ())]
            if replica != name:
                service["container_name"] = f"{model['name']}-{replica}"
                for network, part in service.get("networks", {}).items():
                    service["networks"][network] = {**(part or {}), "aliases": [name, *(part or {}).get("aliases", ())]}
    return {**model, "services": services}
