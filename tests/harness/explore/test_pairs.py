"""The conditions of episodes, and the sweep of actions under conditions, without any nodes."""

from collections import Counter
from random import Random

import pytest
from hypothesis import assume, given
from hypothesis import strategies as st

from splitbrain.harness.definition import profiles
from splitbrain.harness.definition.builder import define, node_names
from splitbrain.harness.definition.layers import select_layers
from splitbrain.harness.definition.options import Options
from splitbrain.harness.definition.variation import find_situation
from splitbrain.harness.explore import conditions, pairs
from splitbrain.harness.explore.actions import is_stop, list_items
from splitbrain.harness.explore.episodes import Episodes
from splitbrain.harness.explore.memory import Memory
from splitbrain.harness.explore.pairs import FailedPair, Pair, Pairs
from splitbrain.harness.explore.sweep import Aim, FailedPoint, Sweep
from splitbrain.harness.gaps import Effect
from splitbrain.harness.nemesis import fault_type
from splitbrain.harness.nemesis.player import Played
from splitbrain.harness.nemesis.scenario import Start, find_role_problems, list_specs, parse_scenario
from splitbrain.harness.run.rounds.pairs import PairRounds
from splitbrain.harness.shrink.real_nodes.candidate import Candidate, Episode
from support import SUPPORT

UNDISTURBED = "inspect, undisturbed"
REPEATED = "inspect, repeated without a pause"
CUSTOM = ("compact", "freeze")
BUILT_IN = ("partition", "pause", "kill", "restart", "disk", "packets", "clock", *profiles.ACTION_FAULTS)
WITH_EPISODES = sorted(profiles.PROFILES.keys() - {"load", "mix", profiles.FIRST_START, profiles.REQUESTS})


def build_situation(nodes=3, has_leader=True, has_failover=True, excluded=()):
    faults = {*BUILT_IN, *CUSTOM}.difference(excluded)
    if nodes == 1:
        faults = {name for name in faults if not fault_type(name).needs_peers}
    return profiles.Situation(
        node_names(nodes),
        has_leader,
        has_failover,
        faults,
        custom=CUSTOM,
        custom_with_stop=["freeze"],
        disruptive=["freeze"],
    )


situations = st.builds(
    build_situation,
    st.integers(1, 5),
    st.booleans(),
    st.booleans(),
    st.sets(st.sampled_from(["partition", "packets", "clock", "transfer", "compact", "kill"]), max_size=2),
)


def require_scenario(steps, situation):
    scenario = tuple(map(str, steps))
    parsed = parse_scenario(scenario, CUSTOM)
    assert not list(find_role_problems(scenario, situation.nodes, situation.has_leader))
    assert {spec.name for spec in list_specs(parsed)} <= situation.faults
    assert parse_scenario(list(map(str, parsed)), CUSTOM) == parsed
    return parsed


def list_pairs(situation):
    actions = [action for action in list_items(situation) if not is_stop(action)]
    return [Pair(action, each) for action in actions for each in conditions.list_for_action(action, situation)]


@pytest.mark.integration
@given(situation=situations, seed=st.integers())
def test_each_pair_is_a_scenario_without_any_other_fault(situation, seed):
    roles = pairs.list_roles(situation, Random(seed))
    for pair in list_pairs(situation):
        steps = require_scenario(pairs.list_steps(pair, roles, situation, 10), situation)
        expected = {pair.action.partition(":")[0], pair.condition.fault} - {""}
        assert {spec.name for spec in list_specs(steps)} == expected


@pytest.mark.integration
@pytest.mark.parametrize("profile", WITH_EPISODES)
@given(situation=situations, seed=st.integers())
def test_each_episode_is_a_scenario_under_each_of_its_conditions(profile, situation, seed):
    assume(profiles.find_crash_obstacle(profile, situation) is None)
    random = Random(seed)
    episodes = Episodes(situation, random, 30, {"lose": "disk:lose"})
    aim = Aim("full-disk" if profile == profiles.ERRORS else "kill", ".", (), 0)
    if profile == profiles.ACTIONS:
        action = random.choice(list_items(situation))
        aim = Aim("kill", ".", (), 0, action=action)
        drawn = [episodes.draw(profile, aim), episodes.disturb_action(action)]
    else:
        drawn = [episodes.draw(profile, aim if profile in profiles.POINT_PROFILES else None)]
    for steps in (parse_scenario(scenario) for scenario in drawn if scenario):
        for condition in conditions.list_for_profile(profile, situation):
            if conditions.draw_condition([condition], steps, random):
                require_scenario(conditions.add_condition(steps, condition, situation, random), situation)


