"""What the built-in Raft is held to besides its answers: no node crashes, and clients get on between faults."""

import pytest

from splitbrain import simulate
from splitbrain.checkers.history import NEMESIS, Event
from splitbrain.harness.agent.measurements import ProcessExit
from splitbrain.harness.checks.findings import Findings, Recovery, Unserved
from splitbrain.harness.cluster.exits import Exit
from splitbrain.harness.cluster.ledger import EXITS, LOGS, RECOVERY, Excuse
from splitbrain.harness.nemesis.history import Begun, Ended
from splitbrain.harness.testing.keywords import define_case
from splitbrain.raft_impl import register
from splitbrain.raft_impl.core import RaftCore
from splitbrain.raft_impl.log import Log
from splitbrain.raft_impl.node import Node
from support.samples.observations import examined, judge_run

S = 10**9
SHORT = {"seed": 1, "nodes": 3, "rate": 30, "time_limit": 4}


def fault(name, begin_s, end_s, **asked):
    steps = [("start", begin_s, asked), ("start", begin_s, Begun(nodes=("n1",)))]
    steps += [("stop", end_s, None), ("stop", end_s, Ended())]
    return [
        {"time": at * S, "type": "info", "process": NEMESIS, "f": f"{f}-{name}", "value": value}
        for f, at, value in steps
    ]


def tried(f, seconds, value=None, **outcome):
    ends = ({"type": "invoke"}, {"type": "fail" if outcome else "ok", **outcome})
    return [{"time": at * S + 1, "process": 0, "f": f, "key": 1, "value": value, **e} for at in seconds for e in ends]


def judged(steps, tuning=None, **observations):
    steps = sorted([*tried("read", [0]), *steps], key=lambda step: step["time"])
    events = [Event(index=index, **step) for index, step in enumerate(steps)]
    return judge_run(define_case(seed=1, env="sim", tuning=tuning), examined(**observations), events)


@pytest.mark.parametrize(
    ("change", "verdict"),
    [
        ({}, "valid"),
        ({"is_certain": False}, "unknown"),
        ({"node": "n2"}, "invalid"),
        ({"end": 9.5}, "invalid"),
        ({"begin": 11.5}, "invalid"),
        ({"checks": (LOGS, RECOVERY)}, "invalid"),
    ],
)
def test_only_an_excuse_for_that_node_time_and_check_explains_an_exit(change, verdict):
    excuse = Excuse(**{"node": "n1", "checks": (EXITS,), "reason": "", "until": "", "begin": 9, "end": 12, **change})
    results = judged([], exits=[Exit("n1", ProcessExit(7, 1), 10 * S, 11 * S)], excuses=[excuse])
    assert results.checks["exits"].verdict == verdict
    assert results.excuses[0].used_by == (() if verdict == "invalid" else (EXITS,))


@pytest.mark.parametrize(("final_end_s", "verdict"), [(5, "unknown"), (9, "invalid")])
def test_a_doubt_about_the_lasting_faults_does_not_excuse_the_final_phase(final_end_s, verdict):
    doubt = Excuse(node=None, checks=(RECOVERY,), reason="", until="", begin=4, end=6, is_certain=False)
    lasting = Recovery(findings=Findings(failures=(Unserved([1]),), end_ns=5 * S), has_lasting_faults=True)
    results = judged([], earlier=[lasting], unhealthy="n1 does not answer", end_ns=final_end_s * S, excuses=[doubt])
    assert results.checks["recovery"].verdict == verdict


@pytest.mark.integration
def test_a_crash_counts_although_the_node_was_restarted(monkeypatch):
    tick = Node.tick

    def buggy(node, count):
        if (node.config.node, node.boot) == ("n2", 1) and node.register.applied > 3:
            raise KeyError("a bug")
        tick(node, count)

    monkeypatch.setattr(Node, "tick", buggy)
    check = simulate(**SHORT, nemesis="kill:all").results.checks["exits"]
    assert (check.verdict, check.violation.rule) == ("invalid", "KeyError in test_liveness.buggy: a bug")
    assert check.reason.startswith("KeyError in test_liveness.buggy: a bug. n2 exited with status 1")


