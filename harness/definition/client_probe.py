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
from splitbrain.harness.compose.model.program import Model
from splitbrain.harness.compose.model.project import Project
from splitbrain.harness.compose.running.images import ensure_images
from splitbrain.harness.compose.system import ComposeSystem
from splitbrain.harness.environments.docker import containers, engine, resources
from splitbrain.harness.nodes.location import NodeLocation
from splitbrain.harness.nodes.timeouts import describe_setting
from splitbrain.harness.nodes.warnings import Warnings
from splitbrain.harness.systems.base import System

if TYPE_CHECKING:
    from docker import DockerClient

_GRACE_S = 10.0

_answers: dict[tuple[type[System], ClientCommand, float], frozenset[str] | None] = {}
_warnings: dict[tuple[type[System], ClientCommand], Warnings] = {}


def ask_operations(
    system: type[System], command: ClientCommand, timeout_s: float, say: Callable[[str], None]
) -> frozenset[str] | None:
    """Return the client's operations; None, with a warning, if it needs a node to report them. Raises `UsageError`."""
    if (key := (system, command, timeout_s)) not in _answers:
        command.require_program()
        if command.service is None:
            _answers[key] = asyncio.run(_ask_here(command, timeout_s))
        elif issubclass(system, ComposeSystem) and system.project and engine.why_unavailable() is None:
            _answers[key] = asyncio.run(_ask_in_service(command, command.service, system.project, timeout_s, say))
        if key in _answers and _answers[key] is None:  # not refused, because it may work once there are nodes
            _warnings.setdefault((system, command), Warnings(say)).add(
                "client",
                f"the client {command} did not report ready without a node, so its `status` is not used and "
                f"the default workload is {system.workloads[0]}",
                "print ready before connecting, or raise "
                f"{describe_setting('startup_timeout')} if it needs more than {timeout_s:g} s",
            )
    return _answers.get(key)


def find_warnings(system: type[System], command: ClientCommand) -> Warnings:
    """Return the warnings of `ask_operations`, so that each run with this client can store them."""
    return _warnings.get((system, command), Warnings())


def _build_variables(port: int) -> dict[str, str]:
    node = NodeLocation("probe", engine.LOOPBACK, port, "")
    return build_variables(node, [node], 1.0)


async def _ask_here(command: ClientCommand, timeout_s: float) -> frozenset[str] | None:
    with socket.create_server((engine.LOOPBACK, 0)) as server:  # for a client that connects before it reports ready
        launch = Launch(command.words, _build_variables(server.getsockname()[1]), command.directory)
        process = ClientProcess(launch, lambda output: None, lambda sentence: None)
        loop = asyncio.get_running_loop()

        def limit_wait() -> None:  # a client that has connected waits for a node, so more time would not help it
            loop.remove_reader(server)
            loop.call_later(_GRACE_S, process.kill, "waits for a node")

        loop.add_reader(server, limit_wait)
        try:
            await process.start(timeout_s)
        except ClientGone:
            return None
        finally:
            process.kill("was closed")
            await asyncio.wait([process.exited], timeout=_GRACE_S)
        return process.operations


async def _ask_in_service(
    command: ClientCommand, service: str, project: Project, timeout_s: float, say: Callable[[str], None]
) -> frozenset[str] | None:
    docker = engine.DockerEngine()
    image = (await ensure_images(docker, say, project))[service]
    run = partial(_run_without_input, image=image, service=project.services[service], command=command, wait_s=timeout_s)
    output = await docker.call("ask the client for its operations", run, timeout_s + 5 * _GRACE_S)
    for line in output.encode().splitlines():
        with suppress(msgspec.ValidationError):
            return msgspec.convert(parse_message(line), Ready).operations
    return None


def _run_without_input(client: DockerClient, image: str, service: Model, command: ClientCommand, wait_s: float) -> str:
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
        return containers.run_to_completion(client, name, wait_s).stdout
    finally:
        resources.remove_container(client, name)
