"""Stopping, wiping, damaging, adding and removing nodes, in whole runs of a simulated Paxos server."""

from __future__ import annotations

import json
from itertools import pairwise
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from splitbrain import NodeStatus, System, simulate
from splitbrain.harness.cluster.base import Cluster, ClusterObservation
from splitbrain.harness.definition.builder import define, with_schedule
from splitbrain.harness.definition.options import Options
from splitbrain.harness.definition.validation import validate_test
from splitbrain.harness.environments.base import Capability, NodeObservation
from splitbrain.harness.environments.sim.programs import support
from splitbrain.harness.errors import UsageError
from splitbrain.harness.nemesis.faults.data import WipeFault
from splitbrain.harness.nemesis.history import recorded_faults
from splitbrain.harness.nemesis.targets import MINORITY_TARGETS, ClusterView
from splitbrain.harness.systems.builtin.etcd import Etcd
from splitbrain.harness.systems.builtin.raft import Raft
from splitbrain.harness.systems.support import changes_singly, find_lacking
from splitbrain.harness.testing.keywords import define_case
from splitbrain.harness.testing.run import run_case
from support import SUPPORT
from support.plugins.sweeps import sweep
from support.processes.local_commands import run_command
from support.toys import paxos

needs_simulator = pytest.mark.skipif(support.why_unavailable() is not None, reason=str(support.why_unavailable()))


def name_of(adapter):
    return f"{SUPPORT / 'toys' / 'paxos.py'}:{adapter}"


@pytest.fixture
def run(tmp_path):
    if (reason := support.why_unavailable()) is not None:
        pytest.skip(reason)

    def run_adapter(adapter="Paxos", **options):
        pace = {} if "scenario" in options else {"interval": 1}
        defaults = {"seed": 1, "nodes": 3, "rate": 15, "time_limit": 3, **pace}
        return run_case(define_case(system=name_of(adapter), **{**defaults, **options}), tmp_path)

    return run_adapter


def read_log(run, node):
    return (run.directory / node / "node.log").read_text().splitlines()


def list_faults(adapter, nemesis, nodes=3):
    test = define(Options(system=name_of(adapter), env="local", nodes=nodes, nemesis=nemesis), 1)
    return [spec.name for spec in test.as_requested.nemesis]


# -- shutdown


@pytest.mark.integration
def test_a_node_is_shut_down_gracefully(run):
    done = run(nemesis="shutdown:one")
    done.assert_valid()
    row = done.results.faults[0]
    assert row.evidence.keys() == {"stopped", "started"}
    assert "SIGTERM" in read_log(done, row.nodes[0])
    assert not done.results.exits


@pytest.mark.integration
def test_a_node_that_ignores_sigterm_is_killed_and_the_results_say_so(run):
    done = run(nemesis="shutdown:one:timeout=300ms", tuning="sigterm=ignore")
    done.assert_valid()
    row = done.results.faults[0]
    assert row.evidence["killed_after_s"] == {row.nodes[0]: 0.3}
    assert row.nodes[0] in done.results.warnings["shutdown"]


@pytest.mark.slow
@pytest.mark.parametrize(("reaction", "failed"), [("crash", {"exits"}), ("panic", {"exits"}), ("fail", set())])
def test_only_a_crash_during_a_shutdown_fails_the_run(run, reaction, failed):
    assert (
        run(nemesis="shutdown:one", tuning=f"sigterm={reaction}", time_limit=1).results.failed_checks.keys() == failed
    )


@pytest.mark.integration
def test_the_built_in_raft_survives_shutdowns():
    simulate(seed=1, nodes=3, rate=30, time_limit=8, nemesis="shutdown:interval=1,membership").assert_valid()


# -- wipe and damage

BUGS = [("wipe", "missing-log=vote"), ("damage:truncate:file=log", "short-log=serve")]


