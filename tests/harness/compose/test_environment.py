"""Whole runs of Compose projects."""

from __future__ import annotations

import json
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from support import ROOT
from support.machines.compose import (
    SPLITBRAIN,
    Team,
    build_example,
    find_shell_image,
    list_leftovers,
    require_program,
    run,
    run_for_results,
    write_project,
)
from support.machines.leftovers import on_engine, pids_of
from support.processes.waiting import eventually
from support.runs.real_runs import assert_correct_under_faults

pytestmark = [pytest.mark.docker, pytest.mark.leftovers, pytest.mark.usefixtures("nothing_is_left")]

FAULTS = ("--nemesis", "partition,clock,kill,disk:lose:all", "--interval", 2, "--time-limit", 8, "--seed", 1)
EXAMPLE = ("--compose", "docker-compose.yml")


@pytest.fixture
def example(tmp_path):
    return build_example(tmp_path / "example")


def assert_correct(results):
    assert_correct_under_faults(json.dumps(results))


@pytest.mark.release
def test_the_example_survives_its_faults(example):
    results = run_for_results(example, *EXAMPLE, *FAULTS)
    assert_correct(results)
    assert {fault["fault"] for fault in results["faults"]} == {"partition", "clock", "kill", "disk"}
    assert results["images"].keys() == {"kv1", "kv2", "kv3"}
    assert re.fullmatch("sha256:[0-9a-f]{64}", results["images"]["kv1"])


@pytest.mark.rotated
def test_a_lost_write_of_the_example_is_found_replayed_and_exported(example):
    options = ("--nemesis", "disk:lose:all", "--interval", 1, "--time-limit", 3)
    results = run_for_results(example, *EXAMPLE, *options, KV_BUG="no-sync")
    assert results["checks"]["linearizable"]["verdict"] == "invalid"
    assert run(example, "replay", results["run"]).returncode == 254
    assert run(example, "replay", results["run"], *EXAMPLE, KV_BUG="no-sync").returncode == 1
    assert run(example, "export", results["run"], *EXAMPLE, "--live", "--pytest", "../test_it.py").returncode == 0
    command, variables = [sys.executable, "-m", "pytest", "test_it.py"], {**os.environ, "KV_BUG": "no-sync"}
    done = subprocess.run(command, cwd=example.parent, env=variables, capture_output=True, text=True, timeout=300)
    assert "invalid: not linearizable" in done.stdout


@pytest.mark.rotated
def test_exploration_crashes_a_node_in_its_first_start(example):
    results = run_for_results(example, *EXAMPLE, "--nemesis", "explore:points-first-start", "--time-limit", 1)
    assert (results["verdict"], any(fault.get("point") for fault in results["faults"])) == ("valid", True), results


def test_the_example_passes_the_smoke_test(example):
    done = run(example, "try", *EXAMPLE)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.rotated
def test_the_smoke_test_finds_data_outside_the_volume(example):
    file = example / "docker-compose.yml"
    file.write_text(file.read_text().replace("kv2:/data", "kv2:/elsewhere"))
    steps = json.loads(run(example, "try", *EXAMPLE, "--json").stdout)["steps"]
    assert [step["step"] for step in steps if step["outcome"] == "change"] == ["data"]


