"""Section 7: log compaction and the installation of snapshots, with restarts in the middle."""

import pytest

from splitbrain.raft_impl import leading
from splitbrain.raft_impl.codec import encode
from splitbrain.raft_impl.pieces import pieces_of
from splitbrain.raft_impl.types import (
    AppendEntries,
    AppendReply,
    Configuration,
    Entry,
    InstallSnapshot,
    Snapshot,
    State,
)

SMALL = {"snapshot_entries": 10, "segment_bytes": 300}


def write(cluster, node, count, **fields):
    for number in range(count):
        assert cluster.ask(node, "write", key=f"k{number % 5}", value=[number, "x" * 20], **fields).ok


def laggard(make_cluster, **settings):
    """Return a cluster whose leader n1 has compacted what n3 lacks."""
    cluster = make_cluster(**{**SMALL, **settings})
    cluster.elect("n1")
    cluster.isolate("n3")
    write(cluster, "n1", 50)
    assert cluster.nodes["n1"].core.log.base_index > cluster.nodes["n3"].core.log.last_index
    cluster.heal()
    return cluster


def advance(cluster):
    """Deliver one message, or let time pass until there is one."""
    while not cluster.network:
        cluster.tick()
    cluster.deliver()


def states(cluster):
    return {name: (node.register.applied, node.register.digest) for name, node in cluster.nodes.items()}


def test_the_log_in_memory_and_on_disk_stays_bounded(make_cluster):
    cluster = make_cluster(**SMALL)
    cluster.elect("n1")
    write(cluster, "n1", 300)
    for name, node in cluster.nodes.items():
        assert node.core.log.last_index - node.core.log.base_index < 20
        assert len(cluster.files[name].names()) < 12
        assert len(node._tracer._hashes) < 25


def test_a_follower_that_lags_behind_the_log_receives_a_snapshot(make_cluster):
    cluster = laggard(make_cluster)
    cluster.run(10)
    assert len(set(states(cluster).values())) == 1
    kinds = [type(message).__name__ for _, target, message in cluster.sent if target == "n3"]
    assert kinds.count("InstallSnapshot") == 1
    assert cluster.ask("n1", "write", value=1).ok


def test_a_snapshot_travels_in_chunks_that_survive_loss_and_duplication(make_cluster):
    cluster = laggard(make_cluster, chunk_bytes=40)
    for step in range(3000):
        if not cluster.network:
            cluster.tick()
            continue
        if step % 7 == 0:
            del cluster.network[0]
        else:
            cluster.deliver(keep=step % 5 == 0)
        if cluster.nodes["n3"].core.snapshot is not None:
            break
    cluster.run(10)
    assert len(set(states(cluster).values())) == 1
    assert len([one for one in cluster.sent if isinstance(one[2], InstallSnapshot)]) >= 5


def test_a_new_leader_resumes_a_transfer(make_cluster):
    """The snapshots of two nodes at one index are equal byte for byte, so what has arrived stays useful."""
    cluster = laggard(make_cluster, chunk_bytes=40)
    core = cluster.nodes["n3"].core
    while core._chunks is None or core._chunks.received < 120:
        advance(cluster)
    cluster.sent.clear()
    cluster.network.clear()
    cluster.isolate("n1")
    cluster.elect("n2")
    cluster.run(10)
    sent = [message for source, _, message in cluster.sent if source == "n2"]
    assert [message.offset for message in sent if isinstance(message, InstallSnapshot)] == [0, 120, 160]
    assert cluster.nodes["n3"].register.digest == cluster.nodes["n2"].register.digest


@pytest.mark.parametrize("power", [False, True])
def test_a_follower_that_dies_during_a_transfer_starts_it_again(make_cluster, power):
    cluster = laggard(make_cluster, chunk_bytes=40)
    while cluster.nodes["n3"].core._chunks is None:
        advance(cluster)
    cluster.crash("n3", power)
    cluster.start("n3")
    cluster.run(30)
    assert len(set(states(cluster).values())) == 1


def test_all_nodes_restart_from_their_snapshots(make_cluster):
    cluster = make_cluster(**SMALL)
    cluster.elect("n1")
    write(cluster, "n1", 55)
    before = cluster.ask("n1", "read", key="k1").value
    for name in cluster.names:
        cluster.crash(name, power=True)
    for name in cluster.names:
        node = cluster.start(name)
        assert node.register.applied == node.core.log.base_index > 0
    cluster.run(40)
    leader = cluster.leader()
    assert cluster.ask(leader.config.node, "read", key="k1").value == before
    assert len(set(states(cluster).values())) == 1