@pytest.mark.slow
@pytest.mark.parametrize(("nemesis", "bug"), BUGS)
def test_a_node_that_serves_without_its_data_is_found(run, nemesis, bug):
    steps = ["start partition on n3", "wait 1s", "start kill on n1", f"start {nemesis} on n2", "stop partition"]
    steps += ["wait 1s", "stop kill"]
    assert run(scenario=steps, tuning=bug, seed=3, time_limit=30).results.failed_checks.keys() == {"linearizable"}
    run(scenario=steps, seed=3, time_limit=1).assert_valid()


@pytest.mark.slow
@pytest.mark.parametrize("nemesis", ["wipe", "damage:truncate", "damage:flip", "damage:delete:file=log"])
def test_a_node_that_recovers_is_hit_again_but_never_with_another(run, nemesis):
    done = run(nemesis=nemesis, time_limit=4)
    done.assert_valid()
    assert len(done.results.faults) > 1
    assert all(len(row.nodes) == 1 and "afterwards" in row.evidence for row in done.results.faults)
    assert all(earlier.end <= later.begin for earlier, later in pairwise(done.results.faults))


@pytest.mark.slow
def test_a_wiped_node_gets_its_files_and_setup_commands_again(run):
    done = run("WithSetup", scenario=["wait 0.5s", "start wipe on n2", "stop wipe"], time_limit=0.1)
    done.assert_valid()
    assert read_log(done, "n2") == ["setup finds identity", "recover"] * 2


@pytest.mark.integration
@pytest.mark.parametrize("kind", ["truncate", "rollback"])
def test_a_node_may_refuse_to_start_and_then_no_other_is_damaged(run, kind):
    done = run(nemesis=f"damage:{kind}:file=log", tuning="short-log=refuse", time_limit=5)
    done.assert_valid()
    (row,) = done.results.faults
    assert any("FATAL" in line for line in read_log(done, row.nodes[0]))
    assert row.nodes[0] in done.results.warnings["damage"]


@pytest.mark.integration
def test_if_a_majority_refuses_the_verdict_is_unknown(run):
    done = run(nemesis="damage:truncate:file=log:majority", tuning="short-log=refuse")
    assert (done.verdict, done.results.checks["recovery"].verdict) == ("unknown", "unknown")


@pytest.mark.slow
def test_a_node_that_refuses_is_replaced_if_members_can_change(run):
    done = run("Members", nemesis="damage:truncate:file=log", tuning="short-log=refuse", time_limit=6)
    done.assert_valid()
    assert len(done.results.faults) > 1
    (node,) = done.results.faults[0].nodes
    assert done.results.faults[0].evidence["replaced"] == {node: f"{node}/2"}
    assert node in done.results.warnings["damage"]


@pytest.mark.slow
def test_the_crash_of_an_undamaged_node_still_counts(run):
    steps = ["wait 0.5s", "start wipe on n1", "wait 1s", "start crash on n2"]
    assert "exits" in run("Controlled", scenario=steps, time_limit=0.1).results.failed_checks


@pytest.mark.slow
def test_without_a_status_only_one_minority_is_ever_hit(run):
    rows = run("Blind", nemesis="wipe", time_limit=8).results.faults
    assert len(rows) > 2
    assert len({row.nodes for row in rows}) == 1


@pytest.mark.integration
def test_a_pattern_that_matches_no_file_is_inconclusive(run):
    done = run(nemesis="damage:flip:file=*.wal", time_limit=1)
    assert (done.results.checks["nemesis"].verdict, done.results.faults) == ("unknown", ())
    assert "*.wal" in done.results.checks["nemesis"].reason


@pytest.mark.slow
def test_recorded_damage_is_repeated(run):
    first = run(nemesis="damage:flip:file=l[o]?")
    again = run(nemesis=None, schedule=first.schedule)
    assert [fault.begun.resolved for fault in recorded_faults(again.events)] == [w.resolved for w in first.schedule]


