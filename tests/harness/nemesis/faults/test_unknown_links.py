"""Partitions of systems that name no leader, and that talk on links or from addresses of which nobody was told."""

from __future__ import annotations

import json
import os
import subprocess
from random import Random
from urllib.request import urlopen

import msgspec
import pytest

from splitbrain import System
from splitbrain.harness.agent.network.addresses import Addresses
from splitbrain.harness.cleanup.undo_log import NullUndoLog
from splitbrain.harness.cluster.base import Cluster
from splitbrain.harness.environments.base import Capability
from splitbrain.harness.environments.local.environment import LocalEnvironment
from splitbrain.harness.environments.real.network import AddressBook
from splitbrain.harness.nemesis.controller import FaultController
from splitbrain.harness.nemesis.faults.partition import PartitionFault
from splitbrain.harness.nemesis.history import Begun
from splitbrain.harness.nemesis.targets import ClusterView, NoTargetError
from support.samples.synthetic_clusters import FIVE, calm, injection

DEADLINE_NS = 60 * 10**9

PROGRAM = """
import json, socket, sys, threading, time
from http.server import BaseHTTPRequestHandler, HTTPServer

port, own, peer = sys.argv[1:]
(family, *_, own), (*_, peer) = (socket.getaddrinfo(address, 9000)[0] for address in (own, peer))
link, newest = socket.socket(family, socket.SOCK_DGRAM), 0.0
link.bind(own)

def send():
    while own != peer:
        link.sendto(str(time.monotonic()).encode(), peer)
        time.sleep(0.01)

def receive():
    global newest
    while True:
        newest = float(link.recv(99))

class Silence(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps([newest, time.monotonic()]).encode())

for work in (send, receive):
    threading.Thread(target=work).start()
HTTPServer(("", int(port)), Silence).serve_forever()
"""
WAYS = {
    "ipv6": ("fd00:5b::{}/64 nodad", "fd00:5b::{}"),
    "link-local": ("fe80::{}/64 nodad", "fe80::{}%eth0"),
    "second ipv4": ("10.1.0.{}/24", "10.1.0.{}"),
}


class Whisperers(System):
    """Only n2 sends, to n1, between addresses that they have given themselves."""

    def command(self, node, nodes):
        assigned, address = WAYS[self.tuning["way"]]
        own = nodes.index(node) + 1
        script = f'ip address add {assigned.format(own)} dev eth0 && exec "$@"'
        ends = address.format(own), address.format(1 if own == 2 else own)
        return ["sh", "-c", script, "sh", node.python, "-c", PROGRAM, str(node.port), *ends]


def on_cluster(way, body):
    system = Whisperers(tuning={"way": way})
    environment = LocalEnvironment(FIVE[:3], print, system)

    async def main():
        try:
            await environment.setup()
            assert await Cluster(environment, system).form(60) is None
            await body(environment, FaultController(Cluster(environment, system), NullUndoLog(), Random(1)))
        finally:
            await environment.teardown()

    environment.run(main)


def newest_and_now(environment):
    """When the newest packet was sent that n1 has, and the time."""
    with urlopen("http://{}:{}".format(*environment.address("n1")), timeout=60) as answer:
        return json.load(answer)


async def until_a_packet_arrives(environment):
    _, since = newest_and_now(environment)
    deadline_ns = environment.now_ns() + DEADLINE_NS
    while newest_and_now(environment)[0] < since:
        assert environment.now_ns() < deadline_ns
        await environment.sleep(0.05)


@pytest.mark.local
@pytest.mark.parametrize("way", WAYS)
def test_the_link_in_use_is_found_and_cut_whatever_its_addresses(way):
    async def body(environment, controller):
        await until_a_packet_arrives(environment)
        begun = await controller.begin(PartitionFault(shape="one-link"))
        assert isinstance(begun, Begun), begun
        assert begun.nodes == ("n1", "n2")
        _, cut = newest_and_now(environment)
        deadline_ns = environment.now_ns() + DEADLINE_NS
        while (await environment.observe("n1")).caught["partition"] < 50:
            assert environment.now_ns() < deadline_ns
            await environment.sleep(0.1)
        assert newest_and_now(environment)[0] < cut
        ended = await controller.end("partition")
        assert (list(ended.evidence["packets_dropped"]), ended.lost) == (["n1"], None)
        await until_a_packet_arrives(environment)

    on_cluster(way, body)


