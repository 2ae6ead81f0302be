"""A simulated server treats its node as a real one does."""

from functools import partial

import pytest

from splitbrain.harness.environments.base import ClockSetting
from splitbrain.harness.environments.sim.loop import Loop
from splitbrain.harness.environments.sim.network import SimNetwork
from splitbrain.harness.environments.sim.raft.server import SimServer
from splitbrain.raft_impl.codec import decode_answer, encode
from splitbrain.raft_impl.node import NodeConfig
from splitbrain.raft_impl.types import Request

NODES = ("n1", "n2", "n3")


class Servers:
    """Three servers that have elected a leader."""

    def __init__(self, **settings):
        self.loop, self.trace = Loop(), []
        network = SimNetwork(self.loop, 1)
        configs = [NodeConfig(node, NODES, **settings) for node in NODES]
        servers = {one.node: SimServer(one, self.loop, network, 1, self.trace.append) for one in configs}
        for server in servers.values():
            server.connect_peers(servers.values())
            server.start()
        self.wait(3)
        self.leader = servers.pop(self.records("become_leader")[-1].node)
        self.followers = servers.values()

    def wait(self, seconds):
        async def sleep():
            await self.loop.sleep(seconds)

        self.loop.run(sleep)

    def records(self, kind):
        return [record for record in self.trace if record.kind == kind]

    def send(self, op, **fields):
        """Return a list that will get the leader's reply."""
        replies = []
        self.leader.request("c", encode(Request(1, op, **fields)), lambda frame: replies.append(decode_answer(frame)))
        return replies

    def call(self, op, **fields):
        replies = self.send(op, **fields)
        self.wait(0.1)
        return replies[0]


def test_what_arrives_in_one_turn_is_saved_by_one_sync():
    servers = Servers()
    servers.trace.clear()
    replies = [servers.send("write", key="x", value=value) for value in range(10)]
    assert servers.trace == [], "nothing happens before the end of the turn"
    servers.wait(0.5)
    assert all(reply.ok for (reply,) in replies)
    assert sorted(record.node for record in servers.records("save")) == list(NODES)


@pytest.mark.integration
def test_a_few_turns_are_long():
    servers, turns_ns = Servers(), []

    def note(asked_ns, _):
        turns_ns.append(servers.loop.now_ns - asked_ns)

    for _ in range(10_000):  # a request that is refused is answered at the end of its turn
        servers.leader.request("c", encode(Request(1, "?")), partial(note, servers.loop.now_ns))
        servers.wait(0.0002)
    assert sorted(turns_ns)[len(turns_ns) // 2] <= 100_000
    assert max(turns_ns) > 10_000_000


@pytest.mark.parametrize(("offset_ms", "is_served"), [(0, True), (-3_600_000, False)])
def test_a_clock_that_is_set_back_ends_the_lease(offset_ms, is_served):
    servers = Servers(reads="lease")
    for follower in servers.followers:
        follower.kill()
    servers.wait(0.05)
    servers.leader.set_clock(ClockSetting(offset_ms=offset_ms))
    replies = servers.send("read", key="x")
    servers.wait(0.1)
    assert [reply.ok for reply in replies] == [True] * is_served


def test_an_update_of_a_client_can_arrive_again_seconds_later():
    servers = Servers()
    session = servers.call("open_session").session
    assert servers.call("write", key="x", value=1, session=session, sequence=1).version == 1
    servers.wait(5)
    servers.trace.clear()
    assert servers.leader.redeliver_packets(1_000_000)
    servers.wait(0.5)
    repeated = {outcome[:2] for record in servers.records("reply") for outcome in record.session_outcomes}
    assert repeated == {(session, 1)}
    assert servers.call("read", key="x").version == 1
