"""The laws of a quota of keys, without a cluster: what the wrapper makes of a workload's generator."""

from collections import Counter
from itertools import islice
from random import Random
from types import SimpleNamespace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from splitbrain.harness.definition.builder import define
from splitbrain.harness.definition.options import Options
from splitbrain.harness.errors import UsageError
from splitbrain.harness.generator.interpreter import Completion
from splitbrain.harness.run.operations.keys import KeyScope
from splitbrain.harness.run.operations.quota import KeyQuota
from splitbrain.harness.run.operations.reuse import WithinQuota
from splitbrain.harness.workloads import WORKLOADS
from splitbrain.harness.workloads.pace import Pace
from support.samples.generator_schedule import simulate_generator

WORKERS = 6
WITH_KEYS = [name for name in WORKLOADS if WORKLOADS[name].has_independent_keys]

limits = st.sampled_from([1, 2, 5, 30])
seeds = st.integers(0, 1000)
quickly = settings(max_examples=20)


class Spy:
    """A generator that records what another has asked for, and what it is told."""

    def __init__(self, generator):
        self.asked = {}
        self.pairs = []
        self._generator = generator

    def next(self, context):
        answer, self._generator = self._generator.next(context)
        if hasattr(answer, "process"):
            assert answer.process not in self.asked
            self.asked[answer.process] = answer
        return answer, self

    def update(self, context, event):
        if event.type == "invoke":
            assert event == self.asked[event.process]
        else:
            self.pairs.append((self.asked.pop(event.process), event))
        self._generator = self._generator.update(context, event)
        return self


def create_generator(workload, first_key=0):
    """Return a generator that wants a new key for nearly every update, if the workload retires keys."""
    vars(workload).update(may_delete=True, client_can_delete=True)
    ledger = SimpleNamespace(change_count=0, is_unsettled=True)
    return workload.generator(Pace(WORKERS, 3, 200, first_key, disruptions=ledger))


def play(generator, seed, end=None):
    random = Random(seed)

    def end_at_random(event):
        return Completion(random.choice(["ok", "ok", "ok", "fail", "info"]))

    options = {"workers": WORKERS, "seed": seed, "limit": 120, "latency_ms": lambda _: random.randint(1, 30)}
    return simulate_generator(generator, end=end or end_at_random, **options).events


def play_round(name, quota, seed, end=None, history=()):
    workload = WORKLOADS[name]()
    generator = create_generator(workload, quota.next_number)
    return play(WithinQuota(generator, workload, quota, lambda: history), seed, end)


@quickly
@given(st.sampled_from(WITH_KEYS), limits, seeds)
def test_all_rounds_together_keep_to_the_quota(name, limit, seed):
    quota = KeyQuota(limit)
    events = [event for number in range(3) for event in play_round(name, quota, seed + number)]
    assert 0 < len(WORKLOADS[name]().keys(events)) <= limit


@quickly
@given(st.sampled_from(WITH_KEYS), seeds)
def test_a_quota_that_is_not_reached_changes_nothing(name, seed):
    assert play_round(name, KeyQuota(1000), seed) == play(create_generator(WORKLOADS[name]()), seed)


@quickly
@given(st.sampled_from(WITH_KEYS), limits, seeds)
def test_the_generator_gets_one_completion_for_each_operation_with_its_own_numbers(name, limit, seed):
    workload = WORKLOADS[name]()
    spy = Spy(create_generator(workload))
    play(WithinQuota(spy, workload, KeyQuota(limit), list), seed)
    assert spy.pairs
    for operation, completion in spy.pairs:
        assert (completion.f, workload.find_keys(completion)) == (operation.f, workload.find_keys(operation))


@quickly
@given(st.sampled_from(["register", "queue", "log", "set"]), limits, seeds)
def test_no_value_is_written_twice(name, limit, seed):
    quota = KeyQuota(limit)
    events = [*play_round(name, quota, seed), *play_round(name, quota, seed)]
    updates = ("write", "enqueue", "append", "add")
    values = Counter(event.value for event in events if event.type == "invoke" and event.f in updates)
    assert set(values.values()) == {1}


