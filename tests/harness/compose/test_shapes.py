"""Whole runs of the shapes that teams' Compose files have: jobs, helpers, replicas, ports, mounts and builds."""

from __future__ import annotations

import json
import re
import secrets
import subprocess
import sys
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread

import pytest
from ruamel.yaml import YAML

from support.machines.compose import find_shell_image, run, run_for_results, write_project
from support.machines.leftovers import on_engine
from support.runs.flawed_runs import list_objections

pytestmark = [pytest.mark.docker, pytest.mark.leftovers, pytest.mark.usefixtures("nothing_is_left")]

PROJECTS = Path(__file__).with_name("projects")
STORE = PROJECTS / "store.py"
COMPOSE = ("--compose", "compose.yml")
CALM = ("--nemesis", "none", "--time-limit", 1)
POWER_FAILURES = ("--nemesis", "disk:lose:all", "--interval", 1, "--time-limit", 5, "--workload", "set", "--rate", 50)
"""A register could be overwritten before anyone reads what was lost. A set shows every loss in its final read."""
LOST = {"linearizable": "invalid"}
LISTENS = {"test": ["CMD-SHELL", "ss -ltn | grep -q :700"]}


def server(before=None, volumes=(), variables=None, **settings):
    """Return a service with the store. `before` is a line for the shell that starts it."""
    entry = {"entrypoint": ["bash", "-ec", f'{before}\nexec "$$@"', "sh"]} if before else {}
    mounts = [f"{STORE}:/store.py:ro", *volumes]
    return {"command": "python3 /store.py", "volumes": mounts, "environment": variables or {}, **entry, **settings}


def job(line, **settings):
    return {"command": ["bash", "-ec", line], **settings}


def write(directory, services, nodes=("a",), section=None, **more):
    image = {"image": find_shell_image()}
    services = {name: service if "build" in service else image | service for name, service in services.items()}
    section = {"nodes": nodes, "port": 7000, "client": [sys.executable, str(STORE), "client"], **(section or {})}
    return write_project(directory, services, section, **more)


def judge(directory, *options):
    return run_for_results(directory, *COMPOSE, "--seed", 1, *options)


def play(directory, *steps):
    (directory / "steps.toml").write_text(f"steps = {json.dumps(steps)}")
    return judge(directory, "--scenario", "steps.toml", "--time-limit", 1, "--recovery-timeout", 10)


# -- what `docker compose up` would start

UNSEALING = """
from splitbrain import ComposeSystem

class Unsealing(ComposeSystem):
    compose = "compose.yml"

    def after_start(self, node, nodes):
        node.run("ss -ltn | grep -q :700 && touch /tmp/unsealed")
"""


@pytest.mark.rotated
def test_after_start_makes_a_node_healthy_on_which_another_depends(tmp_path):
    check = {"test": ["CMD-SHELL", "test -e /tmp/unsealed"], "interval": "1s", "retries": 60}
    variables = {"DATA": "/data", "FORMED": "/tmp/unsealed"}
    first = server("rm -f /tmp/unsealed", ["/data"], variables, healthcheck=check)
    second = server(variables={"PRIMARY": "a:7000"}, depends_on={"a": {"condition": "service_healthy"}})
    write(tmp_path, {"a": first, "b": second}, nodes=("a", "b"))
    (tmp_path / "kv.py").write_text(UNSEALING)
    faults = ("--nemesis", "kill:all", "--interval", 2, "--time-limit", 5)
    assert run_for_results(tmp_path, "--system", "kv.py", "--seed", 1, *faults)["verdict"] == "valid"


@pytest.mark.rotated
def test_several_files_are_merged_also_in_a_replay(tmp_path):
    write(tmp_path, {"a": server(volumes=["/data"], variables={"DATA": "/data"})})
    (tmp_path / "compose.override.yml").write_text("services: {a: {environment: {SYNC: 'no'}}}")
    override = ("--compose", "compose.override.yml")
    results = judge(tmp_path, *override, *POWER_FAILURES)
    assert list_objections(results) == LOST
    assert run(tmp_path, "replay", results["run"], *COMPOSE, *override, "--times", 2).returncode == 1


