"""Faults record downtime and excuses. Every excuse ends, and one that was used is shown."""

import json
from pathlib import Path

import pytest

from support.runs.flawed_runs import list_objections

pytestmark = pytest.mark.integration

slow = pytest.mark.slow
WIPE = ["wait 500ms", "start wipe on n1", "stop wipe"]
DAMAGE = ["wait 500ms", "start damage:flip on n1", "stop damage"]
UNTIL_THE_CRASH = "wait 4500ms"
CRASHED = dict.fromkeys(["exits", "log-patterns", "recovery"], "invalid")


def list_used(results):
    return {excuse["node"]: {*excuse["used_by"]} for excuse in results["excuses"] if excuse["used_by"]}


@pytest.mark.parametrize(("nemesis", "cause"), [("shutdown:all", "shut down"), ("explore:power", "killed")])
@pytest.mark.parametrize(
    ("flaw", "objections"), [("bypassed", {"stats": "unknown"}), pytest.param("none", {}, marks=slow)]
)
def test_no_update_may_succeed_while_every_node_is_down(run, nemesis, cause, flaw, objections):
    results = run("Plain", nemesis=nemesis, tuning=f"flaw={flaw}", interval=1, time_limit=3)
    assert list_objections(results) == objections
    assert {(down["node"], down["cause"]) for down in results["downtime"]} == {(f"n{n}", cause) for n in (1, 2, 3)}


@pytest.mark.parametrize("adapter", ["Plain", pytest.param("Reporting", marks=slow)])
def test_the_excuse_of_a_wipe_ends_when_the_node_has_caught_up(run, adapter):
    results = run(adapter, [*WIPE, UNTIL_THE_CRASH], tuning="flaw=crashes", rate=10, recovery_timeout=1)
    (excuse,) = results["excuses"]
    assert list_objections(results) == CRASHED
    assert (excuse["end"] < excuse["begin"] + 2, excuse["used_by"]) == (True, [])


@pytest.mark.parametrize("adapter", ["Plain", pytest.param("Reporting", marks=slow)])
def test_the_excuse_of_a_wipe_ends_at_once_although_another_node_is_down(run, adapter):
    (excuse,) = run(adapter, ["start kill on n2", *WIPE, "wait 1s", "stop kill"], rate=100)["excuses"]
    assert excuse["end"] < excuse["begin"] + 0.4


@pytest.mark.parametrize("adapter", ["Plain", pytest.param("Reporting", marks=slow)])
def test_an_open_port_does_not_end_the_excuse_of_a_wipe(run, adapter):
    results = run(adapter, [*WIPE, "wait 1500ms"], tuning="flaw=listens")
    assert (results["verdict"], list_used(results)) == ("valid", {"n1": {"exits", "recovery"}})
    assert "n1/node.log" in results["warnings"]["damage"]


@pytest.mark.parametrize(
    ("flaw", "warnings"), [("mute", ["damage", "audit", "silent"]), pytest.param("none", [], marks=slow)]
)
def test_a_wiped_node_that_only_listens_is_not_taken_for_recovered(run, flaw, warnings):
    results = run("Plain", WIPE, tuning=f"flaw={flaw}")
    assert (results["verdict"], [*results["warnings"]]) == ("valid", warnings)


def test_a_restarted_node_without_clients_is_not_taken_for_recovered(run):
    results = run("Plain", ["wait 1s", "start kill on n3", "stop kill"], concurrency=2)
    assert (results["verdict"], "n3" in results["warnings"]["silent"]) == ("valid", True)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("adapter", "flaw", "nodes", "objections", "excused"),
    [
        ("Tolerant", "stuck", "n1", {"recovery": "invalid"}, []),
        pytest.param("Tolerant", "none", "n1", {}, [], marks=slow),
        pytest.param("Tolerant", "stuck", "n1, n2", {}, ["n1", "n2"], marks=slow),
        pytest.param("Reporting", "stuck", "n1", {}, ["n1"], marks=slow),
    ],
)
def test_a_wiped_minority_must_recover_if_the_adapter_promises_it(run, adapter, flaw, nodes, objections, excused):
    steps = ["wait 500ms", f"start wipe on {nodes}", "stop wipe"]
    results = run(adapter, steps, tuning=f"flaw={flaw}", recovery_timeout=1)
    assert (list_objections(results), sorted(list_used(results))) == (objections, excused)


@slow
@pytest.mark.parametrize(("flaw", "objections"), [("none", {}), ("crashes", CRASHED)])
def test_the_excuse_of_damage_ends_when_the_data_is_replaced(run, flaw, objections):
    results = run("Confirmed", [*DAMAGE, UNTIL_THE_CRASH], tuning=f"flaw={flaw}", rate=10, recovery_timeout=1)
    assert (list_objections(results), list_used(results)) == (objections, {"n1": {"exits"}})


def test_recovery_is_unknown_if_all_clients_belong_to_a_damaged_node(run):
    results = run("Plain", DAMAGE, concurrency=1)
    assert (list_objections(results), list_used(results)[None]) == ({"recovery": "unknown"}, {"recovery"})


@pytest.mark.parametrize(("steps", "is_used"), [(DAMAGE, True), pytest.param(WIPE, False, marks=slow)])
def test_only_an_excuse_that_was_used_is_shown(simulated, splitbrain, steps, is_used):
    """A node may refuse damaged files even if its adapter tolerates the fault."""
    code, out, _ = simulated("run --seed 1 --directory run", "Tolerant", steps)
    excuse = json.loads(Path("run/results.json").read_text())["excuses"][0]
    assert (code, bool(excuse["used_by"])) == (0, is_used)
    assert splitbrain("report", "run")[0] == 0
    assert (excuse["until"] in Path("run/report.html").read_text()) == is_used
    for text in (out, splitbrain("show", "run")[1]):
        assert any(line.startswith("excused") and excuse["reason"] in line for line in text.splitlines()) == is_used
