"""How the section is guessed and written: its nodes, ports, jobs and data. No container is started."""

from __future__ import annotations

import socket
import subprocess

import pytest
from ruamel.yaml import YAML

from splitbrain.harness.compose.guess import exposed, written
from splitbrain.harness.compose.guess.draft import Draft, find_section_file
from splitbrain.harness.compose.guess.ports import sort_ports
from splitbrain.harness.compose.guess.roles import guess_nodes
from splitbrain.harness.compose.guess.section import suggest_section
from splitbrain.harness.compose.model.jobs import guess_jobs
from splitbrain.harness.compose.model.mounts import Storage
from splitbrain.harness.compose.model.placement import separate_host_volumes
from splitbrain.harness.compose.model.project import SECTION, Project
from splitbrain.harness.compose.model.startup import Dependencies, ServiceState
from splitbrain.harness.compose.running import sockets
from splitbrain.harness.compose.running.lasting import Activity, classify_processes
from splitbrain.harness.environments.stray_data import WrittenFiles
from support.machines.compose import require_compose, run, write_project

DATA = [{"type": "volume", "target": "/data"}]
SHARED = [{"type": "volume", "source": "shared", "target": "/data"}]
CHECK = {"test": ["CMD", "check"]}


def services(names, command="", needs="", **settings):
    """Return equal services, as Compose resolves them."""
    depends_on = {name: {"condition": "service_started"} for name in needs.split()}
    service = {"image": "kv", "command": command.split(), "depends_on": depends_on, **settings}
    return {name: dict(service) for name in names.split()}


# -- nodes

PAIR = services("kv1 kv2", "server", volumes=DATA)
NODES_AND_OTHERS = {
    "founder": (services("chain-bootstrap-node", "server", volumes=DATA) | PAIR, {}),
    "founder-without-data": (services("bootstrap", "kv --new") | services("n1 n2", "kv --join", "bootstrap"), {}),
    "named-like-helpers": (services("admin gateway coordinator", "server", volumes=DATA) | PAIR, {}),
    "all-named-like-helpers": (services("registry1 registry2", volumes=DATA), services("db", image="db")),
    "names-as-arguments": (services("ann", "kv ann") | services("bob", "kv bob"), {}),
    "positions": (services("primary", "kv primary") | services("replica1 replica2", "kv replica"), {}),
    "job-with-the-same-program": (PAIR, services("init", "server init", "kv1")),
    "dgraph": (
        services("alpha1 alpha2", "dgraph alpha", volumes=DATA),
        services("zero1 zero2 zero3", "dgraph zero", volumes=DATA),
    ),
    "roles": (services("query1 query2", "db query", "shard1"), services("shard1 shard2 shard3", "db shard")),
    "spare-in-a-profile": (PAIR, services("kv3 kv4 kv5", "server", volumes=DATA, profiles=["spare"])),
    "spare-without-replicas": (PAIR, services("kv3", "server", volumes=DATA, scale=0)),
    "held-back-spare": (PAIR, services("kv3", "server", volumes=DATA, environment={"KV_AUTOSTART": "0"})),
    "pulsar": (
        services("broker1 broker2", "bash -c prepare && exec bin/pulsar broker", "bk1"),
        services("bk1 bk2 bk3", "bash -c prepare && exec bin/pulsar bookie")
        | services("fnc1", "bash -c prepare && exec bin/pulsar functions-worker", "broker1")
        | services("sql1", "bash -c prepare && exec bin/pulsar sql-worker run", "broker1"),
    ),
    "idle-spare": (PAIR, services("kv3", "sleep infinity", volumes=DATA)),
    "cluster-in-a-profile": (services("kv1") | services("kv2 kv3", profiles=["a"]), services("kv4", profiles=["b"])),
}


@pytest.mark.parametrize(("nodes", "others"), NODES_AND_OTHERS.values(), ids=NODES_AND_OTHERS)
def test_the_nodes_are_the_running_members_of_one_role(nodes, others):
    project = others | nodes
    active = [name for name, service in project.items() if "profiles" not in service]
    assert guess_nodes(project, active) == list(nodes)


# -- jobs


@pytest.mark.parametrize(
    ("helper", "is_job"),
    [
        (services("workload", "sleep infinity", "kv1"), False),
        (services("workload", "sh -c tail -f /dev/null", "kv1"), False),
        (services("workload", "sh -c while true; do ask; done", "kv1"), False),
        (services("form", "sh -c while true; do ask && break; done", "kv1"), True),
        (services("form", "sh -c form && sleep infinity", "kv1"), True),
        (services("form", "sleep 30", "kv1"), True),
        (services("setup", healthcheck=CHECK), True),
        (services("kv-init", restart="on-failure"), True),
        (services("kv-init", restart="always"), False),
    ],
)
def test_a_job_is_meant_to_finish(helper, is_job):
    assert bool(guess_jobs(PAIR | helper, PAIR)) == is_job