@pytest.mark.rotated
@pytest.mark.parametrize("base", [{}, {"profiles": ["build"]}], ids=["active", "inactive"])
def test_an_image_is_based_on_the_current_source_of_another_service(tmp_path, base):
    tag = f"team-{secrets.token_hex(4)}:1"
    (tmp_path / "base.Dockerfile").write_text(f"FROM {find_shell_image()}\nCOPY message /\n")
    (tmp_path / "Dockerfile").write_text("ARG BASE\nFROM ${BASE}\n")
    (tmp_path / "message").write_text("old\n")
    old = on_engine(lambda client: client.images.build(path=str(tmp_path), dockerfile="base.Dockerfile", tag=tag)[0].id)
    try:
        (tmp_path / "message").write_text("FATAL\n")
        builder = job("true", image=tag, build={"context": ".", "dockerfile": "base.Dockerfile"}, **base)
        node = server("cat /message", build={"context": ".", "args": {"BASE": tag}})
        write(tmp_path, {"a": node, "base": builder}, section={"fatal_log_patterns": ["FATAL"]})
        assert list_objections(judge(tmp_path, *CALM)) == {"log-patterns": "invalid"}
        assert on_engine(lambda client: client.images.get(tag).id) == old
    finally:
        on_engine(lambda client: client.images.remove(tag))


@pytest.mark.rotated
@pytest.mark.parametrize("step", ["RUN echo {} > /message", "ENV MESSAGE={}"], ids=["layer", "setting"])
def test_a_remote_dockerfile_is_refused_while_it_may_name_an_outdated_image(tmp_path, step):
    tag = f"team-{secrets.token_hex(4)}:1"
    (tmp_path / "base").mkdir()
    (tmp_path / "Dockerfile").write_text(f"FROM {tag}\n")
    git = ["git", "-c", "user.name=test", "-c", "user.email=test@example.org", "--git-dir=node.git", "--work-tree=."]
    for words in ("init --initial-branch=master", "add Dockerfile", "commit --message=first", "update-server-info"):
        subprocess.run([*git, *words.split()], cwd=tmp_path, check=True, timeout=60)

    def write_base(message):
        (tmp_path / "base/Dockerfile").write_text(f"FROM {find_shell_image()}\n{step.format(message)}\n")

    def build_base():
        on_engine(lambda client: client.images.build(path=str(tmp_path / "base"), tag=tag, rm=True))

    write_base("old")
    build_base()
    with ThreadingHTTPServer(("127.0.0.1", 0), partial(SimpleHTTPRequestHandler, directory=tmp_path)) as files:
        Thread(target=files.serve_forever).start()
        try:
            node = server("cat /message || printenv MESSAGE", build=f"http://127.0.0.1:{files.server_port}/node.git")
            builder = job("true", image=tag, build="base", profiles=["build"])
            write(tmp_path, {"a": node, "base": builder}, section={"fatal_log_patterns": ["FATAL"]})
            write_base("FATAL")
            refusal = run(tmp_path, "run", *COMPOSE, *CALM)
            assert (refusal.returncode, tag in refusal.stderr) == (254, True), refusal.stderr
            build_base()
            assert list_objections(judge(tmp_path, *CALM)) == {"log-patterns": "invalid"}
        finally:
            files.shutdown()
            on_engine(lambda client: client.images.remove(tag))


def write_formed(directory, line, section=None, **settings):
    node = server(volumes=["shared:/shared"], variables={"FORMED": "/shared/formed"}, **settings)
    form = job(line, volumes=["shared:/shared"], depends_on=["a"], **settings)
    write(directory, {"a": node, "form": form}, section=section, volumes={"shared": {}})


@pytest.mark.rotated
def test_clients_wait_for_a_job_in_the_profile_of_the_nodes(tmp_path):
    write_formed(tmp_path, "sleep 3; touch /shared/formed", profiles=["cluster"])
    results = judge(tmp_path, *CALM)
    refusals = [share for share in results["errors"] if "timed out" not in share["error"]]  # a busy machine is slow
    assert (results["verdict"], refusals) == ("valid", [])


