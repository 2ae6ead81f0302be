"""A delete may lose only if a wrong clock in the ledger explains that, and the results then show that entry."""

import json

import pytest

from splitbrain import check, simulate
from splitbrain.harness.environments.sim.programs.support import why_unavailable
from support import SUPPORT
from support.processes import check_command

pytestmark = [
    pytest.mark.integration,
    pytest.mark.skipif(bool(why_unavailable()), reason="programs cannot be simulated here"),
]

ADAPTERS = SUPPORT / "toys" / "stamped_store.py"
RESTART = ["start kill on n2", "stop kill", "wait 2s"]


def play(adapter, *steps, **options):
    options = {"seed": 1, "nodes": 3, "rate": 40, "time_limit": 1} | options
    return simulate(system=f"{ADAPTERS}:{adapter}", scenario=["wait 1s", *steps], **options)


def list_used(run):
    return [(excuse.node, excuse.clock.offset, excuse.used_by) for excuse in run.results.excuses if excuse.used_by]


@pytest.mark.parametrize("skew", ["offset=50ms", "offset=-3600s"])
def test_a_finished_skew_does_not_excuse_later_deletes(skew):
    run = play("Deaf", f"start clock:{skew} on n1", "wait 0.3s", "stop clock", "wait 1s", *RESTART)
    assert run.results.checks["linearizable"].identity.rule == "resurrected value"
    assert check(run.history, "register").verdict == "invalid"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("adapter", "setting", "node", "meanwhile"),
    [
        ("Plain", "offset=-10s", "n2", ["wait 3s"]),
        ("Plain", "rate=5", "n1", ["wait 2s"]),
        ("Rising", "offset=3600s", "n1", ["wait 0.3s"]),
        ("Anchored", "offset=-10s", "n2", RESTART[:2]),
        ("Anchored", "rate=0.1", "n2", ["wait 2s"]),
    ],
)
def test_a_store_in_which_the_last_writer_wins_is_excused_on_the_record(adapter, setting, node, meanwhile):
    steps = f"start clock:{setting} on {node}", *meanwhile, "stop clock", "wait 3s"
    run = play(adapter, *steps, seed=2, fail_fast=True)  # not every seed has an update that loses
    run.assert_valid()
    assert {(excused, checks) for excused, _, checks in list_used(run)} == {(node, ("linearizable",))}


@pytest.mark.slow
def test_a_skew_that_explains_nothing_is_not_reported_as_used():
    run = play("Anchored", "wait 5s", "start clock:offset=10s on n2", "wait 1s", "stop clock")
    run.assert_valid()
    assert [excuse.used_by for excuse in run.results.excuses] == [()]


@pytest.mark.slow
def test_an_error_that_a_node_has_kept_ends_with_its_next_start():
    run = play("Deaf", "start clock:offset=-10s on n2", *RESTART[:2], "stop clock", *RESTART, "wait 2s")
    assert run.verdict == "invalid"


@pytest.mark.parametrize(
    ("fault", "is_excused"),
    [
        pytest.param("bump-version", False, marks=pytest.mark.integration),
        pytest.param("clock-skew", False, marks=pytest.mark.slow),
        pytest.param("ntp", True, marks=pytest.mark.slow),
    ],
)
def test_a_custom_fault_says_whether_it_may_skew_clocks(fault, is_excused):
    run = play("Deaf", f"start {fault} on n1", f"stop {fault}", *RESTART)
    assert run.verdict == ("valid" if is_excused else "invalid")
    assert list_used(run) == [("n1", None, ("linearizable",))] * is_excused


@pytest.mark.slow
def test_a_stored_run_is_checked_with_its_ledger_if_that_lists_the_clocks(tmp_path, splitbrain):
    scenario = tmp_path / "steps.toml"
    scenario.write_text(f"steps = {['wait 1s', 'start clock:offset=50ms on n1', 'stop clock', *RESTART]}")
    directory = tmp_path / "run"
    options = ["--env", "sim", "--nodes", "3", "--rate", "40", "--seed", "1", "--time-limit", "1"]
    splitbrain("run", f"--system={ADAPTERS}:Deaf", f"--scenario={scenario}", f"--directory={directory}", *options)
    assert check_command.run(directory).exit_code == 1

    file = directory / "results.json"
    results = json.loads(file.read_text())
    del results["lists_wrong_clocks"]
    file.write_text(json.dumps(results | {"excuses": []}))
    assert check_command.run(directory).exit_code == 0
