"""On real nodes, the run's seed decides what the harness and the built-in adapters choose at random."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest

from splitbrain import NodeLocation
from splitbrain.harness.agent.network.shaping import Traffic
from splitbrain.harness.definition.builder import define
from splitbrain.harness.definition.options import Options
from splitbrain.harness.environments.base import DiskSetting
from splitbrain.harness.environments.local.environment import LocalEnvironment
from splitbrain.harness.systems.builtin import etcd

NODES = ("n1", "n2", "n3")


def new_etcd(seed):
    return define(Options(env="local", system="etcd"), seed).new_system()


async def tear_writes(environment, node):
    for _ in range(2):
        await environment._layers.set_disk(node, DiskSetting(volatile=True, torn=True))
        await environment._layers.set_disk(node, DiskSetting())


async def delay_packets(environment, node):
    await environment.shape({node: Traffic(delay_ms=10)})


def record_seeds(seed, inject, order):
    """Return the seeds that each node's agent is sent."""
    seeds = {node: [] for node in NODES}

    async def ignore(*_):
        pass

    class Recording(LocalEnvironment):
        kill = ignore

        async def _call_agent(self, node, verb, **request):
            if "seed" in (arguments := request.get("arguments", request)):
                seeds[node].append(arguments["seed"])

    async def main():
        environment = Recording(NODES, print, new_etcd(seed))
        environment.stray_data = SimpleNamespace(mark=ignore, watch=ignore)
        for node in order:
            await inject(environment, node)

    asyncio.run(main())
    return [drawn for node in NODES for drawn in seeds[node]]


@pytest.mark.parametrize("inject", [tear_writes, delay_packets])
def test_the_seed_decides_what_a_fault_does_on_each_node(inject):
    first, other = record_seeds(1, inject, NODES), record_seeds(2, inject, NODES)
    assert first == record_seeds(1, inject, NODES[::-1])
    assert len({*first, *other}) == 2 * len(first) > 0


def test_the_seed_decides_which_peers_etcd_asks(monkeypatch):
    locations = [NodeLocation(node, "127.0.0.1", 1, "") for node in NODES]

    def list_peers(seed):
        system, peers = new_etcd(seed), []
        monkeypatch.setattr(etcd, "_post", lambda peer, *_, **__: peers.append(peer.name) or etcd._Members([]))
        for _ in range(30):
            system.remove_member(locations[0], locations)
        return peers

    assert list_peers(1) == list_peers(1) != list_peers(2)
    assert set(list_peers(1)) == {"n2", "n3"}
