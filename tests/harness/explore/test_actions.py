"""Which actions a test has, their episodes, and the steps that those need."""

from collections import Counter
from random import Random

import pytest

from splitbrain import Fault, simulate
from splitbrain.harness.definition.builder import define, node_names
from splitbrain.harness.definition.options import Options
from splitbrain.harness.definition.profiles import ACTIONS, Situation
from splitbrain.harness.definition.variation import find_situation
from splitbrain.harness.errors import UsageError
from splitbrain.harness.explore.actions import ActionTurns, list_items
from splitbrain.harness.explore.episodes import Episodes
from splitbrain.harness.explore.sweep import Aim
from splitbrain.harness.nemesis.scenario import find_role_problems, list_specs, parse_scenario
from splitbrain.harness.systems.builtin.postgresql import PostgreSQL
from splitbrain.harness.systems.faults import list_custom_faults
from support import SUPPORT

STORE = str(SUPPORT / "defects" / "maintained_store.py")


def define_test(system="etcd", nemesis="explore", seed=1, nodes=3, **options):
    return define(Options(system=system, env="local", nodes=nodes, nemesis=nemesis, **options), seed)


@pytest.mark.parametrize(
    ("system", "excluded", "expected"),
    [
        ("etcd", "", "compact defrag membership transfer shutdown"),
        ("etcd", ",-defrag,-membership", "compact transfer shutdown"),
        ("postgresql", "", "checkpoint vacuum shutdown"),
        ("redis", ",-shutdown", "rewrite-log"),
        (STORE, "", "compact schedule bounce shutdown upgrade"),
        (STORE, ",-upgrade", "compact schedule bounce shutdown"),
    ],
)
def test_the_profile_has_the_actions_of_the_adapter_that_are_not_excluded(system, excluded, expected):
    test = define_test(system, f"explore:{ACTIONS}{excluded}")
    assert set(find_situation(test).actions) == set(expected.split())
    others = {"partition", "pause", "kill", "restart", "disk", "packets", "clock"}
    assert {spec.name for spec in test.nemesis} - others == set(expected.split())


@pytest.mark.parametrize("more", ["-shutdown,-rewrite-log", "membership", "rewrite-log:all"])
def test_what_the_profile_cannot_do_is_refused(more):
    with pytest.raises(UsageError):
        define_test("redis", f"explore:{ACTIONS},{more}")


def test_the_stop_of_a_custom_fault_is_an_action_if_the_fault_defines_one():
    items = list_items(find_situation(define_test(STORE, f"explore:{ACTIONS},backup")))
    assert [item for item in items if item.endswith(":stop")] == ["backup:stop"]


def test_all_includes_the_actions_of_a_built_in_system():
    assert find_situation(define_test("redis", "all")).actions == ["rewrite-log"]


@pytest.mark.parametrize(
    ("nemesis", "tuning", "batches"),
    [
        (ACTIONS, None, "tiny"),
        (ACTIONS, "batches=large", "large"),
        (f"{ACTIONS},-compact", None, "large"),
        ("points-service", None, "large"),
    ],
)
def test_the_stress_settings_of_a_fault_apply_only_with_its_episodes(nemesis, tuning, batches):
    assert define_test(nemesis=f"explore:{nemesis}", tuning=tuning).settings().get("batches", "large") == batches


def test_a_subclass_gets_only_the_added_actions_that_cannot_break_it():
    class Vacuum(Fault):
        def start(self, node, nodes):
            return True

    class WithVacuum(PostgreSQL):
        faults = (*PostgreSQL.faults, Vacuum)

    class WithPassword(PostgreSQL):
        def status(self, node, nodes):
            return None

    assert list_custom_faults(WithVacuum) == {**list_custom_faults(PostgreSQL), "vacuum": Vacuum}
    assert list_custom_faults(WithPassword) == {}


def test_a_named_action_comes_first_and_none_starves():
    turns = ActionTurns(Random(1), custom=["compact"], named=["membership"])
    chosen = [turns.choose(["compact", "membership:add", "shutdown"]) for _ in range(20)]
    assert chosen[0] == "membership:add"
    assert Counter(chosen) == {"compact": 12, "membership:add": 4, "shutdown": 4}


@pytest.mark.parametrize("has_leader", [False, True])
@pytest.mark.parametrize(
    ("nodes", "more"), [(1, ""), (2, "partition transfer"), (3, "membership"), (5, "partition transfer membership")]
)
def test_an_episode_is_a_scenario_with_only_the_possible_faults(has_leader, nodes, more):
    faults = {"kill", "compact", "shutdown", "upgrade", *more.split()}
    custom = ["compact", "excluded"]
    situation = Situation(node_names(nodes), has_leader, True, faults, custom=custom, custom_with_stop=custom)
    episodes = Episodes(situation, Random(1), 30, {})
    for action in list_items(situation) * 5:
        aimed = episodes.draw(ACTIONS, Aim("kill", ".", (), 0, action=action))
        for scenario in filter(None, [aimed, episodes.disturb_action(action)]):
            steps = parse_scenario(scenario)
            assert not list(find_role_problems(scenario, situation.nodes, has_leader))
            assert {spec.name for spec in list_specs(steps)} <= faults
            assert parse_scenario(list(map(str, steps))) == steps


@pytest.mark.parametrize(
    "steps",
    [
        ["start kill in the background"],
        ["start shutdown:one:lasting in the background"],
        ["start shutdown in the background", "start transfer in the background"],
        ["start shutdown in the background", "start upgrade"],
        ["start upgrade in the background", "start kill", "stop upgrade"],
        ["begin to stop backup"],
        ["start backup", "begin to stop backup"],
        ["start membership in the background", "begin to stop membership"],
        ["start backup in the background", "start kill", "begin to stop backup"],
        ["start backup in the background", "begin to stop backup", "begin to stop backup"],
        ["end workload", "wait up to 1s for an update"],
    ],
)
def test_a_step_that_could_not_work_is_named(steps):
    with pytest.raises(UsageError, match=f"step {len(steps)}"):
        parse_scenario(steps)


def test_clients_rest_until_the_next_round_and_a_fault_counts_all_the_same():
    steps = ["wait 1s", "end workload", "wait 3s", "start kill on all", "stop kill", "wait 3s"]
    run = simulate(seed=1, nodes=3, rate=20, time_limit=0.1, scenario=[*steps, "next round", "start pause", "wait 1s"])
    run.assert_valid()
    kill, pause = run.results.faults
    assert not any(kill.effect.counts.values())
    assert any(pause.effect.counts.values())