@pytest.mark.rotated
def test_a_campaign_leaves_the_running_project_of_the_team_alone(tmp_path):
    team = Team(tmp_path / "team")
    team.start()
    try:
        eventually("the reporter has run", lambda: (team.directory / "device/new").exists(), 60)
        for directory in ("reports", "device"):
            (team.directory / directory / "new").unlink()
        files, engine = team.list_files(), team.describe_engine()
        options = ("--nemesis", "disk:lose:all,wipe", "--interval", 2, "--time-limit", 5, "--keep", "all")
        done = run(team.directory, "campaign", "--compose", "compose.yml", "--seeds", 2, "--jobs", 2, *options)
        assert (team.list_files(), team.describe_engine()) == (files, engine)
    finally:
        team.remove()
    runs = [path.parent for path in team.directory.glob("store/campaign-*/[0-9]*/results.json")]
    assert len(runs) == 2, done.stdout + done.stderr
    assert done.stderr.count("building the image of kv1\n") == 1
    for directory in runs:
        # The example does not promise to survive `wipe`, so its history may have a violation.
        checks = json.loads((directory / "results.json").read_text())["checks"]
        assert [checks[name]["verdict"] for name in ("recovery", "exits", "stats")] == ["valid"] * 3, checks
        assert "-1" not in {str(json.loads(line).get("value")) for line in (directory / "history.jsonl").open()}
        assert (directory / "helper-logs/reporter.log").read_text() == "reportspa$word price=$5\n"
        assert "building the image" not in (directory / "output.txt").read_text()


@pytest.mark.rotated
def test_the_disk_layer_covers_several_volumes_of_a_node_and_keeps_the_mounts_below(tmp_path):
    team = Team(tmp_path / "team")
    assert_correct(run_for_results(team.directory, "--compose", "compose.yml", *FAULTS))
    results = run_for_results(team.directory, "--compose", "compose.yml", *FAULTS, KV_BUG="no-sync")
    assert results["checks"]["linearizable"]["verdict"] == "invalid"


ADAPTER = """
import splitbrain

class Probe(splitbrain.Fault):
    def start(self, node, nodes):
        node.stop()
        down = node.run("echo $KV_PEERS $JOINS; ls /data; cat", input="in").stdout.split()
        node.start()
        return down

class HasJournal(splitbrain.Check):
    def check(self, history, logs, nodes):
        assert all(node.run("ls /data").stdout.split() == ["journal"] for node in nodes)

class Kv(splitbrain.ComposeSystem):
    compose, faults, checks, upgrade_image = "docker-compose.yml", [Probe], [HasJournal], "IMAGE"
    def variables(self, node, nodes):
        return {"JOINS": str(node.joins)}
    def add_member(self, node, nodes): ...
    def remove_member(self, node, nodes): ...
"""
STEPS = ["probe", "shutdown", "pause", "slow", "damage:truncate", "wipe", "membership:replace", "upgrade"]


@pytest.mark.rotated
@pytest.mark.parametrize("layer", [[], ["disk:lose"]])
def test_an_adapter_has_the_faults_of_an_image_and_its_own(example, layer):
    dockerfile = example / "Dockerfile"
    dockerfile.write_text(dockerfile.read_text().replace("scratch", find_shell_image()))
    image = on_engine(lambda client: client.images.build(path=str(example), rm=True, labels={"new": ""})[0].id)
    file = example / "docker-compose.yml"
    file.write_text(file.read_text().replace("  build: .", "  build: .\n  deploy: {resources: {limits: {cpus: 0.9}}}"))
    (example / "kv.py").write_text(ADAPTER.replace("IMAGE", image))
    items = [*STEPS, *layer]
    steps = [
        step for item in items for step in (f"start {item} on kv2", "wait 1s", f"stop {item.split(':')[0]}", "wait 1s")
    ]
    (example / "steps.toml").write_text(f"steps = {steps}\n")
    results = run_for_results(example, "--system", "kv.py", "--scenario", "steps.toml", "--time-limit", 1)
    faults = {fault["fault"]: fault for fault in results["faults"]}
    assert [name for name, fault in faults.items() if fault["evidence"]] == [item.split(":")[0] for item in items], (
        results
    )
    assert faults["probe"]["evidence"]["returned"] == {"kv2": ["kv1:7000,kv2:7000,kv3:7000", "False", "journal", "in"]}
    assert {results["checks"][name]["verdict"] for name in ("recovery", "exits", "has-journal")} == {"valid"}


