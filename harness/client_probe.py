"""Ask a client process which operations it offers, before there is a cluster, to choose the workload and faults."""

from __future__ import annotations

import asyncio
import secrets
import socket
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec

from splitbrain.harness.clients.base import ClientCommand
from splitbrain.harness.clients.process import (
    ClientGone,
    ClientProcess,
    Launch,
    Ready,
    build_variables,
    parse_message,
)
from splitbrain.harness.compose.images import ensure_images
from splitbrain.harness.compose.program import Model
from splitbrain.harness.compose.project import Project
from splitbrain.harness.compose.system import ComposeSystem
from splitbrain.harness.environments.docker import containers, engine, resources
from splitbrain.harness.nodes.location import NodeLocation
from splitbrain.harness.systems.base import System

if TYPE_CHECKING:
    from docker import DockerClient

_TIMEOUT_S = 10.0

_answers: dict[tuple[type[System], ClientCommand], frozenset[str] | None] = {}


def ask_operations(system: type[System], command: ClientCommand, say: Callable[[str], None]) -> frozenset[str] | None:
    """Return the client's operations; None if it does not report them without a node. Raises `UsageError`."""
    if (system, command) not in _answers:
        command.require_program()
        if command.service is None:
            _answers[system, command] = asyncio.run(_ask_here(command))
        elif issubclass(system, ComposeSystem) and system.project and engine.why_unavailable() is None:
            _answers[system, command] = asyncio.run(_ask_in_service(command, command.service, system.project, say))
    return _answers.get((system, command))


def _build_variables(port: int) -> dict[str, str]:
    node = NodeLocation("probe", engine.LOOPBACK, port, "")
    return build_variables(node, [node], 1.0)


async def _ask_here(command: ClientCommand) -> frozenset[str] | None:
    with socket.create_server((engine.LOOPBACK, 0)) as server:  # for a client that connects before it reports ready
        launch = Launch(command.words, _build_variables(server.getsockname()[1]), command.directory)
        process = ClientProcess(launch, lambda output: None, lambda sentence: None)
        try:
            await process.start(_TIMEOUT_S)
        except ClientGone:
            return None
        finally:
            process.kill("was closed")
            await asyncio.wait([process.exited], timeout=_TIMEOUT_S)
        return process.operations


async def _ask_in_service(
    command: ClientCommand, service: str, project: Project, say: Callable[[str], None]
) -> frozenset[str] | None:
    docker = engine.DockerEngine()
    image = (await ensure_images(docker, say, project))[service]
    run = partial(_run_without_input, image=image, service=project.services[service], command=command)
    for line in (await docker.call("ask the client for its operations", run, 6 * _TIMEOUT_S)).encode().splitlines():
        with suppress(msgspec.ValidationError):
            return msgspec.convert(parse_message(line), Ready).operations
    return None


def _run_without_input(client: DockerClient, image: str, service: Model, command: ClientCommand) -> str:
    """Return the output of the client in a container like the service's, but without a network or writable mounts."""
    from docker.types import Mount

    name = f"splitbrain-probe-{secrets.token_hex(4)}"
    binds = [
        mount for mount in service.get("volumes", ()) if mount["type"] == "bind" and Path(mount["source"]).exists()
    ]
    variables = {key: value for key, value in service.get("environment", {}).items() if value is not None}
    try:
        client.containers.create(
            image,
            entrypoint=list(command.words),
            name=name,
            labels=resources.run_labels(name),
            environment=variables | _build_variables(1),
            user=service.get("user"),
            working_dir=service.get("working_dir"),
            network_mode="none",
            mounts=[Mount(mount["target"], mount["source"], type="bind", read_only=True) for mount in binds],
        )
        return containers.run_to_completion(client, name, _TIMEOUT_S).stdout
    finally:
        resources.remove_container(client, name)