@pytest.mark.local
def test_probes_notice_a_partition_that_lets_ipv6_pass():
    async def body(environment, controller):
        await until_a_packet_arrives(environment)
        await environment.cut({"n1": frozenset({"n2"})})
        assert not await environment.probe_links([("n2", "n1")])
        inside = environment._networks.command_prefix(environment.location("n1").address)
        subprocess.run([*inside, "ip6tables", "-I", "INPUT", "-j", "ACCEPT"], check=True, timeout=60)
        assert await environment.probe_links([("n2", "n1")])

    on_cluster("ipv6", body)


@pytest.mark.local
@pytest.mark.parametrize("way", ["ipv6", "second ipv4"])
def test_without_ip6tables_partitions_are_refused_where_ipv6_is_configured(way, tmp_path, monkeypatch):
    (tmp_path / "ip6tables-restore").symlink_to("/bin/false")
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")

    async def body(environment, controller):
        obstacles = await environment.find_obstacles()
        if way == "ipv6":
            assert "fd00:5b::2, but ip6tables does not work on n1" in obstacles[Capability.PARTITION]
        else:
            assert Capability.PARTITION not in obstacles
            await environment.cut({"n1": frozenset({"n2"})})
            assert not await environment.probe_links([("n2", "n1")])

    on_cluster(way, body)


def test_an_address_that_several_machines_have_belongs_to_no_node():
    found = {f"n{n}": Addresses(("172.17.0.1", f"fd00::{n}"), (f"fd00::{n}",)) for n in (1, 2)}
    book = AddressBook({"n1": "192.0.2.1", "n2": "192.0.2.2"}, found)
    assert book.source_addresses(["n1"]) == book.probe_addresses("n1") == ["192.0.2.1", "fd00::1"]
    assert book.owners(["172.17.0.1", "fd00::2"]) == {"n2"}


@pytest.mark.parametrize("shape", ["one-link", "bridge", "one", "one-way", "bisect", "majorities-ring"])
def test_without_a_leader_a_link_is_cut_that_was_seen_in_use(shape):
    view = ClusterView(FIVE, calm(leader=None), active_links=frozenset({("n4", "n2")}))
    for seed in range(20):
        assert ("n4", "n2") in injection(PartitionFault, seed, view, shape=shape).cut_links


@pytest.mark.parametrize("shape", ["one-link", "bridge"])
def test_single_links_are_not_cut_while_nobody_talks(shape):
    view = ClusterView(FIVE, calm(leader=None), active_links=frozenset())
    with pytest.raises(NoTargetError, match="seen to talk"):
        injection(PartitionFault, view=view, shape=shape)
    assert injection(PartitionFault, view=view, shape="one").cut_links


@pytest.mark.parametrize("seed", range(10))
def test_without_traffic_a_partition_separates_nodes_that_answer(seed):
    now = calm(leader=None)
    booting = msgspec.structs.replace(now, statuses={node: now.statuses[node] for node in ("n1", "n3")})
    view = ClusterView(FIVE, booting, active_links=frozenset())
    assert ("n1", "n3") in injection(PartitionFault, seed, view, shape="one").cut_links


def test_a_partition_is_deferred_while_only_one_node_has_booted():
    now = calm(leader=None)
    booting = msgspec.structs.replace(now, statuses={"n1": now.statuses["n1"]})
    with pytest.raises(NoTargetError, match="no two nodes answer"):
        injection(PartitionFault, view=ClusterView(FIVE, booting, active_links=frozenset()), shape="one")
