"""Stopping, wiping, damaging, adding and removing nodes, in whole runs in every environment with real nodes."""

from __future__ import annotations

import asyncio
import json
import re
import shlex
import signal
import subprocess
import sys
from contextlib import contextmanager

import pytest

from splitbrain.harness.environments.docker.attach import LABEL
from splitbrain.harness.environments.docker.engine import DockerEngine
from splitbrain.harness.environments.docker.node_image import ensure_node_image
from support import SUPPORT
from support.machines.leftovers import on_engine
from support.plugins.layers import require_layers
from support.processes.local_commands import run_command
from support.processes.waiting import eventually
from support.toys.failpoint_store import SERVER

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("own_home")]

PAXOS, STORE = SUPPORT / "toys" / "paxos.py", SUPPORT / "toys" / "failpoint_store.py"
DEADLINE_S = 120
SYSTEMCTL = """#!/bin/sh
# A systemd with one unit, and `Restart=always`.
cd /tmp/unit
alive() { [ -s pid ] && grep -qs '^State:.[^Z]' "/proc/$(cat pid)/status"; }
launch() { env -i PATH="$PATH" setsid python3 server.py 7000 >log 2>&1 </dev/null & echo $! >pid; }
case $1$2 in
start*) alive || launch ;;
stop*) ! alive || kill "$(cat pid)"; : >pid ;;
show--property=MainPID) [ ! -s pid ] || alive || launch; cat pid ;;
is-active*) alive ;;
esac
"""


def play(tmp_path, system, place, steps, *more):
    """Play the steps once, and return the results."""
    (tmp_path / "steps.toml").write_text(f"time_limit = 0.1\nsteps = {json.dumps(steps)}\n")
    options = ["--system", system, *place, "--rate", 30, "--directory", "run", *more]
    done = run_command(tmp_path, "run", "--scenario", "steps.toml", *options)
    assert done.returncode == 0, done.stdout + done.stderr
    return json.loads((tmp_path / "run/results.json").read_text())


def in_turn(*faults):
    """Return steps that inject each fault into a cluster that serves. In the outage of another, it would not count."""
    steps = []
    for fault in faults:
        name = re.split("[ :]", fault)[0]
        steps += ["wait 1s", f"wait up to {DEADLINE_S}s for an update", f"start {fault}", f"stop {name}"]
    return steps


@pytest.fixture
def image(docker, monkeypatch):
    monkeypatch.setenv("PAXOS_IMAGE", asyncio.run(ensure_node_image(DockerEngine(), print, None)))
    return docker


@pytest.fixture
def service(ssh, machines_in_containers):
    for machine in machines_in_containers.values():
        machine.execute(f"mkdir /tmp/unit; printf %s {shlex.quote(SERVER)} >/tmp/unit/server.py")
        machine.execute(f"cd /usr/local/bin; printf %s {shlex.quote(SYSTEMCTL)} >systemctl; chmod +x systemctl")
        machine.execute("systemctl start")
    yield ssh
    for machine in machines_in_containers.values():
        machine.execute("systemctl stop; rm -r /tmp/unit /usr/local/bin/systemctl")


def with_docker(*names):
    return [pytest.param(name, marks=pytest.mark.docker) for name in names]


@pytest.mark.rotated
@pytest.mark.parametrize("where", ["local", *with_docker("docker", "image", "ssh")])
def test_every_fault_works_on_nodes_that_the_run_creates(where, request, tmp_path):
    system = f"{PAXOS}:{'EverythingInImage' if where == 'image' else 'Everything'}"
    faults = ["inspect on n1", "offline on n2", "shutdown on n3", "wipe on n1", "damage:rollback:file=log on n2"]
    faults += ["membership:add on n3", "declared-crash on n1"]
    results = play(tmp_path, system, request.getfixturevalue(where), in_turn(*faults))
    evidence = {row["fault"]: row["evidence"] for row in results["faults"]}
    assert len(evidence) == len(faults)
    assert evidence["inspect"] == {"returned": {"n1": [3, "I am n1", "problem\n"]}}
    assert evidence["offline"]["returned"]["n2"][1:] == [None, "written while down"]
    assert evidence["shutdown"].keys() == {"stopped", "started"}
    assert results["exits"] == []
    log = (tmp_path / "run/n3/node.log").read_text().splitlines()
    assert [line for line in log if line.startswith(("joins", "SIGTERM"))] == ["joins: False", "SIGTERM", "joins: True"]


@pytest.mark.rotated
@pytest.mark.parametrize("where", ["local", *with_docker("image")])
def test_a_node_that_ignores_sigterm_is_killed(where, request, tmp_path):
    system = f"{PAXOS}:{'EverythingInImage' if where == 'image' else 'Everything'}"
    steps = in_turn("shutdown:timeout=1s on n1")
    results = play(tmp_path, system, request.getfixturevalue(where), steps, "--tuning", "sigterm=ignore")
    assert results["faults"][0]["evidence"]["killed_after_s"] == {"n1": 1}
    assert "shutdown" in results["warnings"]


