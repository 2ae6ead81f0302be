"""The blocking calls of the Docker SDK that only Compose projects need. Each is given a client."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime
from typing import TYPE_CHECKING

from splitbrain.harness.compose.program import Model
from splitbrain.harness.compose.startup import ServiceState
from splitbrain.harness.environments.docker import containers, resources

if TYPE_CHECKING:
    from docker import DockerClient

COPIES = ".copies"
"""The directory in an agent's volume to which `copy_paths` copies."""
COPY_TIMEOUT_S = 300.0


def inspect_service(client: DockerClient, container: str) -> ServiceState:
    """Return the state of a container. It is healthy only if its latest check has passed."""
    state = client.api.inspect_container(container)["State"]
    exit_code = state["ExitCode"] if state["Status"] in ("exited", "dead") else None
    exit_ns = 0 if exit_code is None else int(datetime.fromisoformat(state["FinishedAt"]).timestamp() * 1e9)
    if not (health := state.get("Health")):
        return ServiceState(exit_code, exit_ns=exit_ns)
    is_healthy = state["Running"] and health["Status"] == "healthy" and not health["FailingStreak"]
    output = "".join(check["Output"] for check in (health["Log"] or [])[-1:])
    return ServiceState(exit_code, is_healthy, " ".join(output.split()), exit_ns)


def inspect_image(client: DockerClient, image: str) -> Model:
    return dict(client.images.get(image).attrs)


def find_volume(client: DockerClient, agent: str) -> str:
    """Return where the volume of an agent's container is on the engine's machine."""
    mounts = client.api.inspect_container(agent)["Mounts"]
    return str(next(mount["Source"] for mount in mounts if mount["Destination"] == resources.VOLUME))


def list_services(client: DockerClient, run: str) -> dict[str, str]:
    """Return the id of one container of each service."""
    services = client.api.containers(all=True, filters={"label": f"com.docker.compose.project={run}"})
    return {container["Labels"]["com.docker.compose.service"]: container["Id"] for container in services}


def run_in_container(client: DockerClient, name: str, command: Sequence[str]) -> None:
    status, output = client.containers.get(name).exec_run(list(command))
    if status:
        raise OSError(repr(output))


def copy_paths(client: DockerClient, agent: str, paths: Sequence[str]) -> None:
    """Copy paths of the engine's machine into the agent's volume, as root and with their owners. Raises OSError."""
    from docker.types import Mount

    details = client.api.inspect_container(agent)
    mounts = [Mount(f"/originals/{index}", path, type="bind", read_only=True) for index, path in enumerate(paths)]
    client.containers.create(
        details["Image"],
        ["cp", "-aT", "/originals", f"{resources.VOLUME}/{COPIES}"],
        name=(name := f"{agent}-copy"),
        labels=details["Config"]["Labels"],
        network_mode="none",
        mounts=mounts,
        volumes_from=[agent],
    )
    status, _, errors = containers.run_to_completion(client, name, COPY_TIMEOUT_S)
    # The store may be among the paths, and another run may delete its files meanwhile.
    if status is None or any("No such file" not in line for line in errors.splitlines()):
        raise OSError(errors or f"not finished within {COPY_TIMEOUT_S:g} s; mount large directories read-only")