def test_a_node_has_caught_up_once_it_has_what_all_others_had():
    class Environment:
        on_all = None

        def spawn(self, task):
            task.close()

    damaged, nodes = Cluster(Environment(), System()).damaged, dict.fromkeys(("n1", "n2", "n3"), NodeObservation(1))
    damaged.restart("n1", is_empty=True)
    damaged._starting.clear()
    for lasts, unrecovered in [((5, 5), {"n1"}), ((5, 5, 9), {"n1"}), ((9, 12, 12), set())]:
        damaged.observe(nodes, {node: NodeStatus(last=last) for node, last in zip(nodes, lasts, strict=False)})
        assert damaged.unrecovered_nodes == unrecovered


@pytest.mark.integration
@given(st.integers(3, 9), st.sampled_from(MINORITY_TARGETS), st.data())
def test_the_targets_and_the_unverified_nodes_are_a_minority(count, target, data):
    nodes = tuple(f"n{number}" for number in range(count))
    unverified = data.draw(st.frozensets(st.sampled_from(nodes), max_size=(count - 1) // 2))
    statuses = {node: NodeStatus(leads=data.draw(st.booleans())) for node in nodes}
    now = ClusterObservation(0, dict.fromkeys(nodes, NodeObservation(1)), statuses)
    hit = WipeFault(target=target).resolve(ClusterView(nodes, now, unverified=unverified), Random(0)).nodes
    assert 0 < len(hit) <= len({*hit, *unverified}) < count / 2


# -- selection


def test_data_is_destroyed_only_on_request():
    new = {"shutdown", "wipe", "damage"}
    assert new.isdisjoint(list_faults("Tolerant", "all"))
    assert new & {*list_faults("Paxos", "explore")} == {"shutdown"}
    assert new & {*list_faults("Tolerant", "explore")} == {"shutdown", "wipe"}
    assert "wipe" not in list_faults("Tolerant", "explore", nodes=2)
    assert "damage" in list_faults("Paxos", "explore,damage:file=log")


@pytest.mark.parametrize(("nemesis", "nodes"), [("wipe", 2), ("damage:file=../x", 3), ("damage:file=/etc/passwd", 3)])
def test_bad_requests_are_refused(nemesis, nodes):
    with pytest.raises(UsageError, match=r"^--nemesis"):
        list_faults("Paxos", nemesis, nodes)


@pytest.mark.integration
def test_a_stored_schedule_cannot_lead_out_of_the_data_directory(run):
    done = run(nemesis="damage:flip", time_limit=1)
    window = done.schedule[0]
    hostile = type(window)("damage", 1, 2, window.asked, {**window.resolved, "file": "/etc/passwd"})
    with pytest.raises(UsageError):
        validate_test(with_schedule(done.test, (hostile,)))


@pytest.mark.slow
def test_exploration_arranges_for_a_wiped_node_to_decide(run):
    options = {"nemesis": "explore:nested", "tuning": "missing-log=vote", "time_limit": 8}
    found = next(done for seed in range(1, 20) if (done := run("Tolerant", seed=seed, **options)).verdict == "invalid")
    assert found.results.failed_checks.keys() == {"linearizable"}
    assert "wipe" in {row.fault for row in found.results.faults}


@pytest.mark.integration
@pytest.mark.parametrize("name", ["shutdown", "wipe", "damage", "explore"])
def test_a_custom_fault_takes_precedence_over_a_new_built_in_one(run, name):
    done = run("Namesakes", nemesis=f"{name}:one", nodes=1, time_limit=1)
    assert [*done.results.faults[0].evidence["returned"].values()] == ["my own"]
    validate_test(with_schedule(done.test, done.schedule))  # as for a stored run, without the adapter
    assert run("Namesakes", nemesis=None, nodes=1, time_limit=1, schedule=done.schedule).results.faults[0].proved
    assert list_faults("Namesakes", "all").count(name) == list_faults("Namesakes", f"all,{name}:on=x").count(name) == 1
    assert run("Namesakes", scenario=[f"start {name} on n1"], nodes=1, time_limit=0.1).results.faults[0].proved


# -- custom faults


def list_returned(done):
    return [value for row in done.results.faults for value in row.evidence.get("returned", {}).values()]


@pytest.mark.integration
def test_a_custom_fault_stops_a_node_which_runs_again_afterwards(run):
    done = run("Controlled", nemesis="offline:one,kill:one,pause:one", time_limit=4)
    done.assert_valid()
    stopped, again, note = list_returned(done)[0]
    assert (bool(stopped), again, note, done.results.exits) == (True, None, "written while down", [])


@pytest.mark.integration
def test_a_custom_fault_kills_and_starts_a_node(run):
    done = run("Controlled", nemesis="bounce:one")
    done.assert_valid()
    assert [bool(outcome) for outcome in list_returned(done)[0]] == [True, True, False]


@pytest.mark.integration
def test_a_custom_fault_reads_only_the_files_of_its_node(run):
    assert "ValueError" in run("Controlled", nemesis="escape:one", time_limit=1).results.faults[0].trouble


@pytest.mark.integration
@pytest.mark.parametrize(
    ("fault", "verdict"), [("crash", "invalid"), ("declared-crash", "valid"), ("shorten", "valid")]
)
def test_a_crash_is_excused_only_if_the_fault_declares_it(run, fault, verdict):
    assert run("Controlled", nemesis=f"{fault}:one", tuning="short-log=refuse").verdict == verdict


@pytest.mark.slow
def test_a_declared_crash_excuses_no_later_one(run):
    steps = ["wait 0.5s", "start declared-crash on n1", "wait 0.5s", "stop declared-crash", "start crash on n1"]
    assert len(run("Controlled", scenario=steps, time_limit=0.1).results.exits) == 1


@pytest.mark.integration
def test_a_skipped_fault_is_tried_again(run):
    done = run("Controlled", nemesis="reluctant:one")
    done.assert_valid()
    assert list_returned(done)[0] == 2


# -- members


@pytest.mark.slow
@pytest.mark.rotated
@pytest.mark.parametrize("adapter", ["Members", "LateMembers", "SlowMembers"])
@pytest.mark.parametrize("kind", ["remove", "add", "replace"])
def test_two_methods_are_enough_to_change_members(run, adapter, kind):
    done = run(adapter, nemesis=f"membership:{kind}", time_limit=2)
    done.assert_valid()
    row = done.results.faults[0]
    (node,) = row.nodes
    assert row.evidence == {"removed": {node: node}, "added": {node: f"{node}/2"}}
    assert [line for line in read_log(done, node) if line.startswith("joins")][:2] == ["joins: False", "joins: True"]


@pytest.mark.slow
def test_a_change_that_the_adapter_cannot_make_is_not_held_against_the_system(run):
    done = run("FailingMembers", nemesis="membership:add", time_limit=1)
    assert done.verdict == "unknown"
    assert "the wrong port" in done.reason


@pytest.mark.integration
def test_a_blocking_transfer_is_enough(run):
    assert run("Members", nemesis="transfer", time_limit=1).results.faults[0].proved


def test_the_methods_that_an_adapter_defines_decide_what_it_lacks():
    both = {Capability.MEMBERSHIP, Capability.TRANSFER}
    assert [both & find_lacking(system) for system in (Etcd, Raft, paxos.Members)] == [set()] * 3
    assert both <= find_lacking(paxos.HalfMembers)
    assert both <= find_lacking(type("TurnedOff", (Etcd,), {"lacks": System.lacks}))
    assert not changes_singly(type("Joint", (paxos.Members,), {"change_members": Raft.change_members}))


@pytest.mark.rotated
@pytest.mark.integration
@needs_simulator
@pytest.mark.parametrize(
    ("adapter", "outcome"),
    sweep([("Members", "right"), ("UnrepeatableMembers", "change"), ("HalfMembers", "change")], few=0),
)
def test_try_exercises_the_methods(tmp_path, adapter, outcome):
    steps = json.loads(run_command(tmp_path, "try", name_of(adapter), "--env", "sim", "--json").stdout)["steps"]
    assert [step["outcome"] for step in steps if step["step"] == "members"] == [outcome]
