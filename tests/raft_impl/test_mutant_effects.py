"""What random schedules seldom reach: each mutant does its harm in a few steps, and the correct build does not."""

import random

import pytest

from splitbrain.raft_impl.codec import encode
from splitbrain.raft_impl.core import CoreConfig
from splitbrain.raft_impl.log import Log
from splitbrain.raft_impl.membership import entry_data
from splitbrain.raft_impl.node import parts_of
from splitbrain.raft_impl.storage.memory import MemoryFiles
from splitbrain.raft_impl.storage.records import CorruptLogError, read_record
from splitbrain.raft_impl.transfer import SnapshotTransfer
from splitbrain.raft_impl.types import (
    AppendEntries,
    AppendReply,
    CommandOutcome,
    Configuration,
    Entry,
    HardState,
    HeartbeatReply,
    OpenSession,
    PreVoteReply,
    Request,
    RequestVote,
    Snapshot,
    SnapshotReply,
    State,
    VoteReply,
    Write,
)
from support.raft.bit_rot import flip_bit

NAMES = ("n1", "n2", "n3")
FIRST = "wal-00000000.log"
EFFECTS = {}


def effect(mutant):
    """Return a decorator for a function that says whether the parts it is given do harm."""

    def register(function):
        EFFECTS[mutant] = function
        return function

    return register


def core_with(parts, terms=(), term=None, base=0, **settings):
    log = Log([Entry(one, index, b"%d" % index) for index, one in enumerate(terms, base + 1)], base, min(base, 1))
    config = CoreConfig("n1", NAMES, election_ticks=10, heartbeat_ticks=2, max_batch_bytes=10, **settings)
    return parts.core(config, HardState(max(terms, default=0) if term is None else term), log, random.Random(1))


def work(core):
    """Return everything that the core sends, once all is durable."""
    sent = []
    while (ready := core.ready()) is not None:
        sent += [message for _, message in [*ready.messages, *ready.promises]]
        core.persisted(core.term, core.log.last_index, core.log.last_term)
    return sent


def candidate(core):
    """Have the core ask for votes in the next term."""
    core._pre_campaign()
    core.step("n2", PreVoteReply(core.term + 1, True))
    work(core)
    return core


def leader(core):
    candidate(core).step("n2", VoteReply(core.term, True))
    work(core)
    return core


def after_first_record(parts, vote):
    """Return what is left of a new term, perhaps with a vote, and an entry if the process dies after one record."""
    files = MemoryFiles()
    wal = parts.wal(files, "n1")
    wal.append(HardState(4, "n1"), [Entry(4, 1, b"")])
    wal.sync_target()()
    size = len(files.read(FIRST))
    wal.append(HardState(5, vote), [Entry(5, 2, b"")])
    files.truncate(FIRST, read_record(FIRST, memoryview(files.read(FIRST)), size)[1])
    return parts_of(None).wal(files, "n1").recovered


@effect("E4")
def a_vote_is_moved_to_another_term(parts):
    return after_first_record(parts, "n2").hard_state not in (HardState(4, "n1"), HardState(5, "n2"))


@effect("D7")
def an_entry_is_newer_than_the_term(parts):
    recovered = after_first_record(parts, None)
    return recovered.last[1] > recovered.hard_state.term


@effect("E6")
def a_vote_of_an_earlier_term_elects(parts):
    core = candidate(core_with(parts, term=3))
    core.step("n2", VoteReply(3, True))
    return core.role == "leader"


@effect("E10")
def a_newer_but_shorter_log_is_refused(parts):
    core = core_with(parts, terms=(1, 1, 1))
    core.step("n2", RequestVote(3, 2, 2))
    return work(core) == [VoteReply(3, False)]


@effect("R4")
def an_entry_that_may_differ_is_committed(parts):
    core = core_with(parts, terms=(1, 1, 1))
    core.step("n2", AppendEntries(2, 1, 1, (), 3))
    return core.commit > 1


@effect("R7")
def an_old_acknowledgement_moves_match_back(parts):
    core = leader(core_with(parts))
    for index in (1, 0):
        core.step("n2", AppendReply(1, True, index))
    return core._peers["n2"].match == 0


@effect("R10")
def an_acknowledgement_of_an_earlier_term_commits(parts):
    core = leader(core_with(parts))
    core.step("n2", AppendReply(1, True, 1))
    core.step("n3", AppendEntries(2, 0, 0, (Entry(2, 1, b""),), 0))
    core._pre_campaign()
    core.step("n2", PreVoteReply(3, True))
    work(core)
    core.step("n2", VoteReply(3, True))
    return core._peers["n2"].match > 0


@effect("R14")
def the_leader_learns_nothing_from_a_rejection(parts):
    core = leader(core_with(parts, terms=(1,) * 60))
    core.step("n2", AppendReply(core.term, False, 60, 1, 1))
    return core._peers["n2"].next_index > 2


@effect("D6")
def damage_to_synced_records_is_accepted(parts):
    files = MemoryFiles()
    wal = parts.wal(files, "n1")
    for index in (1, 2):
        wal.append(HardState(1), [Entry(1, index, b"x" * 50)])
        wal.sync_target()()
    flip_bit(files, FIRST, 8 * 60)
    try:
        return len(parts.wal(files, "n1").recovered.entries) < 2
    except CorruptLogError:
        return False


