"""Whole runs that look at every copy in the end. `support.defects.forwarding_server` describes the defects.

Unless a test says otherwise, all nodes lose power once, n1 leads, and n3 has the defect from then on.
"""

import json
import runpy
from pathlib import Path

import pytest
from msgspec.structs import replace

from splitbrain.checkers.history import NEMESIS, Event
from splitbrain.harness.checks.findings import MISSING_DATA_RULE
from splitbrain.harness.checks.obligations import CATCH_UP, EVERY_KEY, FAILED, LEADER, MET, NOT_TRIED, READS, RESTART
from splitbrain.harness.checks.points import find_last_hit
from splitbrain.harness.environments.points import Point
from splitbrain.harness.environments.sim.programs import support
from splitbrain.harness.errors import UsageError
from splitbrain.harness.nemesis.impact import FaultRow
from splitbrain.harness.replay.plan import build_replay_test
from splitbrain.harness.run import final_phase
from splitbrain.harness.run.copies import AFTER_RESTART, Copies
from splitbrain.harness.run.recovery.leaders import order_keys
from splitbrain.harness.stored_runs.artefact import read_artefact
from splitbrain.harness.stored_runs.run import read_results
from splitbrain.harness.testing.keywords import define_case
from splitbrain.harness.testing.run import run_case, simulate
from support.plugins.sweeps import sweep
from support.processes.local_commands import run_command, run_test
from support.processes.preloaded import run_forked

pytestmark = [
    pytest.mark.integration,
    pytest.mark.skipif(bool(support.why_unavailable()), reason="programs cannot be simulated here"),
]

ADAPTERS = Path(__file__).parents[2] / "support" / "defects" / "forwarding_store.py"
STORE = f"{ADAPTERS}:ForwardingStore"
SETTINGS = ("defect", "victim", "witness", "reads", "shows", "onset", "pace")
NODES = ("n1", "n2", "n3")
DEFAULTS = {"seed": 1, "nodes": 3, "rate": 50, "time_limit": 0.1, "recovery_timeout": 20}


@pytest.fixture
def run_store(tmp_path):
    """Return a function that runs the store. Its keywords are the store's settings and the options of a run."""

    def run(adapter="ForwardingStore", **keywords):
        options = {**DEFAULTS, "nemesis": "explore:power", **keywords}
        settings = [f"{name}={options.pop(name)}" for name in SETTINGS if name in options]
        return run_case(
            define_case(system=f"{ADAPTERS}:{adapter}", tuning=",".join(settings) or None, **options), tmp_path
        )

    return run


@pytest.fixture
def obligations(monkeypatch):
    """The obligations of the latest look at every copy."""
    latest = []
    summarize = Copies.summarize

    def record(copies):
        findings = summarize(copies)
        latest[:] = findings.obligations
        return findings

    monkeypatch.setattr(Copies, "summarize", record)
    return latest


@pytest.fixture
def spared(monkeypatch):
    """For each examination, whether it has spared the old keys."""
    flags = []
    examine = final_phase.examine

    def record(subject, *arguments):
        flags.append(subject.spares_old_keys)
        return examine(subject, *arguments)

    monkeypatch.setattr(final_phase, "examine", record)
    return flags


def list_closing(run):
    return [row.fault for row in run.results.faults if row.is_closing]


def list_leaders(obligations, outcome, kind=""):
    wanted = (each for each in obligations if (each.topic, each.outcome, each.kind) == (LEADER, outcome, kind))
    return tuple(node for each in wanted for node in each.nodes)


def assert_struck(run, defect, node="n3"):
    assert f"struck: {defect}\n" in (run.directory / node / "node.log").read_text(), run.reason


def assert_failed(run, check):
    assert list(run.results.failed_checks) == [check], run.reason


# -- damage that no examination sees


@pytest.mark.slow
@pytest.mark.parametrize(
    ("adapter", "defect", "victim"),
    [
        ("ForwardingStore", "memory", "n3"),
        ("ForwardingStore", "disk", "n3"),
        ("WithoutTransfer", "memory", "n3"),
        ("WithoutTransfer", "disk", "n2"),
        ("WithoutFailover", "disk", "n1"),
    ],
)
def test_damage_to_one_copy_is_found(run_store, adapter, defect, victim):
    run = run_store(adapter, defect=defect, victim=victim)
    assert_failed(run, "linearizable")
    assert_struck(run, defect, victim)
    [restart] = [row for row in run.results.faults if row.is_closing and row.fault == "restart"]
    assert (run.results.checks["linearizable"].failures[0].period.end_s > restart.begin) == (defect == "disk")