@pytest.mark.parametrize("kind", ["fail", "full", "corrupt"])
def test_a_node_may_exit_on_a_broken_disk(kind):
    simulate(**SHORT, nemesis=f"disk:{kind}:one").assert_valid()


REFUSED = tried("write", range(2, 9), 1, error="not_leader")


@pytest.mark.parametrize(
    ("steps", "verdict"),
    [
        (REFUSED, "invalid"),
        (REFUSED + tried("read", range(2, 9)), "invalid"),
        (REFUSED + fault("kill", 9, 10) + tried("write", [11], 1), "invalid"),
        (tried("read", range(2, 9), error="timed out"), "invalid"),
        (REFUSED[:10], "valid"),
        (REFUSED + tried("write", [5], 1), "valid"),
        (REFUSED + fault("pause", 4, 5), "valid"),
        (REFUSED + fault("pause", 0, 20), "valid"),
        (tried("write", [2, 30], 1, error="timed out"), "valid"),
        (tried("write", range(2, 9), 1, error="session_expired"), "valid"),
    ],
)
def test_five_seconds_of_failures_without_a_fault_are_a_stall(steps, verdict):
    steps = fault("kill", 1, 2) + steps
    assert judged(steps, stall_limit_s=5).checks["recovery"].verdict == verdict
    assert judged(steps).checks["recovery"].verdict == "valid"


@pytest.mark.integration
def test_a_cluster_that_only_serves_reads_has_not_recovered(monkeypatch):
    propose = RaftCore.propose
    monkeypatch.setattr(RaftCore, "propose", lambda core, data: propose(core, data) if core.commit < 30 else None)
    run = simulate(**SHORT, nemesis="none")
    assert run.verdict == "invalid"
    assert list(run.results.failed_checks) == ["recovery"]


@pytest.mark.parametrize("name", ["clock", "pause"])
@pytest.mark.parametrize("reads", ["lease", "quorum"])
def test_a_stale_read_under_leases_and_wrong_clocks_comes_with_a_caveat(name, reads):
    results = judged(fault(name, 1, 4) + tried("write", [2], 1) + tried("read", [3]), f"reads={reads}")
    assert results.verdict == "invalid"
    assert ("Leases and clock faults" in results.reason) == ((name, reads) == ("clock", "lease"))


@pytest.mark.slow
def test_the_bank_finds_a_transaction_that_fails_halfway(monkeypatch):
    options = {**SHORT, "rate": 200, "time_limit": 3, "workload": "bank", "nemesis": "none"}
    simulate(**options).assert_valid()
    monkeypatch.setattr(register, "ChainMap", lambda changed, registers: registers)
    assert simulate(**options).results.checks["linearizable"].verdict == "invalid"


@pytest.mark.integration
def test_a_change_of_membership_is_not_over_while_there_are_learners():
    nemesis = "membership:interval=1,partition:interval=1,kill:leader:lasting"
    assert simulate(nodes=3, rate=40, time_limit=20, seed=27, nemesis=nemesis).verdict != "invalid"


@pytest.mark.integration
def test_a_cluster_is_not_blamed_if_a_lasting_fault_kills_one_of_its_two_remaining_members():
    nemesis = "membership:interval=2,kill:leader:lasting,packets,partition:interval=3"
    run = simulate(nodes=3, rate=10, time_limit=6.2, seed=4, nemesis=nemesis)
    assert run.verdict == "unknown"
    assert "the lasting fault began during a membership change" in run.results.reason


@pytest.mark.slow
def test_all_faults_leave_a_stuck_leader_alone_until_it_is_noticed(monkeypatch):
    propose = RaftCore.propose
    monkeypatch.setattr(RaftCore, "propose", lambda core, data: propose(core, data) if core.term % 5 else None)
    verdicts = [simulate(seed=seed, nemesis="all", time_limit=40, rate=10).verdict for seed in range(8)]
    assert verdicts.count("invalid") >= 6


@pytest.mark.integration
def test_a_leader_that_would_send_empty_requests_until_memory_runs_out_crashes(monkeypatch):
    monkeypatch.setattr(Log, "batch", lambda log, first, last, _: (log.between(first, min(last, 20)), 0))
    assert "sent again without end" in simulate(**SHORT).results.checks["exits"].reason