@effect("S2")
def a_covered_entry_is_appended_again(parts):
    core = core_with(parts, terms=(1,), base=5)
    core.step("n2", AppendEntries(1, 2, 1, (Entry(1, 3, b""),), 0))
    return core.log.last_index > 6


def install(parts, terms, commit, snapshot):
    """Return a core with that log and commit index after a leader has sent it the snapshot."""
    core = core_with(parts, terms)
    core.step("n2", AppendEntries(3, commit, core.log.term_at(commit), (), commit))
    core.step("n2", SnapshotTransfer(snapshot).chunk(3, 10**6))
    return core


def snapshot_at(index, term):
    return Snapshot(index, term, Configuration(NAMES), State())


@effect("S4")
def an_old_snapshot_takes_the_node_back(parts):
    return install(parts, (1, 1, 1), 3, snapshot_at(2, 1)).commit < 3


@effect("S9")
def entries_that_conflict_with_a_snapshot_stay(parts):
    return install(parts, (1, 1, 1, 1), 1, snapshot_at(3, 2)).log.last_index == 4


@effect("S6")
def a_retry_after_a_snapshot_is_not_recognised(parts):
    register, restored = parts.register(), parts.register()
    for index, command in enumerate([OpenSession(), Write("x", 1, 1, 1)], 1):
        register.apply(Entry(1, index, encode(command)))
    restored.restore(*register.snapshot())
    return restored.apply(Entry(1, 3, encode(Write("x", 1, 1, 1)))).error is not None


@effect("S7")
def a_lost_chunk_is_never_sent_again(parts):
    core = leader(core_with(parts, terms=(1,), base=5))
    progress = core._peers["n2"]
    progress.start_transfer(snapshot_at(5, 1)).offset = 10
    core.step("n2", SnapshotReply(core.term, 5, 0))
    return progress.transfer.offset > 0


@effect("S8")
def the_log_goes_before_the_snapshot_is_there(parts):
    files = MemoryFiles()
    wal = parts.wal(files, "n1", segment_bytes=60)
    for index in range(1, 9):
        wal.append(HardState(1), [Entry(1, index, b"x" * 50)])
        wal.sync_target()()
    wal.sync_target(snapshot_at(8, 1))
    return FIRST not in files.names()


@effect("C2")
def a_client_is_told_of_another_command(parts):
    core = leader(core_with(parts))
    service = parts.service(core, parts.register())
    service.request(1, Request(7, "write", "x", 1))
    service.applied(Entry(9, core.log.last_index, b""), CommandOutcome(version=5))
    return bool(service.take_replies())


@effect("C5")
def a_read_at_one_node_changes_what_a_retry_does(parts):
    reader, other = parts.register(), parts.register()
    for index in range(1, 5):
        for register in (reader, other):
            register.apply(Entry(1, index, encode(OpenSession())))
    reader.read("x")
    retry = Entry(1, 5, encode(Write("x", 1, 1, 1)))
    return reader.apply(retry) != other.apply(retry)


@effect("Q7")
def a_leader_that_hands_over_still_serves_reads(parts):
    core = leader(core_with(parts, read_lease=True))
    core._heartbeat()
    core.step("n2", AppendReply(1, True, 1))
    core.step("n2", HeartbeatReply(1, 1))
    work(core)
    assert core._has_lease()
    core.transfer("n2")
    return core._has_lease()


@effect("G1")
def a_new_leader_changes_the_membership_at_once(parts):
    return leader(core_with(parts, terms=(1,))).change_membership(("n1", "n2"), {}) is not None


@effect("G3")
def a_truncated_configuration_still_counts(parts):
    core = core_with(parts, terms=(1,))
    change = entry_data(Configuration(("n1", "n9"), NAMES))
    core.step("n2", AppendEntries(1, 1, 1, (Entry(1, 2, change),), 1))
    core.step("n3", AppendEntries(2, 1, 1, (Entry(2, 2, b""),), 1))
    return core.configurations.latest.voters != NAMES


def is_second_write_lost(parts, first_ns, second_ns):
    register = parts.register()
    for index, clock_ns in enumerate((first_ns, second_ns), 1):
        register.clock_ns = clock_ns
        assert register.apply(Entry(1, index, encode(Write("x", index, None, None)))).error is None
    return register.read("x") != (2, 2)


@effect("T1")
def a_write_is_lost_after_the_clock_went_back(parts):
    return is_second_write_lost(parts, first_ns=100, second_ns=99)


@pytest.mark.parametrize(("first_ns", "second_ns"), [(100, 100), (100, 101), (-100, -99)])
def test_t1_is_harmless_while_the_clock_does_not_go_back(first_ns, second_ns):
    assert not is_second_write_lost(parts_of("T1"), first_ns, second_ns)


@pytest.mark.parametrize("mutant", EFFECTS)
def test_a_mutant_does_harm_that_the_correct_build_does_not(mutant):
    assert EFFECTS[mutant](parts_of(mutant))
    assert not EFFECTS[mutant](parts_of(None))