@pytest.mark.rotated
@pytest.mark.parametrize("end", ["exit 3", "sleep 1d"])
@pytest.mark.parametrize(("section", "code"), [({}, 0), ({"jobs": ["form"]}, 2)], ids=["guessed", "listed"])
def test_only_a_listed_job_has_to_succeed(tmp_path, section, code, end):
    write_formed(tmp_path, f"touch /shared/formed; {end}", section)
    done = run(tmp_path, "run", *COMPOSE, *CALM, "--startup-timeout", 6)
    assert done.returncode == code, done.stdout + done.stderr
    assert " form " in (done.stdout if code else done.stderr).splitlines()[-1]


@pytest.mark.rotated
def test_the_log_of_a_terminal_is_kept_across_containers(tmp_path):
    section = {"fatal_log_patterns": ["^FATAL line$$"], "upgrade_image": find_shell_image()}
    write(tmp_path, {"a": server("echo FATAL line", ["/tmp/data"], tty=True, stop_signal="SIGKILL")}, section=section)
    results = play(tmp_path, "wait 1s", "start upgrade on a", "stop upgrade")
    assert results["checks"]["log-patterns"]["verdict"] == "invalid"
    assert Path(tmp_path, results["run"], "a/node.log").read_bytes() == b"FATAL line\n" * 2


@pytest.mark.rotated
@pytest.mark.parametrize(("fault", "user"), [("clock", "root"), ("clock", "nobody"), ("disk:lose", "nobody")])
def test_a_line_for_process_1_reaches_the_log(tmp_path, fault, user):
    node = server("(echo FATAL >>/proc/1/fd/1) >/dev/null", user=user)
    write(tmp_path, {"a": node}, section={"fatal_log_patterns": ["FATAL"], "data": ["/tmp/data"]})
    assert list_objections(play(tmp_path, f"start {fault} on a", "wait 1s"))["log-patterns"] == "invalid"


@pytest.mark.rotated
def test_settings_that_compose_does_not_read_back_are_accepted(tmp_path):
    node = server(
        'test "$$(ulimit -c)" = 0',
        healthcheck={**LISTENS, "start_period": "20s", "start_interval": "1s"},
        depends_on={"tracing": {"condition": "service_started", "required": False}},
        ulimits={"core": 0},
        memswap_limit=-1,
    )
    write(tmp_path, {"a": node, "tracing": job("exit 1", profiles=["debug"])})
    assert judge(tmp_path, *CALM)["verdict"] == "valid"


@pytest.mark.rotated
def test_a_hook_prepares_data_that_the_disk_layer_then_covers(tmp_path):
    (tmp_path / "Dockerfile").write_text(f"FROM {find_shell_image()}\n")
    hooks = [{"command": "touch /data/first"}, {"command": "sh -c 'mv /data/first $$DATA/second'"}]
    node = server("ls /data/second", ["/data"], {"DATA": "/data"}, build=".", pre_start=hooks, depends_on=["b"])
    write(tmp_path, {"a": node, "b": server(volumes=["/tmp/data"], variables={"PRIMARY": "a:7000"})}, ["a", "b"])
    assert judge(tmp_path, *POWER_FAILURES)["verdict"] == "valid"


# -- partitions


@pytest.mark.rotated
@pytest.mark.parametrize(("section", "verdict"), [({}, "invalid"), ({"reachable": ["proxy"]}, "valid")])
def test_a_partition_separates_a_node_from_a_helper(tmp_path, section, verdict):
    ping = "while sleep 0.2; do timeout 0.3 bash -c ': </dev/tcp/a/7000' || :; done 2>/dev/null &"
    cache = server(ping, variables={"PRIMARY": "proxy:7000", "CACHE": "yes"})
    proxy = server(variables={"PRIMARY": "a:7000"}, healthcheck=LISTENS)
    write(tmp_path, {"a": server(), "b": cache, "c": proxy, "proxy": proxy}, ["a", "b", "c"], section)
    results = play(tmp_path, "start partition on b", "wait 3s", "stop partition")
    assert results["verdict"] == verdict, results["reason"]
    assert results["faults"][0]["evidence"].get("helpers") == (None if section else {"proxy": ["a", "c"]})