@pytest.mark.parametrize("defect", sweep(["no-start", "refuses-all"], few=1))
def test_a_cluster_that_does_not_recover_from_a_closing_fault_fails(run_store, defect):
    run = run_store(defect=defect, recovery_timeout=5)
    assert "recovery" in run.results.failed_checks, run.reason
    assert_struck(run, defect)
    assert list_closing(run)


@pytest.mark.slow
@pytest.mark.parametrize("adapter", ["ForwardingStore", "WithoutFailover"])
@pytest.mark.parametrize(("timeout_s", "verdict"), [(6, "invalid"), (12, "valid")])
def test_the_closing_restart_has_one_deadline_for_health_and_updates(run_store, adapter, timeout_s, verdict):
    options = {"nemesis": "none", "time_limit": 3, "closing_faults": "transfer,restart"}
    run = run_store(adapter, defect="slow-start", victim="all", recovery_timeout=timeout_s, **options)
    assert run.results.checks["recovery"].verdict == verdict, run.reason


@pytest.mark.slow
def test_a_later_read_elsewhere_does_not_excuse_a_leader_that_lacks_data(run_store, obligations):
    run = run_store(workload="set", defect="memory", victim="n2", recovery_timeout=5)
    assert MISSING_DATA_RULE in [failure.violation.rule for failure in run.results.checks["recovery"].failures]
    (failed,) = (each for each in obligations if each.outcome == FAILED)
    assert failed.nodes == ("n2",)
    assert failed.evidence.last_update


@pytest.mark.slow
def test_a_leader_may_lag_briefly_if_the_workload_allows_that(run_store):
    run = run_store(workload="set", defect="lags")
    run.assert_valid()
    assert_struck(run, "lags")


@pytest.mark.slow
def test_a_key_that_only_one_leader_refuses_is_invalid(run_store):
    run = run_store(defect="refuses-key", victim="n2", nemesis="explore:power,-restart")
    assert run.results.checks["recovery"].verdict == "invalid", run.reason
    assert "refuses-key" in run.reason


# -- keys that recover too late, while the audit is busy with other keys

MANY_KEYS = {"reads": "local", "preload": 120, "recovery_timeout": 5}
ONE_RESTART = {"nemesis": None, "scenario": ["wait 3s", "end workload", "start restart:all"]}


@pytest.mark.parametrize("pace", sweep(["slow", "fast"], few=1))
@pytest.mark.parametrize(("victim", "topic"), sweep([("n2", READS), ("all", EVERY_KEY)], few=1))
def test_slow_reads_give_refused_keys_no_more_time(run_store, victim, topic, pace):
    run = run_store(defect="late-keys", victim=victim, pace=pace, **MANY_KEYS, **ONE_RESTART)
    assert_failed(run, "recovery")
    (failed,) = (each for each in run.results.audit.obligations if each.outcome == FAILED)
    assert failed.topic == topic
    assert "late-keys" in failed.evidence.error


@pytest.mark.slow
def test_slow_reads_give_the_closing_restart_no_more_time(run_store):
    options = {"nemesis": "none", "time_limit": 3, "closing_faults": "transfer,restart"}
    assert_failed(run_store(defect="late-keys", victim="all", pace="slow", **MANY_KEYS, **options), "recovery")


@pytest.mark.slow
@pytest.mark.parametrize("victim", ["n2", "all"])
@pytest.mark.parametrize("pace", ["fast", "slow"])
def test_slow_reads_do_not_let_a_replica_pass_that_catches_up_too_late(run_store, victim, pace):
    run = run_store(workload="set", defect="late-data", victim=victim, pace=pace, **MANY_KEYS, **ONE_RESTART)
    assert run.verdict in ({"invalid"} if pace == "fast" else {"invalid", "unknown"}), run.reason
    assert CATCH_UP in {each.topic for each in run.results.audit.obligations if each.outcome == FAILED}