def test_only_an_adapters_own_action_is_repeated_or_meets_a_starting_node():
    situation = build_situation()
    assert conditions.list_for_action("compact", situation) == list(conditions.CONDITIONS)
    assert {each.fault for each in conditions.list_for_action("shutdown", situation)} == {"packets", "clock"}


def test_an_action_that_takes_a_node_away_never_accompanies_other_faults():
    assert {each.fault for each in conditions.list_for_profile("nested", build_situation())} == {
        "packets",
        "clock",
        "compact",
    }


@pytest.mark.parametrize(
    ("nemesis", "expected"),
    [
        ("explore", {"packets", "clock", "inspect"}),
        ("explore,-packets,-inspect,seal", {"clock"}),
        ("explore,clock:offset=100ms", {"packets", "inspect"}),
    ],
)
def test_conditions_use_no_fault_that_is_excluded_or_limited(nemesis, expected):
    options = Options(env="local", nodes=3, system=f"{SUPPORT}/toys/operated_store.py:Operated", nemesis=nemesis)
    elections = next(test for seed in range(1, 13) if (test := define(options, seed)).profile == "elections")
    assert {spec.name for spec in elections.nemesis} - {"partition", "pause", "kill", "restart"} == expected
    assert ("clock" in select_layers(elections, elections.system_class)) == ("clock" in expected)


def test_the_first_seed_sweeps_the_actions():
    assert define(Options(env="local", nodes=3, system="etcd", nemesis="explore"), 1).profile == "points-actions"


@pytest.mark.parametrize(
    ("system", "expected"), [("etcd", [(False, True), (True, False)]), ("redis", [(True, False), (True, False)])]
)
def test_many_keys_take_turns_with_the_stress_settings_of_actions(system, expected):
    options = Options(env="local", nodes=3, system=system, nemesis="explore:points-actions")
    tests = [define(options, seed) for seed in (1, 2)]
    assert [(test.draws_preload, test.settings().get("batches") == "tiny") for test in tests] == expected


def test_elections_depose_leaders_with_requests_in_flight():
    episodes = Episodes(build_situation(), Random(1), 30, {})
    steps = [step for _ in range(50) for step in episodes.draw("elections", None)]
    assert {"start partition:deaf-leader", "start partition:one-way on leader", "start transfer:one"} <= {*steps}
    clock = steps.index("start clock:step=-30s on leader")
    assert steps[clock - 1] == "start partition on leader"


@given(episodes=st.integers(0, 150))
def test_each_pair_is_tried_once_before_any_twice(episodes):
    possible = list_pairs(build_situation())
    known = Pairs()
    tries = Counter(known.choose(possible) for _ in range(episodes))
    counts = [tries[pair] for pair in possible]
    assert max(counts) - min(counts) <= 1


def test_a_failed_pair_is_forgotten_only_after_its_own_passes():
    failed, other = list_pairs(build_situation())[:2]
    known = Pairs(failures=[FailedPair(str(failed), "leader", 1)])
    for _ in range(10):
        known.note_pass(other)
    remembered = []
    for _ in range(6):
        remembered.append(bool(known.failures))
        known.note_pass(failed)
    assert (all(remembered), known.failures) == (True, [])


def test_sweeps_of_shards_add_up():
    first, second = list_pairs(build_situation())[:2]
    own, other = Sweep(), Sweep()
    own.pairs.note_done(own.pairs.choose([first]))
    other.pairs.note_done(other.pairs.choose([second]))
    other.pairs.note_failure(FailedPair(str(second), "leader", 1))
    other.pairs.add_suspects([FailedPair(str(first), "leader", 2)])
    own.merge(other)
    own.merge(other)
    assert own.pairs.suspects == other.pairs.suspects
    assert own.pairs.tries == dict.fromkeys(own.pairs.done, 1) == {str(first): 1, str(second): 1}
    assert own.pairs.failures == other.pairs.failures


def test_a_crash_without_the_condition_of_a_failure_does_not_count_as_its_retry():
    plain = FailedPoint("points-service", "after rename log", "kill", 1, 2)
    slow = FailedPoint("points-service", "after rename log", "kill", 1, 2, condition="links slow by 30 ms")
    sweep = Sweep(failures=[slow])
    sweep.note_outcome(plain, has_failed=False)
    sweep.note_outcome(slow, has_failed=False)
    assert ([failure.passes for failure in sweep.failures], slow.aim.condition) == ([1], slow.condition)