WATCHDOG = """
import contextlib, socket, subprocess, sys, time
address = None
while not address:  # the name is resolved only once, since a busy engine may take seconds for that
    with contextlib.suppress(OSError), socket.create_connection((sys.argv[1], 7000), 1) as link:
        address = link.getpeername()
    time.sleep(0.1)
subprocess.Popen(["python3", "/store.py"])
with contextlib.suppress(OSError):
    while True:
        socket.create_connection(address, 1.5).close()
        time.sleep(0.1)
"""
"""Starts the store, and ends when its peer cannot be reached."""


def write_watchful(directory, peer, reaction, is_declared=True):
    """Write nodes that talk only to a store, and of which b reacts when it cannot reach `peer`."""
    front = server(variables={"PRIMARY": "store:7000"}, depends_on={"store": {"condition": "service_healthy"}})
    line = f"python3 -c '{WATCHDOG}' {peer}; {reaction}"
    watchful = front | {"command": ["bash", "-c", line], "init": True}
    if not is_declared:
        del watchful["depends_on"]
    services = {"a": front, "b": watchful, "c": front, "store": server(healthcheck=LISTENS)}
    write(directory, services, ["a", "b", "c"], {"node_exit_is_failure": True})


@pytest.mark.rotated
@pytest.mark.parametrize(("reaction", "verdict"), [("exit 1", "valid"), ("kill -SEGV $$$$", "invalid")])
def test_a_node_may_exit_without_its_helper_but_not_crash(tmp_path, reaction, verdict):
    write_watchful(tmp_path, "store", reaction)
    results = play(tmp_path, "wait 1s", "start partition on b", "wait 2s", "stop partition")
    assert (results["checks"]["exits"]["verdict"], results["checks"]["recovery"]["verdict"]) == (verdict, "valid")
    assert [excuse["used_by"] for excuse in results["excuses"]] == [["exits"] * (verdict == "valid")]


@pytest.mark.rotated
def test_a_helper_that_a_node_does_not_use_excuses_nothing(tmp_path):
    line = "python3 /store.py & sleep 1; while timeout 0.5 bash -c ': </dev/tcp/a/7000'; do sleep 0.1; done; exit 1"
    front = server(variables={"PRIMARY": "a:7000"}, depends_on={"a": {"condition": "service_healthy"}})
    services = {"a": server(healthcheck=LISTENS), "b": front | {"command": ["bash", "-c", line]}, "c": front}
    write(tmp_path, services | {"idle": job("sleep 1d")}, ["a", "b", "c"], {"node_exit_is_failure": True})
    results = play(tmp_path, "wait 1s", "start partition on b", "wait 3s", "stop partition")
    assert (results["checks"]["exits"]["verdict"], results["excuses"]) == ("invalid", [])


SCRAPER = job("while sleep 0.2; do timeout 0.3 bash -c ': </dev/tcp/b/7000' || :; done 2>/dev/null")


@pytest.mark.rotated
@pytest.mark.parametrize(
    ("is_declared", "reaction", "verdict"),
    [
        (True, "kill -ABRT $$$$", "valid"),
        (False, "kill -ABRT $$$$", "invalid"),
        (False, "exec python3 -c '{}[0]'", "invalid"),
        (False, "exit 1", "unknown"),
        (False, "exit 0", "unknown"),
    ],
)
def test_only_a_declared_helper_excuses_an_exit(tmp_path, is_declared, reaction, verdict):
    write_watchful(tmp_path, "store", reaction, is_declared)
    results = play(tmp_path, "wait 1s", "start partition on b", "wait 2s", "stop partition")
    assert list_objections(results) == ({} if verdict == "valid" else {"exits": verdict})
    assert [excuse["used_by"] for excuse in results["excuses"]] == [["exits"] * (verdict != "invalid")]
    assert ("depends_on" in results["reason"]) == (verdict == "unknown")


@pytest.mark.rotated
def test_the_packets_of_a_scraper_do_not_prove_a_partition(tmp_path):
    write(tmp_path, {"a": server(), "b": server(), "c": server(), "metrics": SCRAPER}, ["a", "b", "c"])
    (tmp_path / "steps.toml").write_text('steps = ["wait 1s", "start partition on b", "wait 1s", "stop partition"]')
    results = judge(tmp_path, "--scenario", "steps.toml", "--time-limit", 1, "--concurrency", 1)
    assert (list_objections(results), results["excuses"]) == ({"nemesis": "unknown"}, [])