@pytest.mark.rotated
@pytest.mark.parametrize("where", ["local", *with_docker("image")])
@pytest.mark.parametrize(("reaction", "code"), [("panic", 1), ("fail", 0)])
def test_a_panic_in_a_shutdown_is_a_crash(where, reaction, code, request, tmp_path):
    system = f"{PAXOS}:{'EverythingInImage' if where == 'image' else 'Everything'}"
    options = ["--nemesis", "shutdown:one", "--interval", "1", "--time-limit", "2", "--tuning", f"sigterm={reaction}"]
    done = run_command(tmp_path, "run", "--system", system, *request.getfixturevalue(where), *options)
    assert done.returncode == code, done.stdout + done.stderr


def test_damage_survives_a_power_failure_and_the_harness_meets_no_crash_point(local, tmp_path):
    require_layers("disk")
    steps = ["wait 1s", "start wipe on n2", "wait up to 10s for n2 to reach /./", "start partition on source"]
    steps += ["stop wipe", "wait 0.5s", "stop partition", "wait 2s"]
    steps += ["wait up to 10s for n1 to reach /write log/", "start damage:delete:file=identity on source"]
    steps += ["stop damage", *in_turn("disk:lose on n1")]
    # The node must relearn its votes from its peers. If it synced them, it might also make the damage durable.
    results = play(tmp_path, f"{PAXOS}:Paxos", local, steps, "--tuning", "intact-log=recover")
    points = {row["fault"]: row["point"]["name"] for row in results["faults"] if "point" in row}
    assert points.keys() == {"partition", "damage"}
    assert not any("unlink" in name or "identity" in name for name in points.values())
    assert not (tmp_path / "run/n1/data/identity").exists()


@pytest.mark.rotated
@pytest.mark.parametrize(("where", "adapter"), [("attach", "Stoppable"), ("service", "StoppableService")])
@pytest.mark.docker
def test_nodes_that_existed_before_are_shut_down_but_never_wiped(where, adapter, request, tmp_path):
    place = request.getfixturevalue(where)
    results = play(tmp_path, f"{STORE}:{adapter}", place, in_turn("shutdown on n2", "stop-neighbour on n1"))
    assert [[*row["evidence"]] for row in results["faults"]] == [["stopped", "started"], ["returned"]]
    for fault in ("wipe", "damage"):
        assert (
            run_command(tmp_path, "run", "--system", f"{STORE}:{adapter}", *place, "--nemesis", fault).returncode == 254
        )


@contextmanager
def run_until_stopped(tmp_path, adapter, place, fault):
    """Yield a harness whose fault has stopped a node."""
    (tmp_path / "steps.toml").write_text(f'steps = ["start {fault} on n2", "wait 10min"]\n')
    words = ["run", "--scenario", "steps.toml", "--system", f"{STORE}:{adapter}", *place, "--directory", "run"]
    history = tmp_path / "run/history.jsonl"
    with subprocess.Popen([sys.executable, "-P", "-m", "splitbrain", *words], cwd=tmp_path) as harness:
        try:
            eventually(
                "it is stopped", lambda: history.exists() and "believed_ms" in history.read_text(), DEADLINE_S, harness
            )
            yield harness
        finally:
            harness.kill()


def end(harness, tmp_path, number):
    harness.send_signal(number)
    harness.wait(DEADLINE_S)
    assert run_command(tmp_path, "heal").returncode == 0
    assert not list((tmp_path / "state/ledger").iterdir())


@pytest.mark.docker
@pytest.mark.rotated
@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGINT])
@pytest.mark.parametrize("fault", ["shutdown", "stop-neighbour"])
def test_a_stopped_container_runs_again_however_the_harness_ends(attach, tmp_path, fault, number):
    names = [host.partition("container:")[2] for host in attach[-1].split(",")]

    def count_running():
        return on_engine(lambda client: sum(client.containers.get(name).status == "running" for name in names))

    with run_until_stopped(tmp_path, "Stoppable", attach, fault) as harness:
        assert count_running() == len(names) - 1
        (undo_log,) = (tmp_path / "state/ledger").iterdir()
        token = json.loads(undo_log.read_text().splitlines()[0])["machines"]["token"]
        end(harness, tmp_path, number)
    assert count_running() == len(names)
    assert on_engine(lambda client: client.containers.list(all=True, filters={"label": f"{LABEL}={token}"})) == []


@pytest.mark.docker
@pytest.mark.rotated
@pytest.mark.parametrize(("where", "adapter"), [("ssh", "Stoppable"), ("service", "StoppableService")])
@pytest.mark.parametrize("fault", ["shutdown", "stop-neighbour"])
def test_heal_restores_machines_with_a_stopped_node(where, adapter, fault, request, machines_in_containers, tmp_path):
    def count_servers():
        probe = "python3 -c 'import socket; print(int(not socket.socket().connect_ex((\"%s\", 7000))))'"
        return sum(int(machine.execute(probe % machine.address)) for machine in machines_in_containers.values())

    with run_until_stopped(tmp_path, adapter, request.getfixturevalue(where), fault) as harness:
        assert count_servers() == 2
        end(harness, tmp_path, signal.SIGKILL)
    eventually("only services run", lambda: count_servers() == (3 if where == "service" else 0), DEADLINE_S)
    for machine in machines_in_containers.values():
        assert machine.execute("find / -xdev -type d -name 'splitbrain-????????'").split() == []