@pytest.mark.slow
@pytest.mark.parametrize("victim", ["n2", "all"])
@pytest.mark.parametrize("defect", ["late-keys", "late-data"])
def test_slow_reads_do_not_fail_keys_that_recover_just_in_time(run_store, defect, victim):
    options = {**MANY_KEYS, **ONE_RESTART, "recovery_timeout": 8.5}
    run = run_store(workload="set", defect=defect, victim=victim, pace="slow", **options)
    run.assert_valid()
    assert_struck(run, defect, "n2")


# -- damage that only a follower's own reads show


@pytest.fixture
def run_two_rounds(run_store):
    """Return a function that runs the store with local reads. The second round harms a key of the first round."""

    def run(victim="n2", **keywords):
        steps = ["wait 3s", f"start restart on {victim}"]
        options = {"nemesis": None, "scenario": steps, "time_limit": 6, "closing_faults": "transfer,restart"}
        run = run_store(reads="local", victim=victim, onset=2, recovery_timeout=5, **options, **keywords)
        assert len(run.results.rounds) == 2
        return run

    return run


@pytest.mark.parametrize(
    ("defect", "shows", "victim"),
    sweep(
        [
            ("memory", "until-promoted", "n2"),
            ("memory", "as-follower", "n2"),
            ("memory", "once-deposed", "n2"),
            ("memory", "as-follower", "n1"),  # the first leader
            ("disk", "until-promoted", "n2"),
            ("disk", "as-follower", "n2"),  # the last leader
            ("disk", "once-deposed", "n3"),
            ("refuses-key", "until-promoted", "n2"),
        ],
        few=1,
    ),
)
@pytest.mark.parametrize("workload", sweep(["register", "set"], few=1))
def test_damage_to_an_old_key_is_found_at_a_follower(run_two_rounds, workload, defect, shows, victim):
    run = run_two_rounds(workload=workload, defect=defect, shows=shows, victim=victim)
    assert run.verdict == "invalid", run.reason
    assert_struck(run, defect, victim)


@pytest.mark.slow
def test_no_old_key_is_updated_between_the_closing_faults(run_two_rounds):
    run = run_two_rounds()
    first_s, *_, last_s = (row.begin for row in run.results.faults if row.is_closing)
    writes = [event for event in run.events if event.f == "write"]
    old_keys = {write.key for write in writes if write.time / 1e9 < first_s}
    probed_keys = {write.key for write in writes if first_s <= write.time / 1e9 < last_s}
    assert probed_keys
    assert probed_keys.isdisjoint(old_keys)


@pytest.mark.slow
def test_probes_overwrite_only_one_key_of_a_used_up_quota(run_two_rounds):
    run = run_two_rounds(adapter="WithQuota")
    run.assert_valid()
    *_, last_fault = (row for row in run.results.faults if not row.is_closing)
    first_s, last_s = last_fault.end, run.results.faults[-1].begin
    writes = [event for event in run.events if event.f == "write" and first_s < event.time / 1e9 < last_s]
    assert len({write.key for write in writes if write.type == "invoke" and write.value >= 10**9}) == 1


@pytest.mark.slow
def test_an_old_key_that_no_node_serves_fails_before_the_closing_faults(run_store):
    options = {"nemesis": None, "scenario": ["wait 3s", "start restart on n1"], "time_limit": 6, "recovery_timeout": 5}
    run = run_store(defect="refuses-key", victim="n1", onset=2, closing_faults="transfer,restart", **options)
    assert_failed(run, "recovery")
    (failed,) = (each for each in run.results.audit.obligations if each.outcome == FAILED)
    assert (failed.topic, len(failed.unserved)) == (EVERY_KEY, 1)
    assert not list_closing(run)


@pytest.mark.parametrize("workload", sweep(["register", "set"], few=0))
def test_a_correct_store_with_local_reads_passes(run_two_rounds, workload):
    run = run_two_rounds(workload=workload)
    run.assert_valid()
    assert "audit" not in run.results.warnings


# -- correct stores, and the faults that they allow


