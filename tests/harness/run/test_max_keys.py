"""Whole runs of adapters that declare `max_keys` or `may_rejoin_as_standby`."""

import json
import tempfile

import pytest

from splitbrain import System, simulate
from splitbrain.harness.cli import call
from splitbrain.harness.environments.sim.programs import support
from splitbrain.harness.errors import UsageError
from splitbrain.harness.testing.keywords import define_case
from splitbrain.harness.testing.run import run_case
from support import SUPPORT

needs_programs = pytest.mark.skipif(bool(support.why_unavailable()), reason="programs cannot be simulated here")

ADAPTERS = SUPPORT / "defects" / "quota_store.py"
LIMITS = [1, 2, 5, 30]
RESTART = ["wait 1s", "start kill on n1", "stop kill"]
SMALL = {"seed": 1, "nodes": 3, "rate": 40, "time_limit": 3, "recovery_timeout": 5}
OF_RAFT = [
    *("register", "cas-register", "set", "set-full", "counter", "log", "lock"),
    *("queue", "total-queue", "at-least-once-queue", "list-append", "rw-register"),
]
OF_STORE = ["eventual-register", "watch", "scan", "feed", "predicate"]


def run_adapter(name, **options):
    return simulate(system=f"{ADAPTERS}:{name}", **SMALL | options)


def assert_valid_within(run, limit):
    run.assert_valid()
    assert len(run.test.new_workload().keys(run.events)) <= limit
    assert "max_keys" not in (run.results.warnings or {})


@pytest.mark.parametrize(
    "attributes", [*({"max_keys": value} for value in (0, -1, "5", 2.0, True)), {"may_rejoin_as_standby": "no"}]
)
def test_a_wrong_declaration_is_named_in_one_line(attributes):
    (name,) = attributes
    with pytest.raises(UsageError, match=rf"\A.*{name}.*\Z"):
        type("Mine", (System,), attributes)


@pytest.mark.integration
@pytest.mark.parametrize("workload", ["cas-register", "lock", "queue"])
def test_rounds_share_a_few_keys(workload):
    run = run_adapter("Raft5", workload=workload, scenario=RESTART, time_limit=5)
    assert_valid_within(run, 5)
    assert len(run.results.rounds) > 1


@pytest.mark.slow
@pytest.mark.rotated
@pytest.mark.parametrize("nemesis", ["kill,partition", "explore:elections"])
@pytest.mark.parametrize("limit", LIMITS)
@pytest.mark.parametrize("workload", OF_RAFT)
def test_the_built_in_raft_passes(workload, limit, nemesis):
    assert_valid_within(run_adapter(f"Raft{limit}", workload=workload, nemesis=nemesis, time_limit=8), limit)


@needs_programs
@pytest.mark.slow
@pytest.mark.rotated
@pytest.mark.parametrize("limit", LIMITS)
@pytest.mark.parametrize("workload", OF_STORE)
def test_a_store_that_enforces_its_quota_passes(workload, limit):
    assert_valid_within(run_adapter(f"Keys{limit}", workload=workload, scenario=RESTART), limit)


@pytest.mark.integration
def test_a_bank_has_no_more_accounts_than_keys():
    run = run_adapter("Raft2", workload="bank", nemesis="kill")
    run.assert_valid()
    assert len({account for event in run.events if event.f == "transfer" for account in event.value[:2]}) == 2
    with pytest.raises(UsageError, match="max_keys"):
        run_adapter("Raft1", workload="bank")


@pytest.mark.integration
def test_a_bug_is_still_found():
    options = {"mutant": "Q1", "nemesis": "partition:leader-in-minority", "interval": 2, "concurrency": "4n"}
    runs = (run_adapter("Raft5", **options, seed=seed, rate=100, time_limit=8) for seed in range(1, 6))
    assert any(run.results.checks["linearizable"].verdict == "invalid" for run in runs)


@needs_programs
@pytest.mark.slow
@pytest.mark.parametrize("roles", ["followers-refuse", "followers-hang", "shards"])
@pytest.mark.parametrize(("workload", "preload"), [("register", 29), ("lock", 28)])
def test_failed_updates_do_not_use_up_the_keys_of_a_preload(workload, preload, roles):
    run = run_adapter("Keys30", workload=workload, preload=preload, tuning=f"roles={roles}", scenario=RESTART)
    assert_valid_within(run, 30)
    assert run.results.preloaded == preload


@pytest.mark.slow
@pytest.mark.local
@pytest.mark.parametrize("limit", [1, 30])
def test_a_drawn_preload_takes_half_of_the_keys(limit, tmp_path):
    options = {"env": "local", "nodes": 1, "time_limit": 1, "operation_timeout": 5}
    test = define_case(system=f"{ADAPTERS}:Keys{limit}", nemesis="explore:points-service", seed=4, **options)
    run = run_case(test, tmp_path)
    assert run.test.draws_preload
    assert_valid_within(run, limit)
    assert (run.results.preloaded or 0) == limit // 2


@needs_programs
@pytest.mark.slow
@pytest.mark.parametrize(
    ("workload", "limit", "ailment", "node"),
    [
        ("register", 1, "read-only", "n2"),
        ("register", 5, "unreadable-key", "n2"),
        ("register", 1, "empty", "n1"),
        ("lock", 5, "empty", "n1"),
    ],
)
def test_a_broken_store_still_fails(workload, limit, ailment, node):
    options = {"scenario": ["wait 1s", f"start kill on {node}", "stop kill"], "time_limit": 1, "recovery_timeout": 3}
    run = run_adapter(f"Keys{limit}", workload=workload, tuning=f"ailment={ailment}", **options)
    assert run.results.verdict == "invalid"
    assert len(run.test.new_workload().keys(run.events)) <= limit


@needs_programs
@pytest.mark.slow
def test_the_survey_spreads_a_few_keys_over_the_shards():
    run = run_adapter("Keys5", tuning="roles=shards", nemesis="none", time_limit=0.1)
    assert_valid_within(run, 5)
    assert len({event.key for event in run.events if (event.f, event.type) == ("write", "ok")}) >= 3


@needs_programs
@pytest.mark.slow
def test_a_custom_workload_that_exceeds_the_quota_causes_a_warning():
    workload = f"{SUPPORT}/defects/eventual_workloads.py:Unaudited"
    assert "max_keys" in run_adapter("Unenforced", nemesis="none", workload=workload, rate=100).results.warnings


@needs_programs
@pytest.mark.slow
@pytest.mark.parametrize("limit", [1, 2, 5])
@pytest.mark.parametrize("workload", ["cas-register", "lock"])
def test_all_steps_of_try_share_the_quota(workload, limit, capsys, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    code = call(["try", f"{ADAPTERS}:Keys{limit}", "--env", "sim", "--workload", workload, "--json"])
    outcomes = {step["step"]: step["outcome"] for step in json.loads(capsys.readouterr().out)["steps"]}
    assert (code, outcomes["compete"]) == (0, "right"), outcomes
    if (workload, limit) == ("cas-register", 5):
        assert outcomes["read back"] == outcomes["cas"] == "right"