@pytest.mark.parametrize(
    ("steps", "expected"),
    [
        (
            ["start packets:delay=30ms on all", "start kill on n1", "stop kill", "stop packets"],
            [["kill on n1"]],
        ),
        (
            ["start clock:step=10s on n1", "start kill on previous"],
            [],
        ),
        (
            ["start compact:repeat on all", "start pause on n1", "stop compact"],
            [["pause on n1"], ["compact:one", "pause on n1"]],
        ),
        (
            ["start kill on n1", "stop kill", "start compact:repeat:no-wait on n1"],
            [["kill on n1"], ["compact:repeat:no-wait on n1"], ["kill on n1", "compact:no-wait on n1"]],
        ),
    ],
)
def test_shrink_tries_to_drop_each_condition(steps, expected):
    episode = Episode.from_scenario(Candidate(3, 6, 50, False), tuple(steps), None)
    _, *simpler = episode.list_simpler()  # the first has no fault at all
    starts = [[step for step in parse_scenario(each.steps) if isinstance(step, Start)] for each in simpler]
    assert [[str(step).removeprefix("start ") for step in own] for own in starts] == expected
    assert len({each.faults for each in (episode, *simpler)}) == len(simpler) + 1


def open_rounds(store, campaign, seed=1):
    nemesis = "explore:points-actions,-kill,-clock"
    options = Options(
        env="local", nodes=1, system=f"{SUPPORT}/toys/operated_store.py:Operated", nemesis=nemesis, preload=0
    )
    test = define(options, seed, given=["nodes"])
    rounds = PairRounds(test, Memory(store, "0" * 16, pytest.fail), campaign)
    rounds.plan(find_situation(test), left_out=())
    return rounds, find_situation(test)


def play(rounds, situation, has_failed=False, problem=None):
    pair = rounds.choose(["inspect"], elapsed_s=0, has_points=False)
    if pair is not None:
        steps = parse_scenario(rounds.list_steps(situation, 10))
        rounds.note_outcome(Played(steps, problem, completed=0 if problem else len(steps)), has_failed)
    return pair and str(pair)


@pytest.fixture
def failed_store(tmp_path):
    rounds, situation = open_rounds(tmp_path, "first")
    assert [play(rounds, situation), play(rounds, situation, has_failed=True)] == [UNDISTURBED, REPEATED]
    return tmp_path


@pytest.mark.parametrize(("campaign", "expected"), [("first", None), ("second", REPEATED), (None, REPEATED)])
def test_only_its_own_campaign_avoids_a_failed_pair(failed_store, campaign, expected):
    rounds, situation = open_rounds(failed_store, campaign, seed=2)
    assert [play(rounds, situation), play(rounds, situation)] == [UNDISTURBED, expected]
    assert [gap.name for gap in rounds.list_gaps()] == ([] if expected else ["avoided action"])


def test_the_gate_waits_until_a_retry_has_come_to_the_failed_pair(failed_store):
    rounds, situation = open_rounds(failed_store, "second")
    play(rounds, situation)
    assert [gap.effect for gap in rounds.list_requests()] == [Effect.GATE_UNKNOWN]
    play(rounds, situation, problem="no update succeeded")
    assert [gap.effect for gap in rounds.list_requests()] == [Effect.GATE_UNKNOWN]
    play(rounds, situation)
    assert ([request.count for request in rounds.list_requests()], rounds.list_gaps()) == ([1], [])
    assert count_passes(failed_store) == [1]


def count_passes(store):
    return [failure.passes for failure in Memory(store, "0" * 16, pytest.fail).read().pairs.failures]


def test_retries_that_all_miss_warn_and_do_not_make_the_store_forget_the_failure(failed_store):
    rounds, situation = open_rounds(failed_store, "second")
    play(rounds, situation)
    duties = []
    for _ in range(10):
        duties.append(rounds.has_duties(["inspect"]))
        play(rounds, situation, problem="no update succeeded")
    assert duties == [True] * 3 + [False] * 7
    assert [gap.name for gap in rounds.list_gaps()] == ["missed action"]
    assert count_passes(failed_store) == [1]


def test_a_seed_that_has_failed_repeats_its_pairs_until_it_passes(tmp_path):
    def play_duties(campaign, seed, has_failed):
        rounds, situation = open_rounds(tmp_path, campaign, seed)
        played = []
        while rounds.has_duties(["inspect"]):
            played.append(play(rounds, situation))
        rounds.note_end(has_failed)
        return played

    rounds, situation = open_rounds(tmp_path, "first")
    played = [play(rounds, situation), play(rounds, situation)]
    rounds.note_end(has_failed=True)

    assert play_duties("second", seed=2, has_failed=False) == [UNDISTURBED]
    assert play_duties("second", seed=1, has_failed=True) == played == [UNDISTURBED, REPEATED]
    assert play_duties("third", seed=1, has_failed=False) == played
    assert play_duties("fourth", seed=1, has_failed=False) == [UNDISTURBED]
