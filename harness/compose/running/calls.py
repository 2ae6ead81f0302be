"""The blocking calls of the Docker SDK that only Compose projects need. Each is given a client."""

from __future__ import annotations

import re
import secrets
import shlex
from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import TYPE_CHECKING, Literal, NamedTuple

from splitbrain.harness.agent.deadline import scale_to_load
from splitbrain.harness.agent.processes.exec_supervisor import CommandResult
from splitbrain.harness.compose.model.program import Model
from splitbrain.harness.compose.model.startup import ServiceState
from splitbrain.harness.environments.docker import containers, resources

if TYPE_CHECKING:
    from docker import DockerClient

COPIES = ".copies"
"""The directory in an agent's volume with the copies of bind mounts."""
COPY_TIMEOUT_S = 300.0
_READ_TIMEOUT_S = 10.0
_ADDED = 1
"""The engine's code for a path that a container has added to its image."""


def inspect_service(client: DockerClient, container: str) -> ServiceState:
    """Return the state of a container. It is healthy only if its latest check has passed."""
    state = client.api.inspect_container(container)["State"]
    exit_code = None
    exit_ns = 0
    if state["Status"] in ("exited", "dead"):
        exit_code = state["ExitCode"]
        exit_ns = int(datetime.fromisoformat(state["FinishedAt"]).timestamp() * 1e9)

    health = state.get("Health")
    if not health:
        return ServiceState(exit_code, exit_ns=exit_ns)
    is_healthy = state["Running"] and health["Status"] == "healthy" and not health["FailingStreak"]
    last_output = health["Log"][-1]["Output"] if health["Log"] else ""
    return ServiceState(exit_code, is_healthy, " ".join(last_output.split()), exit_ns)


def inspect_image(client: DockerClient, image: str) -> Model:
    return dict(client.images.get(image).attrs)


def find_image(client: DockerClient, container: str) -> str:
    return str(client.api.inspect_container(container)["Image"])


def find_volume(client: DockerClient, agent: str) -> str:
    """Return where the volume of an agent's container is on the engine's machine."""
    mounts = client.api.inspect_container(agent)["Mounts"]
    return str(next(mount["Source"] for mount in mounts if mount["Destination"] == resources.VOLUME))


def list_services(client: DockerClient, run: str) -> dict[str, str]:
    """Return the id of the container of each service."""
    services = client.api.containers(all=True, filters={"label": f"com.docker.compose.project={run}"})
    return {container["Labels"]["com.docker.compose.service"]: container["Id"] for container in services}


def list_added(client: DockerClient, name: str) -> list[str]:
    """Return the paths that the container has and its image does not, apart from those in mounts."""
    return [change["Path"] for change in client.api.diff(name) or () if change["Kind"] == _ADDED]


def find_user(client: DockerClient, name: str) -> int:
    """Return the id of the container's user; 0 if it cannot be found."""
    from docker.errors import NotFound

    user, _, _group = client.api.inspect_container(name)["Config"]["User"].partition(":")
    if not user:
        return 0
    if user.isdigit():
        return int(user)

    try:
        chunks, _ = client.api.get_archive(name, "/etc/passwd")
        archive = b"".join(chunks).decode(errors="replace")
    except NotFound:
        return 0
    # A tar archive has the file in one piece, so `redis:x:999` follows a newline, or the zeros that end the header.
    entry = re.search(rf"[\0\n]{re.escape(user)}:[^:]*:(\d+)", archive)
    return int(entry[1]) if entry else 0


def run_in_container(client: DockerClient, name: str, command: Sequence[str]) -> str:
    """Return the output of the command. Raises OSError if it fails."""
    status, output = client.containers.get(name).exec_run(list(command))
    if status:
        raise OSError(repr(output))
    assert isinstance(output, bytes)
    return output.decode(errors="replace")


def list_commands(client: DockerClient, name: str) -> list[str]:
    """Return the command line of each process in the container, beginning with its first process."""
    first_pid = str(containers.inspect_state(client, name).pid)
    table = client.api.top(name)
    pid_column = table["Titles"].index("PID")
    rows = sorted(table["Processes"] or (), key=lambda row: row[pid_column] != first_pid)
    return [row[-1] for row in rows if not row[-1].endswith("<defunct>")]


def list_neighbours(client: DockerClient, name: str, agent: str) -> list[str]:
    """Return the addresses in the container's ARP table, which outlasts its connections. Raises OSError."""
    rows = run_in_network(client, name, agent, ["cat", "/proc/net/arp"]).splitlines()[1:]
    return [row.split()[0] for row in rows]


def run_in_network(client: DockerClient, name: str, agent: str, command: Sequence[str]) -> str:
    """Return the output of a command in the container's network; nothing if the container is down. Raises OSError.

    Its own image may have no tools, so a container with the image of `agent` joins its network.
    """
    if containers.inspect_state(client, name).pid is None:
        return ""
    details = client.api.inspect_container(agent)
    reader = f"{agent}-reader-{secrets.token_hex(4)}"
    client.containers.create(
        details["Image"],
        list(command),
        name=reader,
        labels=details["Config"]["Labels"],
        network_mode=f"container:{name}",
        cap_drop=["ALL"],
        use_config_proxy=False,
    )
    try:
        status, output, errors = containers.run_to_completion(client, reader, scale_to_load(_READ_TIMEOUT_S))
    finally:
        resources.remove_container(client, reader)
    if status != 0:
        raise OSError(errors or f"not finished within {_READ_TIMEOUT_S:g} s")
    return output


class Copy(NamedTuple):
    """What to copy from bind mounts and volumes."""

    sources: Sequence[tuple[Literal["bind", "volume"], str]]
    """The type and the source of each mount."""
    targets: Mapping[str, str]
    """Where each path is copied to. `0/log` is `log` in the first source, and `.` has all sources by their indices."""


def copy_paths(client: DockerClient, agent: str, copy: Copy) -> None:
    """Copy into the agent's volume, as root and with the owners. What is missing is skipped. Raises OSError."""
    from docker.types import Mount

    details = client.api.inspect_container(agent)
    mounts = [
        Mount(f"/originals/{index}", path, kind, read_only=True) for index, (kind, path) in enumerate(copy.sources)
    ]
    commands = (["cp", "-aT", f"/originals/{path}", target] for path, target in copy.targets.items())
    name = f"{agent}-copy-{secrets.token_hex(4)}"
    client.containers.create(
        details["Image"],
        ["sh", "-c", "; ".join(map(shlex.join, commands))],
        name=name,
        labels=details["Config"]["Labels"],
        network_mode="none",
        mounts=mounts,
        volumes_from=[agent],
    )
    require_copied(containers.run_to_completion(client, name, scale_to_load(COPY_TIMEOUT_S)))


def require_copied(result: CommandResult) -> None:
    """Raise OSError unless `cp` has copied everything that still exists."""
    status, _, errors = result
    # The store may be among the paths, and another run may delete its files meanwhile.
    if status is None or any("No such file" not in line for line in errors.splitlines()):
        raise OSError(errors or f"not finished within {COPY_TIMEOUT_S:g} s; mount fewer files, or mount them read-only")
