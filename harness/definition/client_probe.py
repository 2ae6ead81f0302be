"""Ask a client process which operations it offers, before there is a cluster, to choose the workload and faults."""

from __future__ import annotations

import asyncio
import os
import secrets
import socket
from collections.abc import Callable
from contextlib import suppress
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
from splitbrain.harness.compose.running import sealing
from splitbrain.harness.compose.running.images import ensure_images
from splitbrain.harness.compose.system import ComposeSystem
from splitbrain.harness.environments.docker import containers, engine, resources
from splitbrain.harness.environments.docker.base_image import BASE_IMAGE_VARIABLE
from splitbrain.harness.environments.docker.environment import remove_run
from splitbrain.harness.environments.docker.node_image import ensure_node_image
from splitbrain.harness.nodes.location import NodeLocation
from splitbrain.harness.nodes.timeouts import describe_setting
from splitbrain.harness.nodes.variables import add_passed_variables
from splitbrain.harness.nodes.warnings import Warnings
from splitbrain.harness.systems.base import System

if TYPE_CHECKING:
    from docker import DockerClient
    from docker.types import Mount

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
    run = f"splitbrain-probe-{secrets.token_hex(4)}"
    settings = project.services[service]
    try:
        mounts = await _prepare_mounts(docker, run, settings, say)

        def ask(client: DockerClient) -> str:
            _create_container(client, run, image, settings, mounts, command)
            return containers.run_to_completion(client, run, timeout_s).stdout

        output = await docker.call("ask the client for its operations", ask, timeout_s + 5 * _GRACE_S)
    finally:
        await remove_run(docker, run)
    for line in output.encode().splitlines():
        with suppress(msgspec.ValidationError):
            return msgspec.convert(parse_message(line), Ready).operations
    return None


async def _prepare_mounts(
    docker: engine.DockerEngine, run: str, service: Model, say: Callable[[str], None]
) -> list[Mount]:
    """Return the service's bind mounts, all read-only, and with sealed volumes in place of directories."""
    from docker.types import Mount

    binds = [
        mount for mount in service.get("volumes", ()) if mount["type"] == "bind" and Path(mount["source"]).exists()
    ]
    sources = {source for mount in binds if (source := sealing.find_source(mount, {}))}
    sealed = {}
    if sources:
        tools = await ensure_node_image(docker, say, os.environ.get(BASE_IMAGE_VARIABLE))
        sealed = await sealing.seal_all(docker, run, tools, sources)

    mounts = []
    for mount in binds:
        if volume := sealed.get(sealing.Source("bind", mount["source"])):
            mounts.append(Mount(mount["target"], volume, read_only=True, no_copy=True))
        else:
            mounts.append(Mount(mount["target"], mount["source"], type="bind", read_only=True))
    return mounts


def _create_container(
    client: DockerClient, run: str, image: str, service: Model, mounts: list[Mount], command: ClientCommand
) -> None:
    """Create a container for the client that is like the service's, but has no network. It is named after the run."""
    variables = {key: value for key, value in service.get("environment", {}).items() if value is not None}
    client.containers.create(
        image,
        entrypoint=list(command.words),
        name=run,
        labels=resources.run_labels(run),
        environment=add_passed_variables(variables | _build_variables(1)),
        user=service.get("user"),
        working_dir=service.get("working_dir"),
        network_mode="none",
        mounts=mounts,
    )
