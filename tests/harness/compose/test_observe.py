"""`splitbrain try` completes a section that has only `nodes`, and runs do not wait for helpers that last."""

from __future__ import annotations

import json
import re
import shlex
import shutil
import sys
from pathlib import Path

import pytest
from ruamel.yaml import YAML

from support import ROOT
from support.machines.compose import build_example, find_shell_image, run, run_for_results, write_project
from support.runs.real_runs import assert_correct_under_faults

pytestmark = [pytest.mark.docker, pytest.mark.leftovers, pytest.mark.usefixtures("nothing_is_left")]

PROJECTS = Path(__file__).with_name("projects")
STORE = PROJECTS / "store.py"
CLIENT = [sys.executable, str(STORE), "client"]
COMPOSE = ("--compose", "compose.yml")


def try_project(directory, *options):
    """Return the section as a mapping, and the sentence of each step that has failed."""
    done = run(directory, "try", *options, "--json")
    assert done.stdout, done.stderr
    document = json.loads(done.stdout)
    failures = {step["step"]: step["sentence"] for step in document["steps"] if step["outcome"] == "change"}
    return YAML().load(document["section"])["x-splitbrain"], failures


def complete_and_run(original, *options):
    """Reduce a project to `nodes` without volumes, and run the README's command with what `try` prints. Return that."""
    model = YAML(typ="safe").load(original)
    section = model.pop("x-splitbrain")
    model.pop("volumes", None)
    for node in section["nodes"]:
        del model["services"][node]["volumes"]
    rest = "".join(f"{key}: {json.dumps(value)}\n" for key, value in model.items())
    file = original.with_name("docker-compose.yml")
    file.write_text(f"{rest}x-splitbrain:\n  nodes: {section['nodes']}\n")

    done = run(file.parent, "try", "--compose", file.name)
    assert done.returncode == 2, done.stdout + done.stderr
    printed = re.search(r"(?m)^x-splitbrain:\n( .*\n)+", done.stdout)[0]
    file.write_text(f"{rest}{printed}  client: {json.dumps(section['client'])}\n")

    command = re.search(r"splitbrain run (--compose [^#\n]*)", (ROOT / "README.md").read_text())[1]
    results = run_for_results(file.parent, *shlex.split(command), "--seed", 1, *options)
    assert_correct_under_faults(json.dumps(results))
    assert "disk" in {fault["fault"] for fault in results["faults"]}
    return YAML().load(printed)["x-splitbrain"]


@pytest.mark.rotated
def test_the_printed_section_runs_the_example(tmp_path):
    example = build_example(tmp_path / "example")
    section = complete_and_run(example / "docker-compose.yml", "--interval", 2, "--time-limit", 8)
    assert section == {"nodes": ["kv1", "kv2", "kv3"], "port": 7000, "data": ["/data"]}


@pytest.mark.rotated
def test_the_printed_section_runs_redis_cluster(tmp_path, monkeypatch):
    monkeypatch.setenv("BASE", find_shell_image())
    project = shutil.copytree(PROJECTS, tmp_path / "project")
    section = complete_and_run(project / "redis.yml", "--time-limit", 30, "--concurrency", 3)
    ports = {"redis1": 7001, "redis2": 7002, "redis3": 7003}
    assert section == {"nodes": list(ports), "port": ports, "jobs": ["create"], "data": ["/data"]}


def service(line, volumes=(), **settings):
    mounts = [f"{STORE}:/store.py:ro", *volumes]
    return {"image": find_shell_image(), "command": ["bash", "-c", line], "volumes": mounts, **settings}


def listen(address, port, **options):
    """Return a command that listens in the background."""
    family = "AF_INET6" if ":" in address else "AF_INET"
    create = f"socket.create_server({(address, port)}, family=socket.{family}, **{options})"
    return f'python3 -c "import signal, socket; server = {create}; signal.pause()" &'


def list_helpers():
    """Return jobs and lasting helpers for the node a, which the file alone does not tell apart."""
    setup = "until (: </dev/tcp/a/7000); do sleep 0.2; done; sleep 4; touch /shared/formed"
    return {
        "setup": service(setup, ["shared:/shared"], healthcheck={"test": "true"}),
        "monitor": service("python3 /store.py", depends_on=["a"]),
        "workload": service("echo up; sleep infinity", depends_on=["a"], init=True),
    }


@pytest.mark.rotated
def test_late_ports_slow_jobs_and_empty_directories_are_found(tmp_path):
    unreachable = listen("127.0.0.1", 2379) + listen("::", 5432)
    late = f"{listen('', 3000)} sleep 3; {listen('::', 7000, dualstack_ipv6=True)}"
    node = service(f"mkdir /var/lib/kv; echo up >/opt/kv.log; {unreachable} {late} wait", expose=[7000])
    section = {"nodes": ["a"], "client": ["./not-built"], "version": "${VERSION:-1}"}
    write_project(tmp_path, {"a": node, **list_helpers()}, section, volumes={"shared": {}})
    completed, failures = try_project(tmp_path, *COMPOSE)
    assert (completed, failures) == (section | {"port": 7000, "jobs": ["setup"], "data": ["/var/lib/kv"]}, {})
    assert re.findall(r"\d+", completed.ca.items["port"][2].value) == ["3000"]


@pytest.mark.rotated
def test_a_run_waits_for_a_job_with_a_health_check_but_not_for_lasting_helpers(tmp_path):
    needs = {"setup": {"condition": "service_healthy"}}
    node = service("FORMED=/shared/formed python3 /store.py", ["shared:/shared"], depends_on=needs)
    section = {"nodes": ["a"], "port": 7000, "client": CLIENT}
    write_project(tmp_path, {"a": node, **list_helpers()}, section, volumes={"shared": {}})
    results = run_for_results(tmp_path, *COMPOSE, "--nemesis", "none", "--time-limit", 1)
    refusals = [share for share in results["errors"] if "timed out" not in share["error"]]
    assert (results["verdict"], refusals) == ("valid", [])
    assert not [topic for topic in results.get("warnings", ()) if topic.startswith("service")]


@pytest.mark.rotated
def test_what_the_section_cannot_mend_fails_its_step(tmp_path):
    node = service("BIND=127.0.0.1 DATA=/data/p python3 /store.py", ["shared:/data"])
    services = {"a": node, "b": node, "form": service("echo denied; exit 3", depends_on=["a"])}
    write_project(tmp_path, services, {"nodes": ["a", "b"]}, volumes={"shared": {}})
    section, failures = try_project(tmp_path, *COMPOSE, "--startup-timeout", 12)
    assert section == {"nodes": ["a", "b"], "jobs": ["form"]}
    assert "127.0.0.1:7000" in failures["port"]
    assert "denied" in failures["jobs"]
    assert "/data/p/log" in failures["data"]


@pytest.mark.rotated
def test_power_fails_in_the_volumes_of_a_swarm(tmp_path):
    services = {}
    for name, variable in {"a": "SYNC=no", "b": "PRIMARY=a:7000"}.items():
        deploy = {"placement": {"constraints": [f"node.hostname == {name}"]}}
        services[name] = service(f"{variable} DATA=/data python3 /store.py", ["shared:/data"], deploy=deploy)
    write_project(tmp_path, services, {"nodes": ["a", "b"], "port": 7000, "client": CLIENT}, volumes={"shared": {}})
    options = ("--nemesis", "disk:lose:all", "--interval", 1, "--time-limit", 5, "--workload", "set", "--rate", 50)
    assert run_for_results(tmp_path, *COMPOSE, *options)["checks"]["linearizable"]["verdict"] == "invalid"