@pytest.mark.rotated
@pytest.mark.parametrize("route", ["machine", "service", "proxy"])
def test_only_clients_and_their_proxy_prove_that_clients_were_cut_off(tmp_path, route):
    services = {"a": server(), "b": server(), "metrics": SCRAPER}
    section = {"jobs": []}
    if route != "machine":
        services["tools"] = server()
        section["client"] = {"service": "tools", "command": ["python3", "/store.py", "client"]}
    if route == "proxy":
        services["proxy"] = server(variables={"PRIMARY": "a:7000"}, healthcheck=LISTENS)
        section["client"]["command"][:0] = ["env", "SPLITBRAIN_ADDRESS=proxy"]
    write(tmp_path, services, ["a", "b"], section)

    # The only client uses a, and only the scraper uses b.
    steps = ["wait 1s", "start clients on a", "stop clients", "start clients on b", "wait 1s", "stop clients"]
    (tmp_path / "steps.toml").write_text(f"steps = {json.dumps(steps)}")
    results = judge(tmp_path, "--scenario", "steps.toml", "--time-limit", 1, "--concurrency", 1)
    assert [bool(fault["evidence"]) for fault in results["faults"][:2]] == [True, False]
    assert list_objections(results) == {"nemesis": "unknown"}


@pytest.mark.rotated
def test_clients_are_not_cut_off_from_a_node_that_only_a_scraper_uses(tmp_path):
    write(tmp_path, {"a": server(), "b": server(), "metrics": SCRAPER}, ["a", "b"], {"jobs": []})
    options = ("--nemesis", "clients:one", "--interval", 0.5, "--time-limit", 6, "--concurrency", 1, "--rate", 50)
    results = judge(tmp_path, *options)
    assert {tuple(fault["nodes"]) for fault in results["faults"]} == {("a",)}


@pytest.mark.rotated
def test_a_scraper_that_fails_with_its_node_does_not_excuse_it(tmp_path):
    line = "while timeout 5 bash -c ': </dev/tcp/a/7000'; do sleep 0.1; done; exit 1"
    scraper = job(line, depends_on={"a": {"condition": "service_healthy"}})
    starts_once = server("mkdir /started", healthcheck=LISTENS)
    write(tmp_path, {"a": starts_once, "metrics": scraper}, section={"jobs": []})
    results = play(tmp_path, "wait 1s", "start kill on a", "wait 2s", "stop kill")
    assert list_objections(results) == {"recovery": "invalid"}
    assert "service metrics" in results["warnings"]


@pytest.mark.rotated
def test_every_shape_is_proved_if_nodes_talk_only_to_a_helper(tmp_path):
    front = server(variables={"PRIMARY": "store:7000"})
    write(tmp_path, {"a": front | {"scale": 3}, "store": server(healthcheck=LISTENS)})
    shapes = [f"start partition:{shape}" for shape in ("one", "bisect", "one-way")]
    results = play(tmp_path, *(step for start in shapes for step in (start, "wait 2s", "stop partition")))
    assert (results["verdict"], len(results["faults"])) == ("valid", 3), results["reason"]


# -- nodes, ports and names


def write_ports(directory, port, **settings):
    nodes = {"a": {"PORT": 7001}, "b": {"PORT": 7002, "PRIMARY": "a:7001"}}
    services = {name: server(variables=variables, **settings) for name, variables in nodes.items()}
    client = ["sh", "-c", f"echo $$SPLITBRAIN_PORTS >&2; exec {sys.executable} {STORE} client"]
    write(directory, services, ["a", "b"], {"port": port, "client": client})


@pytest.mark.rotated
def test_each_node_may_have_its_own_port(tmp_path):
    write_ports(tmp_path, {"a": 7001, "b": 7002})
    results = judge(tmp_path, *CALM)
    assert (results["verdict"], results["errors"]) == ("valid", [])
    assert "a=7001,b=7002" in Path(tmp_path, results["run"], "b/client.log").read_text()