@pytest.mark.parametrize(
    ("commands", "activity"),
    [
        (["/sbin/docker-init -- /start.sh", "/bin/sh /start.sh", "/bin/sleep 3600"], Activity.IDLE),
        (["/bin/bash"], Activity.IDLE),
        (["/bin/sh -c while :; do ask; done", "ask"], Activity.LOOPING),
        (["/bin/sh /start.sh"], None),
        (["/bin/sh /start.sh", "sleep 30"], None),
        (["/bin/sh /start.sh", "tail -f log", "grep -m1 ready"], None),
        (["timeout 5 sleep infinity", "sleep infinity"], None),
    ],
)
def test_processes_show_that_a_helper_lasts(commands, activity):
    assert classify_processes(commands, has_input=True) is activity


def test_a_node_starts_beside_a_job_that_it_wants_healthy():
    order = Dependencies({"kv": {"depends_on": {"setup": {"condition": "service_healthy"}}}, "setup": {}}, ["kv"])
    order.wait_for_job("kv", "setup")
    assert order.find_wait("kv", {"setup": ServiceState(is_healthy=True)}) is None


@pytest.mark.integration
def test_init_lists_only_clear_jobs(tmp_path):
    require_compose()
    project = PAIR | services("form", "cli --cluster create", "kv1") | services("workload", "sleep infinity", "kv1")
    project |= services("prometheus", "--config=a", "kv1", image="prometheus")
    project |= services("migrate", "migrate", "kv1", profiles=["manual"])
    section = suggest_section(Project.load(write_project(tmp_path, project)), ["./client"])
    assert YAML().load(section)[SECTION] == {"nodes": ["kv1", "kv2"], "jobs": ["form"], "client": ["./client"]}


@pytest.mark.integration
@pytest.mark.parametrize("client", [{}, {"client": ["./mine"]}])
def test_init_keeps_the_section_that_is_written(tmp_path, client):
    require_compose()
    written = {"nodes": ["kv2"], "port": 6400, "data": ["/data"], **client}
    file = write_project(tmp_path, PAIR)
    YAML().dump({**YAML().load(file), SECTION: written}, file)
    section = suggest_section(Project.load(file), ["./client"])
    assert YAML().load(section)[SECTION] == {"client": ["./client"], **written}


# -- ports


@pytest.mark.parametrize(
    ("ports", "declared", "best"),
    [
        ({7001, 17001}, [6379], 7001),
        ({2379, 2380}, [2380, 2379], 2379),
        ({7000, 7199, 9042}, [], 9042),
        ({3000, 8000}, [8000], 8000),
        ({8000, 9100}, [9100], 8000),
        ({8000, 36379}, [], 8000),
    ],
)
def test_the_port_for_clients_comes_first(ports, declared, best):
    assert sort_ports(ports, declared)[0] == best


def test_listeners_are_read_from_the_kernel():
    with socket.create_server(("127.0.0.1", 0)) as server, socket.create_connection(server.getsockname()) as client:
        table = subprocess.check_output(sockets.READ_SOCKETS, text=True, timeout=60)
        found = {(str(address), port) for address, port in sockets.parse_sockets(table)}
        assert server.getsockname() in found
        assert client.getsockname() not in found


@pytest.mark.parametrize(
    ("dockerfile", "build", "ports"),
    [
        ("\ufefffrom scratch\r\nexpose 53/udp \\\r\n 7000/tcp 7001\r\n", {}, [7000, 7001]),
        ("FROM scratch\nARG P=1\nENV A=b PORT=$P\nEXPOSE ${PORT}", {"args": {"P": "7000"}}, [7000]),
        ("FROM scratch AS a\nEXPOSE 1\nFROM scratch\nEXPOSE 2\nFROM a", {}, [1]),
        ("FROM scratch AS a\nEXPOSE 1\nFROM scratch\nEXPOSE 2", {"target": "a"}, [1]),
        ("ARG BASE=redis\nFROM $BASE", {}, [6379]),
        ("FROM", {}, []),
    ],
)
def test_exposed_ports_are_those_of_the_built_stage(tmp_path, monkeypatch, dockerfile, build, ports):
    monkeypatch.setattr(exposed.engine, "why_unavailable", lambda: None)
    monkeypatch.setattr(exposed, "_ask_engine", lambda image: ["6379/tcp"] if image == "redis" else [])
    (tmp_path / "Dockerfile").write_text(dockerfile)
    project = services("builder", build={"context": str(tmp_path), **build}) | services("kv")
    assert exposed.find_exposed(project, ["kv"]) == {"kv": ports}


