"""Strikes come right after the records that they name, are proved, and are never missed in silence."""

from __future__ import annotations

import json
from itertools import pairwise

import pytest
from msgspec.structs import replace

from splitbrain import simulate
from splitbrain.harness.agent.logs import TraceFollower
from splitbrain.harness.environments.base import Capability
from splitbrain.harness.environments.sim.raft.environment import SimEnvironment
from splitbrain.harness.errors import UsageError
from splitbrain.harness.nemesis.explicit_schedule import FaultWindow
from splitbrain.harness.nemesis.faults.events import RARE_EVENTS
from splitbrain.harness.nemesis.option import parse_nemesis
from splitbrain.harness.nemesis.selection import select_possible_faults
from splitbrain.harness.testing.keywords import define_case
from splitbrain.harness.testing.run import run_case

SMALL = {"nodes": 3, "rate": 30, "time_limit": 6, "interval": 2}


def strikes(run):
    return [row for row in run.results.faults if row.fault == "events"]


@pytest.mark.parametrize("record", RARE_EVENTS)
def test_a_strike_comes_within_two_milliseconds_of_its_record(record, tmp_path):
    cause = {"config": "membership", "snapshot_install": "membership", "boot": "kill"}.get(record, "partition:leader")
    options = {**SMALL, "nemesis": f"{cause},events:{record}", "tuning": "snapshot-entries=20"}
    run = next(filter(strikes, (run_case(define_case(seed=seed, **options), tmp_path) for seed in range(20))))
    assert run.verdict != "invalid", run.reason
    for row in strikes(run):
        trace = map(json.loads, (run.directory / row.nodes[0] / "trace.jsonl").read_text().splitlines())
        assert any(one["kind"] == record and 0 < row.begin - one["time_ns"] / 1e9 <= 0.002 for one in trace)
        assert row.proved


@pytest.mark.slow
def test_frequent_records_do_not_crowd_out_rare_ones():
    options = {**SMALL, "time_limit": 40, "interval": 5, "tuning": "snapshot-entries=2"}
    run = simulate(seed=1, **options, nemesis="events,partition:one")
    records = [window.resolved["record"] for window in run.schedule if window.fault == "events"]
    assert records.count("snapshot_install") > records.count("snapshot_save") / 2 > 0


@pytest.mark.slow
def test_a_killed_node_loses_power_as_soon_as_it_has_started_again():
    options = {**SMALL, "time_limit": 30, "interval": 0.5, "tuning": "snapshot-entries=2"}
    struck = [window.resolved for window in simulate(seed=1, **options, nemesis="events").schedule]
    sequels = [(then["kind"], then["record"]) for first, then in pairwise(struck) if first["kind"] == "kill"]
    assert set(sequels) == {("power", "boot")}


@pytest.mark.slow
def test_a_node_that_has_truncated_its_log_is_killed_after_its_next_snapshot(monkeypatch):
    for record, moment in RARE_EVENTS.items():
        monkeypatch.setitem(RARE_EVENTS, record, replace(moment, probability=0))
    options = {**SMALL, "time_limit": 20, "rate": 100, "tuning": "snapshot-entries=20"}
    run = simulate(seed=1, **options, nemesis="events,partition:leader")
    struck = {
        (window.resolved["kind"], window.resolved["record"]) for window in run.schedule if window.fault == "events"
    }
    assert struck == {("kill", "snapshot_save"), ("power", "boot")}


@pytest.mark.slow
def test_the_power_fails_at_every_step_of_a_sync():
    run = simulate(seed=1, **{**SMALL, "time_limit": 40, "interval": 0.2}, nemesis="events:sync:vote,transfer")
    steps = [window.resolved["step"] for window in run.schedule if window.fault == "events"]
    reached = {step for step, row in zip(steps, strikes(run), strict=True) if "syncs_interrupted" in row.evidence}
    assert set(steps) == {1, 2, 3, 4, 5}
    assert len(reached) > 1
    assert run.verdict != "invalid", run.reason


@pytest.mark.parametrize(("kind", "action"), [("cut", "isolate"), ("power", "kill"), ("replay", "redeliver_packets")])
def test_a_strike_that_does_nothing_makes_the_run_inconclusive(kind, action, monkeypatch):
    async def pretend(*_):
        return True

    monkeypatch.setattr(SimEnvironment, action, pretend)
    run = simulate(seed=1, **SMALL, nemesis=f"events:{kind}")
    assert run.verdict == "unknown"
    assert "had no effect" in run.reason


@pytest.mark.integration
def test_without_a_record_it_is_skipped_with_all_and_missing_if_named(monkeypatch):
    monkeypatch.setattr(SimEnvironment, "follow", lambda *_: None)
    named = simulate(seed=1, **SMALL, nemesis="events")
    assert named.reason == "inconclusive: no events took place"
    assert "add a fault" in named.results.checks["nemesis"].detail
    results = simulate(seed=1, **SMALL, nemesis="all").results
    assert "no trace event triggered it" in results.skipped["events"]
    assert "events" not in results.checks["nemesis"].reason


def test_without_traces_it_is_skipped_with_all_and_refused_if_named():
    _, skipped = select_possible_faults(parse_nemesis("all", 1), set(Capability), "local", has_trace=False)
    assert skipped == {"events": "the nodes write no Raft traces"}
    with pytest.raises(UsageError, match="no Raft traces"):
        select_possible_faults(parse_nemesis("events", 1), set(Capability), "local", has_trace=False)


@pytest.mark.parametrize("seed", range(3))
def test_strikes_end_within_the_time_limit(seed):
    run = simulate(seed=seed, **{**SMALL, "time_limit": 2, "interval": 0.01}, nemesis="events:pause:commit")
    assert max(window.end_ns for window in run.schedule) < 2e9


@pytest.mark.integration
def test_a_strike_of_a_schedule_can_be_aimed_anew():
    first, *_ = simulate(seed=1, **SMALL, nemesis="events:pause:commit").schedule
    (row,) = strikes(simulate(seed=2, **SMALL, schedule=[replace(first, resolved=None)]))
    assert row.end - row.begin == pytest.approx((first.end_ns - first.begin_ns) / 1e9)


@pytest.mark.parametrize("wrong", [{"nodes": []}, {"kind": "flood"}, {"step": -1}, {"sync_delay_ms": -1}])
def test_a_strike_that_no_run_could_have_recorded_is_refused(wrong):
    asked = {"kind": "power", "record": "vote"}
    window = FaultWindow("events", 1, 2, asked, {**asked, "nodes": ["n1"], "after_ms": 0, **wrong})
    with pytest.raises(UsageError, match="omit it to choose new targets"):
        define_case(seed=1, schedule=[window])


def test_an_agent_reports_each_new_record_once_it_is_whole(tmp_path):
    path = tmp_path / "trace.jsonl"
    path.write_text('{"kind":"vote"}\n')
    follower = TraceFollower(path)
    assert follower.wait(["vote"], 0) == []
    with path.open("ab", buffering=0) as file:
        file.write(b'{"kind":"save","vote":"n1"}\n{"kind":"vote",cut off\n{"kind": "vo')
        assert follower.wait(["vote"], 0) == []
        file.write(b'te"}\n')
    assert follower.wait(["vote"], 0) == [("vote", 0)]
    assert follower.wait(["vote"], 0) == []