@pytest.mark.rotated
@pytest.mark.parametrize(("settings", "code"), [({"healthcheck": LISTENS}, 254), ({}, 2)])
def test_a_wrong_port_is_named_with_the_right_one(tmp_path, settings, code):
    write_ports(tmp_path, 7001, **settings)
    done = run(tmp_path, "run", *COMPOSE, *CALM, "--startup-timeout", 8)
    assert (done.returncode, ":7002" in (done.stdout if code == 2 else done.stderr).splitlines()[-1]) == (code, True)


@pytest.mark.rotated
@pytest.mark.parametrize(("options", "count"), [((), 2), (("--nodes", 4), 3)])
def test_replicas_are_nodes_that_share_a_name(tmp_path, options, count):
    front = server(variables={"PRIMARY": "a:7000"}, deploy={"replicas": 2})
    census = job(f"test $$(getent hosts front | wc -l) = {count}; getent hosts team-front-2", depends_on=["front"])
    write(
        tmp_path, {"a": server(), "front": front, "census": census}, ["a", "front"], {"jobs": ["census"]}, name="team"
    )
    results = judge(tmp_path, "--nemesis", "kill:all", "--interval", 1, "--time-limit", 2, *options)
    assert results["verdict"] == "valid", results["reason"]
    assert results["faults"][0]["nodes"] == ["a", *(f"front-{number + 1}" for number in range(count))]


@pytest.mark.rotated
@pytest.mark.parametrize("way", ["file", "directory", "copy", "config"])
def test_fixed_addresses_work_in_mounted_files(tmp_path, way):
    (tmp_path / "conf").mkdir()
    (tmp_path / "conf/a.sh").write_text(text := "export BIND=172.29.77.21\n")
    mounts = {"file": ["./conf/a.sh:/etc/kv/a.sh:ro"], "directory": ["./conf:/etc/kv:ro"], "copy": ["./conf:/etc/kv"]}
    configs = [{"source": "a", "target": "/etc/kv/a.sh"}] * (way == "config")
    networks = {"net": {"ipv4_address": "172.29.77.21"}}
    node = server(". /etc/kv/a.sh; getent hosts a.cluster", mounts.get(way, ()), networks=networks, configs=configs)
    network = {"name": "cluster", "ipam": {"config": [{"subnet": "172.29.77.0/24"}]}}
    write(tmp_path, {"a": node}, networks={"net": network}, configs={"a": {"file": "conf/a.sh"}})
    results = judge(tmp_path, *CALM, "--subnet", f"10.{secrets.choice(range(220, 250))}.{secrets.randbelow(256)}.0/24")
    assert (results["verdict"], (tmp_path / "conf/a.sh").read_text()) == ("valid", text)


@pytest.mark.rotated
def test_the_name_of_this_machine_leads_nowhere(tmp_path):
    check = "getent hosts outside host.docker.internal | grep -c '[.]255 ' | grep 2"
    write(tmp_path, {"a": server(check, extra_hosts=["outside:host-gateway"])})
    assert judge(tmp_path, *CALM)["verdict"] == "valid"


# -- data


def write_pair(directory, volumes, data, section=None, sync="no", before=None, helpers=None):
    nodes = {"a": {"SYNC": sync}, "b": {"PRIMARY": "a:7000"}}
    services = {name: server(before, volumes, {"DATA": data, **variables}) for name, variables in nodes.items()}
    return write(directory, services | (helpers or {}), ["a", "b"], section, volumes={"shared": {}})


@pytest.mark.rotated
@pytest.mark.parametrize(("source", "sync"), [("./data", "no"), ("shared", "no"), ("shared", "yes")])
def test_power_fails_in_the_subdirectories_of_a_shared_mount(tmp_path, source, sync):
    (tmp_path / "data").mkdir()
    helpers = {"fill": job("sleep 1; touch /data/filled", volumes=[f"{source}:/data"])}
    section = {"data": ["/data"], "jobs": ["fill"]}
    write_pair(tmp_path, [f"{source}:/data"], "/data/{host}", section, sync, "ls /data/filled", helpers)
    assert list_objections(judge(tmp_path, *POWER_FAILURES)) == (LOST if sync == "no" else {})
    assert not [*(tmp_path / "data").iterdir()]


