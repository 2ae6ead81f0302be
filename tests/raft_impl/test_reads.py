"""Reads that write nothing to the log: by a round of heartbeats, or by a lease."""

import pytest

from splitbrain.raft_impl.types import AppendReply, HeartbeatReply, RequestVote
from support.raft.elected_cores import kinds, lead


class TestReadIndex:
    """Ongaro's dissertation 6.4."""

    def test_a_read_waits_for_an_entry_of_the_own_term(self, make_core):
        bench, _ = lead(make_core, terms=(1,), term=2)
        bench.core.read_index(7)
        bench.tick(2)
        bench.step("n2", HeartbeatReply(2, 1))
        assert not any(ready.reads for ready in bench.readies)
        bench.step("n2", AppendReply(2, True, 2))
        bench.step("n2", HeartbeatReply(2, 2))
        assert [(read.context, read.index) for read in bench.readies[-1].reads] == [(7, 2)]

    def test_only_a_later_round_confirms_a_read(self, make_core):
        bench, _ = lead(make_core)
        bench.step("n2", AppendReply(1, True, 1))
        bench.tick(2)  # round 1 leaves before the read arrives
        bench.core.read_index(7)
        bench.drain()
        bench.step("n2", HeartbeatReply(1, 1))
        assert not any(ready.reads for ready in bench.readies)
        bench.step("n2", HeartbeatReply(1, 2))
        assert [read.context for read in bench.readies[-1].reads] == [7]

    def test_reads_that_arrive_during_a_round_share_the_next(self, make_core):
        bench, _ = lead(make_core)
        bench.step("n2", AppendReply(1, True, 1))
        bench.core.read_index(1)
        assert kinds(bench.drain()) == ["Heartbeat", "Heartbeat"]
        bench.core.read_index(2)
        bench.core.read_index(3)
        assert bench.drain() == []
        assert kinds(bench.step("n2", HeartbeatReply(1, 1))) == ["Heartbeat", "Heartbeat"]
        bench.step("n3", HeartbeatReply(1, 2))
        assert [read.context for read in bench.readies[-1].reads] == [2, 3]

    def test_a_deposed_leader_confirms_nothing(self, make_cluster):
        cluster = make_cluster()
        cluster.elect("n1")
        cluster.isolate("n1")
        read = cluster.request("n1", "read")
        cluster.settle()
        cluster.elect("n2")
        assert cluster.ask("n2", "write", value=1).ok
        cluster.heal()
        cluster.run(30)
        assert cluster.replies[read].error == "read_interrupted"


class TestLeases:
    """Ongaro's dissertation 6.4.1: reads without a round of heartbeats, as long as nobody else can be elected."""

    @pytest.fixture
    def cluster(self, make_cluster):
        cluster = make_cluster(reads="lease")
        cluster.run(10)  # nobody votes right after a start: it may have promised a lease before
        cluster.elect("n1")
        cluster.run(2)
        return cluster

    def test_a_leader_with_a_lease_answers_at_once(self, cluster):
        cluster.isolate("n1")
        read = cluster.request("n1", "read")
        assert cluster.replies[read].ok

    def test_a_lease_ends_before_anybody_else_can_be_elected(self, cluster):
        cluster.isolate("n1")
        cluster.tick(*["n1"] * 9)
        read = cluster.request("n1", "read")
        assert read not in cluster.replies
        cluster.tick(*["n1"] * 20)
        assert cluster.replies[read].error == "read_interrupted"

    def test_a_lease_ends_when_nobody_knows_how_much_time_has_passed(self, cluster):
        cluster.nodes["n1"].core.lose_track_of_time()
        read = cluster.request("n1", "read")
        assert read not in cluster.replies
        cluster.settle()  # a round of heartbeats confirms it
        cluster.run(2)
        assert cluster.replies[read].ok
        cluster.isolate("n1")
        assert cluster.replies[cluster.request("n1", "read")].ok, "later rounds extend the lease again"

    def test_a_lease_ends_when_leadership_is_handed_over(self, cluster):
        assert cluster.ask("n1", "transfer", "n2").ok
        cluster.isolate("n1")
        read = cluster.request("n1", "read")
        assert not (read in cluster.replies and cluster.replies[read].ok)

    def test_a_restarted_voter_keeps_to_the_lease_that_it_may_have_promised(self, cluster):
        cluster.crash("n2")
        core = cluster.start("n2").core
        cluster.nodes["n2"].receive("n3", RequestVote(9, 9, 9))
        assert core.term < 9