@pytest.mark.parametrize(
    ("adapter", "nemesis", "faults"),
    sweep(
        [
            ("ForwardingStore", "explore:power", {"transfer", "restart"}),
            ("WithoutTransfer", "explore:power", {"pause", "restart"}),
            ("ForwardingStore", "explore:power,-transfer,-pause", {"partition", "restart"}),
            ("WithoutTransfer", "explore:power,-pause,-partition", {"kill", "restart"}),
            ("ForwardingStore", "explore:power,-restart", {"transfer"}),
            ("ForwardingStore", "explore:elections,-kill", {"transfer"}),
            ("InMemory", "explore:elections", {"transfer"}),
        ],
        few=1,
    ),
)
def test_every_copy_is_read_with_the_faults_that_the_run_allows(run_store, obligations, adapter, nemesis, faults):
    run = run_store(adapter, nemesis=nemesis)
    run.assert_valid()
    assert "audit" not in run.results.warnings
    assert set(list_closing(run)) == faults
    assert list_leaders(obligations, MET) == NODES
    assert list_leaders(obligations, MET, AFTER_RESTART) == (NODES if "restart" in faults else ())
    assert all(each.keys and not each.problem for each in obligations if each.topic == LEADER)


@pytest.mark.slow
def test_a_fixed_primary_is_only_restarted(run_store, obligations):
    run = run_store("WithoutFailover")
    run.assert_valid()
    assert "audit" not in run.results.warnings
    assert [(each.topic, each.outcome, each.nodes) for each in obligations] == [(RESTART, MET, NODES)]


@pytest.mark.parametrize("adapter", sweep(["ForwardingStore", "WithoutTransfer"], few=0))
def test_a_node_that_never_leads_was_not_tried(run_store, obligations, adapter):
    run = run_store(adapter, witness="n3")
    run.assert_valid()
    assert list_leaders(obligations, NOT_TRIED) == list_leaders(obligations, NOT_TRIED, AFTER_RESTART) == ("n3",)
    assert run.results.warnings["audit"].count("n3") == 1


@pytest.mark.parametrize(
    ("adapter", "closing", "warns"),
    sweep(
        [
            ("WithoutTransfer", "transfer", True),
            ("WithoutTransfer", "transfer,pause", False),
            ("ForwardingStore", "clock", True),
        ],
        few=1,
    ),
)
def test_a_closing_fault_that_cannot_be_used_causes_a_warning(run_store, adapter, closing, warns):
    run = run_store(adapter, nemesis="none", time_limit=0.5, closing_faults=closing)
    assert ("closing-faults" in run.results.warnings) == warns
    assert bool(list_closing(run)) != warns


@pytest.mark.slow
def test_closing_faults_do_not_count_as_tested(run_store):
    run = run_store()
    assert {request.name for request in run.results.requests if request.kind == "fault" and request.count} == {"disk"}
    assert read_results(run.directory).proven_faults().keys() == {"disk"}
    assert {window.fault for window in run.schedule} == {"disk"}
    assert run.results.failovers == 0
    assert "actions" in run.results.omissions


def test_no_crash_point_is_blamed_once_all_rounds_have_passed():
    point = Point(node="n1", name="after sync log", path="log", time_ns=0)
    crash = FaultRow(fault="kill", asked="kill", resolved="n1", begin=1, point=point)
    closing = FaultRow(fault="restart", asked="restart", resolved="n1", begin=2, is_closing=True)
    assert find_last_hit([crash], ()) is not None
    assert find_last_hit([crash, closing], ()) is None


# -- when it happens


@pytest.mark.slow
def test_the_look_follows_a_failed_round_but_a_replay_of_its_scenario_needs_none(run_store):
    run = run_store(defect="memory", victim="n1")
    assert_failed(run, "linearizable")
    assert "restart" in list_closing(run)
    assert not read_artefact(run.artefact).definition.closing_faults


@pytest.mark.slow
@pytest.mark.parametrize("options", [{"look_for": "linearizable"}, {"workload": "set"}])
def test_nothing_follows_a_failed_round_if_that_is_not_wanted_or_could_undo_the_failure(run_store, options):
    run = run_store(defect="memory", victim="n1", **options)
    assert_failed(run, "linearizable")
    assert not list_closing(run)
    assert run.results.untried


@pytest.mark.slow
def test_the_look_follows_a_violation_under_random_faults(run_store):
    options = {"nemesis": "restart:all", "time_limit": 3, "closing_faults": "transfer"}
    run = run_store(defect="memory", victim="n1", **options)
    assert_failed(run, "linearizable")
    assert list_closing(run)
    assert not run.results.untried


@pytest.mark.slow
def test_a_run_without_faults_does_not_look(run_store, spared):
    run = run_store(nemesis="explore:load", time_limit=1)
    assert not run.results.faults
    assert spared == [False]