@pytest.mark.integration
def test_a_run_needs_the_port(tmp_path):
    require_compose()
    write_project(tmp_path, PAIR, {"nodes": ["kv1"], "client": ["true"]})
    done = run(tmp_path, "run", "--compose", "compose.yml")
    assert (done.returncode, "`port`" in done.stderr) == (254, True)


# -- data


def create_storage(project):
    return Storage({"services": project}, {}, "/copies", {}, [], {}, data={name: {} for name in project})


def test_logs_and_configuration_are_not_data():
    data = ["/app/raft.log", "/srv/kv/a", "/tmp/kafka-logs/t-0/00000000.log"]
    others = ["/etc/hosts", "/app/server.log", "/app/logs/gc", "/app/kv.yaml", "/tmp/ready", "/memory/data"]
    storage = create_storage(services("kv", volumes=[], tmpfs=["/memory:size=1m"]))
    assert written.select_data("kv", WrittenFiles(data + others, frozenset(), []), storage) == data


@pytest.mark.parametrize(
    ("files", "opened", "common"),
    [
        (["/data/p/log"], {"a": ["/data/p/log"], "b": ["/data/p/log"]}, "/data/p/log"),
        (["/data/log"], {"a": [], "b": []}, "/data/log"),
        (["/data/a/log", "/data/b/log"], {"a": ["/data/a/log"], "b": ["/data/b/log"]}, None),
    ],
)
def test_a_file_that_several_nodes_write_is_noticed(files, opened, common):
    storage = create_storage(services("a b", volumes=SHARED))
    assert written.find_common_file({"a": files, "b": files}, opened, storage) == common


@pytest.mark.parametrize(
    ("constraints", "volume", "count"),
    [
        (["node.hostname == a", "node.hostname==b", "node.hostname == A"], {}, 2),
        (["node.labels.kv == 1", "node.labels.kv == 2"], {}, 2),
        (["node.labels.a == 1", "node.labels.b == 2"], {}, 1),
        (["node.hostname != a", "node.hostname != b"], {}, 1),
        (["node.hostname == a", "node.hostname == b"], {"driver_opts": {"type": "nfs"}}, 1),
    ],
)
def test_a_local_volume_exists_once_on_each_host(constraints, volume, count):
    placed = {
        line: {"volumes": [dict(SHARED[0])], "deploy": {"placement": {"constraints": [line]}}} for line in constraints
    }
    project = separate_host_volumes(Project([], {"name": "team", "services": placed, "volumes": {"shared": volume}}))
    assert len({service["volumes"][0]["source"] for service in project.services.values()}) == count


# -- the text


@pytest.mark.parametrize(
    "text",
    [
        "x-splitbrain:\n    nodes: [a]\n    version: '${V}'\n    data:\n    - /old  # mine\n\n# next\nservices: {}",
        '{"x-splitbrain": {"nodes": ["a"], "data": ["/old"], "version": "${V}"}}',
        "\ufeffx-splitbrain: {nodes: [a], data: [/old], version: '${V}', jobs: null}  # mine\r\n",
        "x-a: &a {nodes: [a], data: [/old]}\nx-splitbrain:\n  <<: *a\n  version: ${V}",
        "x-splitbrain:\r\n  data: [\r\n    /old\r\n  ]\r\n\r\n  version: ${V}\r\n  nodes: [a]\r\n  # mine\r\n",
        "x-a: &a\n  nodes: [a]\n  data: [/old]\n  version: ${V}\nx-splitbrain: *a",
    ],
    ids=["block", "json", "flow", "merge", "wrapped", "alias"],
)
def test_the_completed_section_keeps_what_was_written(tmp_path, text):
    files = [tmp_path / "compose.yml", tmp_path / "override.yml"]
    files[0].write_text(text)
    files[1].write_text("services: {}")
    draft = Draft()
    draft.add("port", {"a": 1}, "a guess")
    draft.add("jobs", ["1", "null", "a, b"])
    draft.add("data", ["/new $x"])

    project = Project(files, {})
    section = draft.format(project)
    added = {"port": {"a": 1}, "jobs": ["1", "null", "a, b"], "data": ["/old", "/new $$x"]}
    anchors = text.partition(SECTION)[0] if "*a" in section else ""
    assert YAML(typ="safe").load(anchors + section)[SECTION] == {"nodes": ["a"], "version": "${V}", **added}
    assert ("# mine" in section, "# next" in section) == ("# mine" in text, False)
    assert find_section_file(project) == files[0]