@pytest.mark.rotated
@pytest.mark.parametrize(
    ("data", "options", "verdict"),
    [("/data", POWER_FAILURES, "unknown"), ("/data/db", POWER_FAILURES, "unknown"), ("/data", CALM, "valid")],
)
def test_nodes_that_share_a_file_are_not_blamed_for_their_copies(tmp_path, data, options, verdict):
    write_pair(tmp_path, ["shared:/data"], data, {"data": [data]})
    assert judge(tmp_path, *options)["verdict"] == verdict


@pytest.mark.rotated
@pytest.mark.parametrize("section", [{"data": ["/data"]}, {}])
def test_power_fails_in_a_directory_that_the_team_has_filled(tmp_path, section):
    (tmp_path / "node-a").mkdir()
    (tmp_path / "node-a/myid").write_text("1")
    node = server("cat /data/myid", ["./node-a:/data"], {"DATA": "/data", "SYNC": "no"})
    write(tmp_path, {"a": node}, section={"copied": ["node-a"], **section})
    assert list_objections(judge(tmp_path, *POWER_FAILURES)) == LOST
    assert [path.name for path in (tmp_path / "node-a").iterdir()] == ["myid"]


@pytest.mark.rotated
@pytest.mark.parametrize(
    ("volumes", "data", "before", "expected"),
    [
        ([], "/var/lib/kv/{host}/wal", "echo up", {"data": ["/var/lib/kv"]}),
        (["shared:/data"], "/data/{host}", "echo up", {"data": ["/data"]}),
        (["./build:/data"], "/data/{host}", "ls /data/$$HOSTNAME/key", {"data": ["/data"], "copied": ["build"]}),
        ([".:/app"], "/app/state/{host}", "ls /app/compose.yml", {"data": ["/app/state"]}),
    ],
    ids=["container", "volume", "generated", "project"],
)
def test_try_prints_the_line_with_which_disk_faults_work(tmp_path, volumes, data, before, expected):
    for node in "ab":
        (tmp_path / "build" / node).mkdir(parents=True)
        (tmp_path / "build" / node / "key").touch()
    write_pair(tmp_path, volumes, data, before=before)
    refused = run(tmp_path, "run", *COMPOSE, *POWER_FAILURES)
    assert (refused.returncode, "".join(map(Path.read_text, tmp_path.glob("store/*/*/a/node.log")))) == (254, ""), (
        refused.stderr
    )
    steps = json.loads(run(tmp_path, "try", *COMPOSE, "--json").stdout)["steps"]
    (sentence,) = [step["sentence"] for step in steps if step["outcome"] == "change"]
    line = YAML().load("\n".join(re.findall(r"\w+: \[.*?\]", sentence)))
    assert line == expected
    write_pair(tmp_path, volumes, data, line, before=before)
    assert list_objections(judge(tmp_path, *POWER_FAILURES)) == LOST


# -- real systems


def run_project(directory, name, *options):
    return run_for_results(directory, "--compose", PROJECTS / name, "--seed", 1, *options, BASE=find_shell_image())


@pytest.mark.rotated
def test_redis_cluster_is_formed_by_its_job(tmp_path):
    results = run_project(tmp_path, "redis.yml", "--nemesis", "partition,kill", "--time-limit", 20, "--concurrency", 3)
    assert results["verdict"] == "valid", results["reason"]


@pytest.mark.rotated
def test_patroni_fails_over_when_its_leader_loses_etcd(tmp_path):
    (tmp_path / "steps.toml").write_text(
        'steps = ["wait 3s", "start partition on leader", "wait 30s", "stop partition"]'
    )
    results = run_project(tmp_path, "patroni.yml", "--scenario", "steps.toml", "--time-limit", 1, "--concurrency", 6)
    assert (results["verdict"], results["failovers"]) == ("valid", 1), results["reason"]
    evidence = results["faults"][0]["evidence"]
    assert sorted([*evidence["helpers"]["etcd"], *evidence["helper_packets_dropped"]]) == ["pg1", "pg2", "pg3"]
