"""Every episode is a valid scenario that uses only what its situation has."""

from random import Random

import pytest
from hypothesis import assume, given
from hypothesis import strategies as st

from splitbrain import simulate
from splitbrain.harness.definition import profiles
from splitbrain.harness.definition.builder import node_names
from splitbrain.harness.errors import UsageError
from splitbrain.harness.explore.episodes import Episodes
from splitbrain.harness.explore.sweep import CRASHES, ERRORS, Aim
from splitbrain.harness.nemesis.scenario import Start, find_role_problems, list_specs, parse_scenario

FAULTS = ("partition", "pause", "kill", "restart", "disk")


@pytest.mark.integration
@given(
    profile=st.sampled_from(sorted(profiles.PROFILES.keys() - {"load", "mix", profiles.ACTIONS})),
    nodes=st.integers(1, 7),
    has_leader=st.booleans(),
    has_failover=st.booleans(),
    excluded=st.sets(st.sampled_from(FAULTS), max_size=2),
    crash=st.sampled_from(CRASHES),
    seed=st.integers(),
)
def test_an_episode_is_a_scenario_for_its_cluster(profile, nodes, has_leader, has_failover, excluded, crash, seed):
    random = Random(seed)
    situation = profiles.Situation(node_names(nodes), has_leader, has_failover, set(FAULTS) - excluded)
    assume(profiles.find_obstacle(profile, situation) is None and (crash == "kill" or "disk" not in excluded))
    crash = random.choice([*ERRORS]) if profile == profiles.ERRORS else crash
    aim = Aim(crash, "^after ", (), 0, first=random.choice([None, "after sync a (write)"]))
    episodes = Episodes(situation, random, 30, {"lose": "disk:lose", "torn": "disk:torn"}, (), random.choice([None, 2]))
    scenario = episodes.draw(profile, aim if profile in profiles.POINT_PROFILES else None)
    steps = parse_scenario(scenario)
    assert not list(find_role_problems(scenario, situation.nodes, has_leader))
    assert {spec.name for spec in list_specs(steps)} <= situation.faults
    assert parse_scenario(list(map(str, steps))) == steps


@pytest.mark.parametrize("nodes", range(3, 8))
def test_both_majorities_of_an_episode_have_enough_nodes(nodes):
    situation = profiles.Situation(node_names(nodes), True, True, FAULTS)
    steps = parse_scenario(Episodes(situation, Random(1), 30, {}).draw("points-majority", Aim("kill", ".", (), 0)))
    _, held, _, killed, _ = [step.roles for step in steps if isinstance(step, Start)]
    assert nodes - len(held) == nodes - len(killed) == nodes // 2 + 1
    assert not {*held} & {*killed}


@pytest.mark.parametrize("nodes", [3, 5, 7])
def test_a_majority_depends_on_the_node_with_the_io_error(nodes):
    situation = profiles.Situation(node_names(nodes), True, True, FAULTS)
    episode = Episodes(situation, Random(1), 30, {}).draw("points-errors", Aim("full-disk", ".", (), 0))
    stale, _, informed = [step.roles for step in parse_scenario(episode) if isinstance(step, Start)]
    assert len({*stale, *informed}) == nodes - 1
    assert (len(informed) + 1 > nodes / 2, len(stale) + 1 > nodes / 2) == (True, True)


def test_a_hold_grows_with_the_time_that_a_restart_takes():
    def find_longest_wait_s(restart_s):
        episodes = Episodes(profiles.Situation(node_names(3), True, True, FAULTS), Random(1), 60, {}, (), restart_s)
        steps = [step for _ in range(50) for step in parse_scenario(episodes.draw("nested", None))]
        return max(getattr(step, "seconds", 0) for step in steps)

    assert 3 < find_longest_wait_s(0.1) < 10 < 20 < find_longest_wait_s(10)


def test_a_scenario_can_wait_for_a_leader_and_has_several_rounds():
    steps = ["start pause on leader", "wait up to 10s for a new leader", "start kill on source", "next round"]
    run = simulate(seed=1, scenario=[*steps, "start restart on all", "wait up to 10s for an update"], time_limit=0.1)
    run.assert_valid()
    pause, kill, _ = run.results.faults
    assert [played.problem for played in run.results.rounds] == [None, None]
    assert (pause.nodes != kill.nodes, set(kill.nodes) <= set(kill.effect.leaders[0])) == (True, True)


@pytest.mark.integration
@pytest.mark.parametrize("wait", ["a new leader", "an update"])
def test_a_wait_for_the_cluster_is_bounded(wait):
    run = simulate(seed=1, nodes=3, scenario=["start kill on leader, follower1", f"wait up to 2s for {wait}"])
    assert (run.verdict, all(played.problem for played in run.results.rounds)) == ("unknown", True)


@pytest.mark.parametrize(
    "steps",
    [
        ["wait up to 1s for a new leader"],
        ["next round", "wait 1s"],
        ["wait 1s", "next round"],
        ["start kill", "next round", "stop kill"],
        ["wait up to 1s for any to reach /(/"],
        ["wait up to 1s for any to reach /a/ while starting", "wait up to 1s for an update"],
        ["wait up to 1s for any to reach /a/ while starting", "next round", "wait 1s"],
        ["start kill:at=rename"],
        ["wait 1s", "wait up to 1s for the first update"],
    ],
)
def test_a_bad_step_is_named(steps):
    with pytest.raises(UsageError, match=r"step \d"):
        parse_scenario(steps)
