"""A run sees the files in the user's read-only directories and volumes, and reaches nothing that listens there."""

import asyncio
import os
import secrets
import select
import socket
from contextlib import ExitStack

import pytest

from splitbrain.harness.compose.model.guard import require_isolable
from splitbrain.harness.compose.model.project import Project
from splitbrain.harness.compose.running import sealing
from splitbrain.harness.environments.docker.engine import DockerEngine
from splitbrain.harness.environments.docker.environment import remove_run
from splitbrain.harness.errors import UsageError
from support.machines.compose import find_shell_image, require_compose, run_for_results, write_project
from support.machines.leftovers import on_engine
from support.toys.reporting_store import SERVER

KNOCK = """
import contextlib, os, socket, sys
for directory in sys.argv[1:]:
    assert open(f"{directory}/a/b/file").read() == "shown"
    socket.socket(socket.AF_UNIX).connect_ex(f"{directory}/a/b/db.sock")
    with contextlib.suppress(OSError):
        os.write(os.open(f"{directory}/a/b/fifo", os.O_WRONLY | os.O_NONBLOCK), b"knock")
"""
CLIENT = """
import json, os, socket, sys
os.system("python3 /knock.py /plain")
print(json.dumps({"type": "ready", "operations": ["read", "write"]}), flush=True)
for request in map(json.loads, sys.stdin):
    with socket.create_connection((os.environ["SPLITBRAIN_ADDRESS"], 7000)) as server:
        server.sendall(json.dumps(request["args"]).encode() + b"\\n")
        print(json.dumps({"id": request["id"], "type": "ok", "value": json.load(server.makefile())}), flush=True)
"""


@pytest.fixture
def mine(tmp_path):
    """Return a directory of the user, whose name needs escapes in the options of a mount."""
    directory = tmp_path / "my, files"
    (directory / "a/b").mkdir(parents=True)
    (directory / "a/b/file").write_text("shown")
    return directory


@pytest.fixture
def listen(mine, monkeypatch):
    """Return a function that starts the user's listeners. It returns a function that says whether any was reached."""
    with ExitStack() as stack:

        def listen():
            monkeypatch.chdir(mine / "a/b")  # the path of a socket must be short
            server = stack.enter_context(socket.create_server("db.sock", family=socket.AF_UNIX))
            os.mkfifo("fifo")
            pipe = stack.enter_context(open("fifo", "r+b", buffering=0))
            return lambda: bool(select.select([server, pipe], [], [], 0)[0])

        yield listen


@pytest.fixture
def name():
    name = f"splitbrain-test-{secrets.token_hex(4)}"
    yield name
    asyncio.run(remove_run(DockerEngine(), name))


def test_every_directory_of_the_user_is_replaced(mine):
    def bind(source):
        return {"type": "bind", "source": str(source), "target": f"/{len(str(source))}", "read_only": True}

    kept = [bind(mine / "a/b/file"), bind(mine / "a"), bind("/sys"), {"type": "volume", "source": "own"}]
    replaced = [bind(mine), {"type": "volume", "source": "theirs", "target": "/v", "volume": {"subpath": "a"}}]
    volumes = {"own": {}, "theirs": {"name": "outside", "external": True}}
    model = {"services": {"kv": {"volumes": [*kept, *replaced]}}, "volumes": volumes}
    sources = sealing.list_sources(model, copy_root=str(mine / "a"))
    assert sources == {("bind", str(mine)), ("volume", "outside")}

    sealed = sealing.mount_sealed(model, {source: f"sealed-{source.kind}" for source in sources})
    *same, directory, volume = sealed["services"]["kv"]["volumes"]
    assert same == kept
    assert (directory["source"], volume["source"], volume["volume"]["subpath"]) == ("sealed-bind", "sealed-volume", "a")


@pytest.mark.integration
@pytest.mark.parametrize("settings", [{"volumes": ["bound:/db.sock:ro"]}, {"secrets": ["file"]}, {"configs": ["file"]}])
def test_a_socket_is_refused_in_any_kind_of_mount(tmp_path, mine, listen, settings):
    require_compose()
    listen()
    path = str(mine / "a/b/db.sock")
    volumes = {"bound": {"driver_opts": {"type": "none", "o": "bind", "device": path}}}
    files = {"file": {"file": path}}
    file = write_project(tmp_path, {"kv": {"image": "kv", **settings}}, volumes=volumes, secrets=files, configs=files)
    with pytest.raises(UsageError, match=r"db\.sock"):
        require_isolable(Project.load(file), ["kv"], [])


@pytest.mark.docker
@pytest.mark.parametrize("check", [sealing._CHECK_OVERLAY, "false"], ids=["overlay", "copy"])
def test_a_listener_that_appears_later_is_not_reached(mine, listen, name, monkeypatch, check):
    monkeypatch.setattr(sealing, "_CHECK_OVERLAY", check)
    image = find_shell_image()
    source = sealing.Source("bind", str(mine))
    volume = asyncio.run(sealing.seal_all(DockerEngine(), name, image, [source]))[source]
    was_reached = listen()

    def knock(mounted):
        settings = {"volumes": {mounted: {"bind": "/mine", "mode": "ro"}}, "network_mode": "none", "remove": True}
        on_engine(lambda client: client.containers.run(image, ["python3", "-c", KNOCK, "/mine"], **settings))

    knock(volume)
    assert not was_reached()
    knock(str(mine))
    assert was_reached()


@pytest.mark.docker
@pytest.mark.leftovers
@pytest.mark.usefixtures("nothing_is_left")
def test_no_service_of_a_run_reaches_the_listeners(tmp_path, mine, listen):
    require_compose()
    was_reached = listen()
    for file, text in {"knock.py": KNOCK, "server.py": SERVER, "client.py": CLIENT}.items():
        (tmp_path / file).write_text(text)
    options = {"type": "none", "o": "bind", "device": str(mine)}
    external = on_engine(lambda client: client.volumes.create(driver_opts=options).name)

    mounts = [f"./{file}.py:/{file}.py:ro" for file in ("knock", "server", "client")]
    mounts += [f"{mine}:/plain:ro", "bound:/bound:ro", "external:/external:ro"]
    knock = "python3 /knock.py /plain /bound /external /run/secrets/directory"
    service = {"image": find_shell_image(), "volumes": mounts, "secrets": ["directory"], "stop_grace_period": "0s"}
    services = {
        "kv": service | {"command": ["sh", "-c", f"{knock} && exec python3 /server.py node 7000"]},
        "job": service | {"command": knock},
        "tools": service | {"command": "sleep infinity"},
    }
    client = {"service": "tools", "command": ["python3", "/client.py"]}
    section = {"nodes": ["kv"], "port": 7000, "jobs": ["job"], "client": client}
    volumes = {"bound": {"driver_opts": options}, "external": {"name": external, "external": True}}
    file = write_project(tmp_path, services, section, volumes=volumes, secrets={"directory": {"file": "link"}})
    (tmp_path / "link").symlink_to(mine)
    try:
        results = run_for_results(
            tmp_path, "--compose", file, "--nemesis", "none", "--time-limit", 1, "--concurrency", 1
        )
    finally:
        on_engine(lambda client: client.api.remove_volume(external))
    assert results["verdict"] == "valid"
    assert not was_reached()
