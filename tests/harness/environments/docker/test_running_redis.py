"""A whole run against containers that somebody else has started: the example for systems that are already running."""

from __future__ import annotations

import asyncio
import json
import os
import secrets
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from splitbrain.harness.environments.docker.engine import DockerEngine
from splitbrain.harness.environments.docker.node_image import ensure_node_image
from support import ROOT
from support.machines.leftovers import on_engine
from support.processes.preloaded import run_forked
from support.runs.real_runs import assert_correct_under_faults

if TYPE_CHECKING:
    from docker import DockerClient

EXAMPLE = ROOT / "examples" / "running_redis"
DEADLINE_S = 300.0


@dataclass(frozen=True)
class Cluster:
    """Three containers of the example, and a fourth in the same network of which splitbrain is told nothing."""

    nodes: tuple[str, ...]
    bystander: str
    image: str


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    # The official image has the same program, but no registry may answer.
    image = asyncio.run(ensure_node_image(DockerEngine(), print, None, ["redis-server"]))
    name = f"splitbrain-test-{secrets.token_hex(4)}"
    variables = {**os.environ, "NAME": name, "IMAGE": image, "SUBNET": f"10.99.{secrets.randbelow(256)}"}

    def script(verb: str) -> None:
        subprocess.run([EXAMPLE / "cluster.sh", verb], env=variables, check=True, timeout=DEADLINE_S)

    bystander = f"{name}-4"
    try:
        script("up")
        on_engine(lambda client: client.containers.run(image, name=bystander, network=name, detach=True))
        yield Cluster(tuple(f"{name}-{number}" for number in (1, 2, 3)), bystander, image)
    finally:
        on_engine(lambda client: client.containers.get(bystander).remove(force=True))
        script("down")


def state(name: str) -> dict[str, Any]:
    """Return the state of the container: whether it runs or is paused, and since when."""
    return on_engine(lambda client: client.api.inspect_container(name)["State"])


def neighbours(client: DockerClient, name: str) -> list[str]:
    """Return the containers that have joined the network of the container."""
    mode = f"container:{client.api.inspect_container(name)['Id']}"
    return [
        found["Names"][0] for found in client.api.containers(all=True) if found["HostConfig"]["NetworkMode"] == mode
    ]


def filters(cluster: Cluster, name: str) -> str:
    """Return the packet filters in the network of the container."""
    return on_engine(
        lambda client: client.containers.run(
            cluster.image, ["iptables-save"], network_mode=f"container:{name}", cap_add=["NET_ADMIN"], remove=True
        ).decode()
    )


@pytest.mark.release
@pytest.mark.docker
def test_a_run_leaves_a_running_cluster_as_it_was(cluster: Cluster, tmp_path: Path) -> None:
    hosts = ",".join(f"n{number}=container:{name}" for number, name in enumerate(cluster.nodes, 1))
    before = state(cluster.bystander)
    command = ["run", "--env", "attach", "--hosts", hosts, "--system", str(EXAMPLE / "running_redis.py")]
    command += ["--nemesis", "partition,kill,pause", "--interval", "3", "--time-limit", "10", "--seed", "1"]
    command += ["--directory", str(tmp_path / "run")]
    done = run_forked(*command, timeout=DEADLINE_S)
    assert done.returncode in (0, 2), done.stdout + done.stderr
    results = (tmp_path / "run" / "results.json").read_text()
    assert_correct_under_faults(results)
    assert {fault["fault"] for fault in json.loads(results)["faults"]} == {"partition", "kill", "pause"}

    assert state(cluster.bystander) == before, "nobody may touch it"
    for name in cluster.nodes:
        assert state(name)["Running"]
        assert not state(name)["Paused"]
        assert on_engine(lambda client, name=name: neighbours(client, name)) == []
        assert "SB-" not in filters(cluster, name)