@pytest.mark.parametrize(
    "options",
    sweep(
        [
            {"time_limit": 4},
            {"nemesis": "restart", "time_limit": 3, "preload": 20},
            {"nemesis": None, "scenario": ["start pause:one", "wait 200ms", "stop pause"], "time_limit": 2},
            {"nemesis": "pause", "time_limit": 3, "closing_faults": "transfer,restart"},
        ],
        few=0,
    ),
)
def test_only_the_last_examination_updates_old_keys(run_store, spared, options):
    run_store(**options).assert_valid()
    *earlier, last = spared
    assert earlier
    assert all(earlier)
    assert not last


def test_the_option_needs_known_faults():
    with pytest.raises(UsageError, match="--closing-faults"):
        define_case(seed=1, closing_faults="wipe")


# -- the bounds


@pytest.mark.slow
def test_a_slow_leader_is_asked_for_only_some_keys(run_store, obligations):
    run = run_store(defect="slow-reads", victim="n2", nemesis="explore:power,-restart")
    run.assert_valid()
    assert "audit" not in run.results.warnings
    fast, slow, _ = obligations
    assert slow.outcome == MET
    assert 0 < slow.keys < fast.keys
    assert str(fast.keys - slow.keys) in slow.problem
    assert slow.problem in run.results.checks["recovery"].reason
    to_slow, from_slow = (row.begin for row in run.results.faults if row.is_closing)
    assert from_slow - to_slow < 1
    audit = run.results.audit
    assert audit.keys_by_node == dict.fromkeys(NODES, audit.keys), "the last audit reads what the leaders have left out"


def test_the_keys_at_the_ends_and_around_faults_come_first():
    writes = [Event(type="invoke", process=0, f="write", key=key, value=1, time=key * 10**9) for key in range(30)]
    fault = Event(type="info", process=NEMESIS, f="start-kill", time=12 * 10**9)
    keys = order_keys(define_case(seed=1, workload="register").new_workload(), [*writes, fault])
    assert keys[:2] == [29, 0]
    assert keys[8] == 12
    assert sorted(keys) == list(range(30))


# With seed 11, the leader declines the only transfer, which is inconclusive. Seed 17 has the same profile.
@pytest.mark.parametrize("seed", sweep([*range(1, 11), 12, 17], few=1))
def test_the_built_in_raft_passes(seed):
    run = simulate(seed=seed, nemesis="explore", time_limit=5)
    run.assert_valid()
    assert bool(list_closing(run)) == (run.results.profile != "load")


# -- repeating a failure


@pytest.mark.parametrize("defect", sweep(["memory", "disk"], few=0))
def test_the_scenario_of_a_replay_looks_at_every_copy_too(run_store, tmp_path, defect):
    artefact = read_artefact(run_store(defect=defect).artefact)
    scenario = build_replay_test(artefact, "local", 0)
    assert scenario.scenario
    replayed = run_case(replace(scenario, environment="sim"), tmp_path)
    assert_failed(replayed, "linearizable")


@pytest.mark.slow
def test_an_exact_replay_has_the_same_history(run_store, tmp_path):
    run = run_store(defect="memory")
    replayed = run_case(build_replay_test(read_artefact(run.artefact), "sim", 0), tmp_path)
    assert replayed.results.digest == run.results.digest


@pytest.mark.slow
def test_a_simulated_failure_can_be_shrunk(run_store, tmp_path):
    run = run_store(defect="disk")
    done = run_forked("shrink", run.directory, "--system", STORE, "--wall", 20, "--json", cwd=tmp_path)
    assert json.loads(done.stdout)["after"], done.stderr


@pytest.mark.local
@pytest.mark.slow
def test_a_failure_on_real_nodes_survives_replay_and_export(tmp_path):
    options = "--nemesis explore:power --seed 1 --time-limit 0.1 --rate 50 --preload 0 --tuning defect=disk"
    assert run_test(tmp_path, STORE, options)["verdict"] == "invalid"
    assert run_command(tmp_path, "replay", "run", "--system", STORE).returncode == 1

    run_command(tmp_path, "export", "run", "--system", STORE, "--live", "--pytest", "test_exported.py")
    (exported,) = (value for name, value in runpy.run_path(tmp_path / "test_exported.py").items() if "test_" in name)
    (marker,) = exported.pytestmark
    assert marker.kwargs["closing_faults"] == "transfer,restart"
    assert marker.kwargs["scenario"]