def test_sessions_are_part_of_a_snapshot(make_cluster):
    cluster = make_cluster(**SMALL)
    cluster.elect("n1")
    session = cluster.ask("n1", "open_session", key=None).session
    first = cluster.ask("n1", "cas", old=None, new=1, session=session, sequence=1)
    write(cluster, "n1", 50)
    for name in cluster.names:
        cluster.crash(name)
    for name in cluster.names:
        cluster.start(name)
    cluster.elect("n2")
    again = cluster.ask("n2", "cas", old=None, new=1, session=session, sequence=1)
    assert (again.ok, again.version) == (first.ok, first.version) == (True, 1)


def test_an_old_snapshot_is_answered_and_changes_nothing(make_core):
    bench = make_core(terms=(1, 1, 1))
    bench.step("n2", AppendEntries(1, 3, 1, (), 3))
    assert bench.step("n2", InstallSnapshot(1, 2, 1, 10, 0, 0, b"x")) == [("n2", AppendReply(1, True, 3))]


def test_a_damaged_transfer_is_started_again(make_core):
    bench = make_core()
    ((_, reply),) = bench.step("n2", InstallSnapshot(1, 5, 1, 4, 12345, 0, b"junk"))
    assert (reply.index, reply.received) == (5, 0)
    assert bench.core.log.last_index == 0


def test_a_request_that_reaches_into_the_snapshot_is_accepted_from_its_end_on(make_cluster):
    cluster = make_cluster(**SMALL)
    cluster.elect("n1")
    write(cluster, "n1", 30)
    cluster.run(3)
    core = cluster.nodes["n2"].core
    base, last = core.log.base_index, core.log.last_index
    old = tuple(Entry(1, index, b"") for index in range(1, base + 1))
    cluster.nodes["n2"].receive("n1", AppendEntries(core.term, 0, 0, old, 0))
    cluster.poll("n2")
    assert (core.log.base_index, core.log.last_index) == (base, last)
    assert cluster.sent[-1][2] == AppendReply(core.term, True, base)


def in_mid_transfer(make_cluster):
    """Return a cluster in which n3 has a part of a snapshot, and hears nothing while ten more are taken."""
    cluster = laggard(make_cluster, chunk_bytes=40)
    while cluster.nodes["n3"].core._chunks is None:
        advance(cluster)
    cluster.isolate("n3")
    write(cluster, "n1", 100)
    return cluster


def test_one_snapshot_is_enough_however_many_are_taken_while_it_travels(make_cluster):
    cluster = in_mid_transfer(make_cluster)
    cluster.heal()
    cluster.run(10)
    assert len(set(states(cluster).values())) == 1
    assert [record.kind for record in cluster.trace.records].count("snapshot_install") == 1
    cluster.isolate("n3")
    write(cluster, "n1", 50)
    assert cluster.nodes["n1"].core.log.base_index > cluster.nodes["n3"].core.log.last_index


@pytest.mark.parametrize("why", ["silent", "too far behind"])
def test_the_log_is_not_kept_for_ever_for_a_peer(make_cluster, monkeypatch, why):
    cluster = in_mid_transfer(make_cluster)
    if why == "silent":
        cluster.run(600)
    else:
        monkeypatch.setattr(leading, "_MAX_BACKLOG_BYTES", 1000)
    write(cluster, "n1", 50)
    log = cluster.nodes["n1"].core.log
    assert log.last_index - log.base_index < 20
    cluster.heal()
    cluster.run(10)
    assert len(set(states(cluster).values())) == 1


@pytest.mark.parametrize("count", [0, 1000, 1001, 1007, 1008, 65_535, 65_536])
def test_the_pieces_of_a_snapshot_make_up_its_encoding(count):
    state = State(9, {f"k{number}": ([number], 1) for number in range(count)}, {3: (1, None)})
    snapshot = Snapshot(5, 2, Configuration(("n1",)), state, 77)
    pieces = list(pieces_of(snapshot))
    assert b"".join(pieces) == encode(snapshot)
    assert max(map(len, pieces)) < 20_000


@pytest.mark.slow
def test_a_large_snapshot_is_written_while_commits_go_on_and_then_reaches_a_peer(make_cluster):
    cluster = make_cluster(**SMALL)
    for node in cluster.nodes.values():
        node.register.restore(0, State(0, dict.fromkeys(map(str, range(120_000)), (1, 1))))
    leader = cluster.elect("n1")
    cluster.isolate("n3")
    write(cluster, "n1", 30)
    assert leader.core.log.base_index == 0
    assert "snapshot" not in cluster.files["n1"].names()
    cluster.finish_background("n1")
    assert leader.core.log.base_index > 0
    cluster.heal()
    cluster.run(20)
    assert len(set(states(cluster).values())) == 1
    for name in ("n1", "n3"):
        cluster.crash(name, power=True)
        assert cluster.start(name).register.read("119999") == (1, 1)
