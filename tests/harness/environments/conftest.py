"""A simple system under test for testing environments, and machines with SSH servers."""

from __future__ import annotations

import asyncio
import io
import shutil
import subprocess
from collections.abc import Awaitable, Callable, Iterator, Sequence
from pathlib import Path

import pytest

from splitbrain.harness.environments.base import Node
from splitbrain.harness.environments.docker.node_image import archive_context
from splitbrain.harness.environments.real.environment import AgentEnvironment
from splitbrain.harness.nodes.location import NodeLocation
from splitbrain.harness.nodes.runtime import CallFailed, ConnectFailed
from splitbrain.harness.systems.base import System
from support.machines.leftovers import on_engine
from support.machines.sshd import Machine, container_machines, namespace_machines, no_namespaces
from support.toys import gossip

_ECHO = """
import asyncio, json, os, pathlib, signal, struct, sys, time

port, directory = int(sys.argv[1]), pathlib.Path(sys.argv[2])

async def dial(target):
    reader, writer = await asyncio.wait_for(asyncio.open_connection(target, port), 0.3)
    writer.close()

async def answer(request):
    if request.startswith(b"reach "):
        try:
            await dial(request.split()[1].decode())
        except (OSError, asyncio.TimeoutError):
            return b"no"
        return b"yes"
    if request == b"clock":
        return (directory / "clock.json").read_bytes()
    if request == b"time":
        return repr(time.time()).encode()
    if request == b"pid":
        return str(os.getpid()).encode()
    return request

async def serve(reader, writer):
    while header := await reader.read(4):
        (length,) = struct.unpack(">I", header)
        reply = await answer(await reader.readexactly(length))
        writer.write(struct.pack(">I", len(reply)) + reply)
        await writer.drain()

async def main():
    (directory / "trace.jsonl").open("a").write(json.dumps({"started": os.getpid()}) + "\\n")
    print("listening", flush=True)
    server = await asyncio.start_server(serve, "0.0.0.0", port)
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, os._exit, 0)
    await server.serve_forever()

asyncio.run(main())
"""


class EchoSystem(System):
    """Nodes that echo frames. `reach ADDRESS` returns whether the node can connect to another one."""

    name = "echo"
    lacks = frozenset()
    logs = ("node.log", "trace.jsonl")

    def command(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> list[str]:
        return [node.python, "-c", _ECHO, str(node.port), node.directory]


@pytest.fixture(scope="session")
def echo() -> EchoSystem:
    return EchoSystem()


Ask = Callable[[AgentEnvironment, Node, str], Awaitable[str]]

_DEADLINE_S = 30.0


async def _ask(environment: AgentEnvironment, node: Node, question: str) -> str:
    async with asyncio.timeout(_DEADLINE_S):
        while True:
            try:
                return await _ask_once(environment, node, question)
            except (ConnectFailed, CallFailed):  # a published port accepts connections before the node does
                await asyncio.sleep(0.01)


async def _ask_once(environment: AgentEnvironment, node: Node, question: str) -> str:
    connection = await environment.connect(node, 1.0)
    try:
        return (await connection.call(question.encode(), 5.0)).decode()
    finally:
        connection.close()


@pytest.fixture
def ask() -> Ask:
    """Return a function that asks a node, waiting until it listens."""
    return _ask


Answer = Callable[[AgentEnvironment, Node, str, str], Awaitable[None]]


async def _answers(environment: AgentEnvironment, node: Node, question: str, expected: str) -> None:
    async with asyncio.timeout(_DEADLINE_S):
        while await _ask(environment, node, question) != expected:
            await asyncio.sleep(0.01)


@pytest.fixture
def answers() -> Answer:
    """Return a function that waits until a node gives the expected answer, and fails after a deadline."""
    return _answers


Session = Callable[[AgentEnvironment, Callable[[], Awaitable[None]]], None]


@pytest.fixture
def session() -> Session:
    """Return a function that runs a coroutine between `setup` and `teardown` of an environment."""

    def run(environment: AgentEnvironment, test: Callable[[], Awaitable[None]]) -> None:
        async def main() -> None:
            try:
                await environment.setup()
                await test()
            finally:
                await environment.teardown()

        environment.run(main)

    return run


@pytest.fixture(scope="module")
def scratch_image(tmp_path_factory: pytest.TempPathFactory) -> str:
    """Return an image that has nothing but the static program of `StaticGossip`."""
    if shutil.which("gcc") is None:
        pytest.skip("no C compiler: install the package gcc")
    program = tmp_path_factory.mktemp("image") / "gossip"
    source = Path(gossip.__file__).with_suffix(".c")
    subprocess.run(["gcc", "-static", "-O1", "-o", program, source], check=True, timeout=60)
    recipe = b'FROM scratch\nCOPY gossip /\nUSER 1234\nENTRYPOINT ["/gossip"]\n'
    context, tag = archive_context({"Dockerfile": recipe, "gossip": program.read_bytes()}), gossip.StaticGossip.image
    on_engine(lambda client: client.images.build(fileobj=io.BytesIO(context), custom_context=True, tag=tag, rm=True))
    return tag  # the image stays, since another process may be using it; it is as small as the program


@pytest.fixture(
    scope="module",
    params=[
        pytest.param("namespaces", marks=pytest.mark.local),
        pytest.param("containers", marks=[pytest.mark.docker, pytest.mark.rotated]),
    ],
)
def machines(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[Node, Machine]]:
    """Two machines with ssh servers."""
    directory = tmp_path_factory.mktemp("machines")
    if request.param == "containers":
        with container_machines(("n1", "n2"), directory) as made:
            yield made
        return
    if (reason := no_namespaces()) is not None:
        pytest.skip(reason)
    with namespace_machines(("n1", "n2"), directory) as made:
        yield made


@pytest.fixture
def own_home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return an empty home directory: no keys, known hosts or configuration, and no ssh agent."""
    home = tmp_path / "home"
    (home / ".ssh").mkdir(parents=True)
    monkeypatch.setenv("HOME", str(home))
    monkeypatch.delenv("SSH_AUTH_SOCK", raising=False)
    return home