@quickly
@given(st.sampled_from(["register", "cas-register", "rw-register", "scan", "watch"]), limits, seeds)
def test_a_used_key_is_not_updated_while_it_cannot_be_read(name, limit, seed):
    workload = WORKLOADS[name]()
    quota = KeyQuota(limit)
    for key in range(limit):
        quota.take(key)
    events = play_round(name, quota, seed, end=lambda _: Completion("fail", error="down"))
    assert not any(workload.is_update(event) for event in events)


@quickly
@given(limits, seeds)
def test_the_first_write_of_a_number_follows_a_read_of_its_key(limit, seed):
    numbers = set()
    last_completions = {}
    for event in play_round("register", KeyQuota(limit), seed):
        if event.type != "invoke":
            last_completions[event.process] = event
        elif event.f == "write" and event.value // 1000 not in {*numbers, event.key}:
            numbers.add(event.value // 1000)
            read = last_completions[event.process]
            assert (read.f, read.type, read.key) == ("read", "ok", event.key)
    assert numbers or limit == 30


@quickly
@given(limits, seeds)
def test_locks_that_an_earlier_round_has_left_held_are_acquired_again(limit, seed):
    holders = {}

    def end(event):
        expected, following = (None, event.value) if event.f == "acquire" else (event.value, None)
        if holders.get(event.key) != expected:
            return Completion("fail", error="refused")
        holders[event.key] = following
        return Completion("ok", value=len(holders))  # a token in place of the owner

    quota = KeyQuota(limit)
    history = play_round("lock", quota, seed, end)
    events = play_round("lock", quota, seed, end, history)
    assert sum(event.f == "acquire" and event.type == "ok" for event in events) >= 5


def test_the_least_recently_assigned_key_is_used_again():
    quota = KeyQuota(3)
    assert [quota.assign(number) for number in range(7)] == [0, 1, 2, 0, 1, 2, 0]


def test_streams_stay_on_their_key():
    quota = KeyQuota(2)
    assert [{event.key for event in play_round("feed", quota, 1)} for _ in range(4)] == [{0}, {1}, {1}, {1}]


def create_scope(max_keys, workload="register", **options):
    test = define(Options(env="sim", workload=workload, **options), 1)
    environment = SimpleNamespace(origin=None, may_have_old_data=False)
    recorder = SimpleNamespace(peek=lambda first=0: [])
    return KeyScope(test, environment, test.new_workload(), recorder, max_keys)


@quickly
@given(limits, st.lists(st.integers(0, 2), min_size=30, max_size=40))
def test_iterators_share_the_unused_keys_and_then_end(limit, turns):
    scope = create_scope(limit)
    iterators = [scope.generate_unused() for _ in range(3)]
    keys = [key for turn in turns for key in islice(iterators[turn], 1)]
    assert len(keys) == len(set(keys)) == limit
    assert scope.first_key > max(keys)


@pytest.mark.parametrize(("limit", "is_apart"), [(1, False), (2, True), (5, True)])
def test_a_warm_up_has_a_key_after_all_others_are_taken(limit, is_apart):
    scope = create_scope(limit, "queue")
    keys = set(scope.generate_unused())
    idle_keys = {scope.find_idle_key(), scope.find_idle_key()}
    assert len(keys | idle_keys) == limit
    assert keys.isdisjoint(idle_keys) == is_apart


def test_a_key_gets_new_values_each_time_only_under_a_quota():
    assert create_scope(None).take_number(7) == 7
    scope = create_scope(1)
    (key,) = scope.generate_unused()
    assert len({key, scope.take_number(key), scope.take_number(key)}) == 3


@pytest.mark.parametrize(("workload", "room"), [("register", 9), ("lock", 8)])
def test_a_preload_keeps_its_keys_from_the_probes_and_leaves_one(workload, room):
    assert len(list(create_scope(10, workload, preload=room).generate_unused())) == 1
    with pytest.raises(UsageError, match=r"\A--preload.*max_keys.*\Z"):
        create_scope(10, workload, preload=room + 1)
