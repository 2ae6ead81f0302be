"""Containers that run already: only the named ones are touched, and restored, also after a harness that was killed."""

from __future__ import annotations

import asyncio
import json
import secrets
from collections.abc import Iterator, Mapping

import pytest

from splitbrain.harness.environments.docker import resources
from splitbrain.harness.environments.docker.attach import LABEL, AttachEnvironment
from splitbrain.harness.environments.docker.hosts import parse_container_hosts
from splitbrain.harness.environments.docker.resources import RUN_LABEL
from splitbrain.harness.errors import UsageError
from support.machines.leftovers import on_engine, things_labelled
from support.toys.gossip import StaticGossip, heard_by

NODES = ("n1", "n2")
DEADLINE_S = 60.0


@pytest.mark.parametrize(
    ("option", "wrong"),
    [
        ("", "no hosts given"),
        ("n1=etcd-1", "'n1=etcd-1' is not NAME=container:CONTAINER"),
        ("n1=container:a,n1=container:b", "duplicate name n1"),
        ("n1=container:a,n2=container:a", "duplicate container a"),
        ("n1=container:../x", "is not NAME=container:CONTAINER"),
    ],
)
def test_wrong_hosts_are_reported_in_one_line(option: str, wrong: str) -> None:
    with pytest.raises(UsageError, match=r"^--hosts: .*; use, for example, n1=container:etcd-1$") as raised:
        parse_container_hosts(option)
    assert wrong in str(raised.value)
    assert parse_container_hosts("n1=container:etcd-1, n2=container:etcd_2") == {"n1": "etcd-1", "n2": "etcd_2"}


@pytest.fixture
def cluster(scratch_image: str) -> Iterator[Mapping[str, str]]:
    """Start a cluster as somebody else would, and return the container of each node."""
    run = f"splitbrain-test-{secrets.token_hex(4)}"
    labels = {RUN_LABEL: run}  # without an owner, so that no harness removes them

    def start(client):
        subnet = resources.create_network(client, run, None, internal=True)
        addresses = [str(subnet[11 + index]) for index in range(len(NODES))]
        for node, address in zip(NODES, addresses, strict=True):
            peers = [other for other in addresses if other != address]
            end = {run: client.api.create_endpoint_config(ipv4_address=address)}
            client.containers.create(
                scratch_image,
                ["7000", *peers],
                name=f"{run}-{node}",
                labels=labels,
                network=run,
                networking_config=end,
            ).start()

    def remove(client):
        for _, find, remove_one in resources.RESOURCE_KINDS:
            for name in find(client, run):
                remove_one(client, name)

    try:
        on_engine(start)
        yield {node: f"{run}-{node}" for node in NODES}
    finally:
        on_engine(remove)


@pytest.mark.slow
@pytest.mark.docker
def test_a_running_cluster_is_broken_from_beside_and_restored(cluster: Mapping[str, str]) -> None:
    environment = AttachEnvironment(cluster, print, StaticGossip())
    apart = {"n1": frozenset({"n2"}), "n2": frozenset({"n1"})}

    async def each_hears(count: int) -> None:
        deadline_ns = environment.now_ns() + int(DEADLINE_S * 1e9)
        while [len(await heard_by(environment, node) or ()) for node in NODES] != [count] * len(NODES):
            assert environment.now_ns() < deadline_ns, f"not all hear {count}"
            await environment.sleep(0.05)

    async def second_run_is_refused() -> None:
        second = AttachEnvironment(cluster, print, StaticGossip())
        with pytest.raises(UsageError, match=f"in use by another run, whose agent is splitbrain-{environment._token}"):
            await second.setup()
        assert await second.teardown()
        await AttachEnvironment.reclaim(second.cleanup_record(), pytest.fail)  # it undoes no fault of the first

    async def main() -> None:
        try:
            await environment.setup()
            await each_hears(1)
            await environment.cut(apart)
            await each_hears(0)
            assert await environment.kill("n1")
            await environment.start("n1")
            assert "partition" in (await environment.observe("n1")).caught, "its network is new, and cut again"
            await each_hears(0)
            await environment.pause("n2")
            await environment.kill("n1")
            await second_run_is_refused()
        finally:
            environment._disconnect_agents()  # as if the harness were killed: nothing is undone

    said: list[str] = []
    remains = json.loads(json.dumps(environment.cleanup_record()))
    try:
        environment.run(main)
    finally:
        asyncio.run(AttachEnvironment.reclaim(remains, said.append))
    assert {f"started {cluster['n1']}", f"resumed {cluster['n2']}"} < set(said)
    environment.run(lambda: each_hears(1))
    assert things_labelled({LABEL: environment._token}) == []
    said.clear()
    asyncio.run(AttachEnvironment.reclaim(remains, said.append))
    assert said == [], "there is nothing left to undo"


@pytest.mark.docker
def test_a_container_that_does_not_exist_is_reported_in_one_line() -> None:
    environment = AttachEnvironment({"n1": "no-such-container"}, print, StaticGossip())

    async def main() -> None:
        try:
            with pytest.raises(UsageError, match=r"^--hosts: there is no container no-such-container$"):
                await environment.setup()
        finally:
            assert await environment.teardown()

    environment.run(main)