@pytest.mark.rotated
@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGKILL], ids=["term", "kill"])
@pytest.mark.parametrize("moment", ["_kv2$", "-program$", "history"], ids=["volume", "container", "workload"])
def test_nothing_is_left_after_a_signal(example, number, moment):
    def has_come():
        if moment == "history":
            return any(path.stat().st_size for path in example.glob("store/*/2*/history.jsonl"))
        return any(re.search(moment, name) for name in list_leftovers())

    command = [*SPLITBRAIN, "run", *EXAMPLE, "--client", f"{example}/bin/client", *map(str, FAULTS)]
    with subprocess.Popen(command, cwd=example, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as harness:
        eventually(moment, has_come, 300, harness, poll_s=0.02)
        harness.send_signal(number)
        assert harness.wait(300) == (130 if number == signal.SIGTERM else -9)
    eventually("no client is left", lambda: not pids_of(f"{example}/bin/client"), 60)
    if number == signal.SIGKILL:
        assert run(example, "heal").returncode == 0


SLEEPER = {"command": "sleep 1d"}
READY = ["sh", "-c", """echo '{"type": "ready", "operations": ["read", "write"]}'; cat >/dev/null"""]
HEALTHY = {"healthcheck": {"test": "true"}}
SICK = {"healthcheck": {"test": "echo still sick; false"}}


def needs(condition):
    return {"depends_on": {"helper": {"condition": f"service_{condition}"}}}


@pytest.mark.rotated
@pytest.mark.parametrize(
    ("node", "helper", "client", "code", "named"),
    [
        ({"image": "splitbrain-no-such-image"}, {}, READY, 254, "splitbrain-no-such-image"),
        ({"build": "."}, {}, READY, 254, "exit 7"),
        (SICK, {}, READY, 2, "still sick"),
        (needs("healthy"), SICK, READY, 2, "still sick"),
        (needs("completed_successfully"), {"command": "ls /gone"}, READY, 2, "/gone"),
        (HEALTHY, {}, ["sh", "-c", "echo no luck"], 254, "no luck"),
        (HEALTHY, {}, {"service": "helper", "command": ["/gone"]}, 254, "/gone"),
        (HEALTHY, {"command": "true"}, {"service": "helper", "command": READY}, 254, "sleep"),
    ],
    ids=["image", "build", "health", "dependency", "init", "client", "client-in-service", "service-of-client"],
)
def test_a_mistake_gets_one_line_that_names_it(tmp_path, node, helper, client, code, named):
    base = {"image": find_shell_image(), **SLEEPER}
    (tmp_path / "Dockerfile").write_text(f"FROM {base['image']}\nRUN exit 7\n")
    write_project(
        tmp_path, {"kv": base | node, "helper": base | helper}, {"nodes": ["kv"], "port": 1, "client": client}
    )
    done = run(tmp_path, "run", "--compose", "compose.yml", "--nemesis", "none", "--startup-timeout", 8)
    assert done.returncode == code, done.stdout + done.stderr
    assert named in (done.stderr if code == 254 else done.stdout).splitlines()[-1]
    assert not [
        container for container in on_engine(lambda c: c.api.containers(all=True)) if "exit 7" in container["Command"]
    ]


@pytest.mark.rotated
@pytest.mark.parametrize(("policy", "verdict"), [("on-failure", "valid"), ("no", "unknown")])
def test_a_node_that_exits_is_restarted_as_its_policy_says(tmp_path, policy, verdict):
    every_other_start = "if [ -e /tried ]; then rm /tried; exec sleep 1d; fi; touch /tried; exit 1"
    node = {"image": find_shell_image(), "command": ["sh", "-c", every_other_start], "restart": policy, **HEALTHY}
    client = [sys.executable, str(ROOT / "tests/support/toys/line_client.py"), str(tmp_path)]
    write_project(tmp_path, {"kv": node}, {"nodes": ["kv"], "port": 1, "client": client})
    options = ("--nemesis", "kill", "--interval", 1, "--time-limit", 2)
    results = run_for_results(tmp_path, "--compose", "compose.yml", *options)
    assert results["checks"]["recovery"]["verdict"] == verdict, results


def test_a_client_in_a_service_that_hangs_is_killed(tmp_path):
    client = {"service": "tools", "command": ["python3", "/client.py", "/dev/shm", "hang"]}
    tools = {
        "image": find_shell_image(),
        **SLEEPER,
        "volumes": [f"{ROOT}/tests/support/toys/line_client.py:/client.py:ro"],
    }
    services = {"kv": {"image": tools["image"], **SLEEPER, **HEALTHY}, "tools": tools}
    write_project(tmp_path, services, {"nodes": ["kv"], "port": 1, "client": client})
    results = run_for_results(
        tmp_path, "--compose", "compose.yml", "--nemesis", "none", "--time-limit", 5, "--concurrency", 4
    )
    assert results["checks"]["linearizable"]["verdict"] == "valid"
    assert {row["error"].partition(": ")[2] for row in results["errors"]} == {"timed out"}
    assert pids_of("/client.py /dev/shm hang") == []


def test_a_client_that_uses_a_published_port_is_stopped(tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as theirs:
        port = theirs.getsockname()[1]
        client = ["bash", "-c", f"exec 3<>/dev/tcp/127.0.0.1/{port}; {READY[2]}"]
        node = {"image": find_shell_image(), **SLEEPER, **HEALTHY, "ports": [f"{port}:1"]}
        write_project(tmp_path, {"kv": node}, {"nodes": ["kv"], "port": 1, "client": client})
        done = run(tmp_path, "run", "--compose", "compose.yml", "--nemesis", "none")
    assert (done.returncode, str(port) in done.stderr.splitlines()[-1]) == (254, True)


def write_etcd_project(directory):
    """Write an image with this machine's etcd, a Compose file as etcd's users write it, and a client in Go."""
    for name in ("etcd", "etcdctl", "go"):
        require_program(name)
    for program in map(shutil.which, ("etcd", "etcdctl")):
        libraries = re.findall(r"/\S+", subprocess.run(["ldd", program], capture_output=True, text=True).stdout)
        for path in map(Path, (program, *libraries)):
            (directory / "root" / path.parent.relative_to("/")).mkdir(parents=True, exist_ok=True)
            shutil.copy(path, directory / "root" / path.relative_to("/"))
    (directory / "Dockerfile").write_text("FROM scratch\nCOPY root /\n")
    (directory / ".dockerignore").write_text("store\nclient\n")
    subprocess.run(["go", "build", "-o", directory / "client", ROOT / "tests/support/toys/etcd_client.go"], check=True)
    names = ["etcd1", "etcd2", "etcd3"]
    flags = "--data-dir /etcd-data --listen-client-urls http://0.0.0.0:2379 --listen-peer-urls http://0.0.0.0:2380"
    services = {
        name: {
            "build": ".",
            "container_name": name,
            "command": f"etcd --name {name} {flags} --advertise-client-urls http://{name}:2379"
            f" --initial-advertise-peer-urls http://{name}:2380",
            "environment": {"ETCD_INITIAL_CLUSTER": ",".join(f"{peer}=http://{peer}:2380" for peer in names)},
            "healthcheck": {"test": ["CMD", "etcdctl", "endpoint", "health"], "interval": "30s"},
            "ports": [f"{22379 + index}:2379"],
            "volumes": [f"{name}:/etcd-data"],
        }
        for index, name in enumerate(names)
    }
    write_project(
        directory, services, {"nodes": names, "port": 2379, "client": ["./client"]}, volumes=dict.fromkeys(names)
    )


@pytest.mark.rotated
def test_etcd_is_linearizable_unless_its_reads_are_serializable(tmp_path):
    write_etcd_project(tmp_path)
    assert_correct(run_for_results(tmp_path, "--compose", "compose.yml", *FAULTS[:2], "--time-limit", 15))
    results = run_for_results(tmp_path, "--compose", "compose.yml", *FAULTS, "--client", "./client serializable")
    assert results["checks"]["linearizable"]["verdict"] == "invalid"
