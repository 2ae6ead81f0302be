"""Workloads leave alone what a fault may have harmed. Operations succeed at once, and each test plays the ledger."""

from collections import Counter, defaultdict
from random import Random
from types import SimpleNamespace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from splitbrain import simulate
from splitbrain.harness.generator import Later
from splitbrain.harness.generator.interpreter import Completion, Interpreter
from splitbrain.harness.workloads import WORKLOADS
from splitbrain.harness.workloads.pace import Pace
from splitbrain.harness.workloads.retirement import MAX_UNSETTLED_KEYS

READABLE = ["register", "cas-register", "counter", "scan", "rw-register"]
RETIRING = [*READABLE, "queue", "total-queue", "at-least-once-queue", "lock"]


class Clients:
    def __init__(self, name, seed=1):
        self.ledger = SimpleNamespace(change_count=0, is_unsettled=False)
        self._workload = WORKLOADS[name]()
        self._interpreter = Interpreter(6, {"generator": Random(seed), "clients": Random(seed)})
        self._interpreter.begin(self._workload.generator(Pace(6, 3, 100, disruptions=self.ledger)))
        self._now_ns = 0

    def perform(self, count):
        """Return at least that many accesses to keys."""
        accesses = []
        while len(accesses) < count:
            step = self._interpreter.next(self._now_ns)
            if isinstance(step, Later):
                self._now_ns = step.time_ns
                continue
            self._interpreter.complete(step, Completion("ok"), self._now_ns)
            for f, key, value in step.value if step.f == "txn" else [(step.f, step.key, step.value)]:
                is_update = f not in ("r", "select", *self._workload.reads)
                accesses.append(SimpleNamespace(f=f, key=key, value=value, is_update=is_update))
        return accesses


def list_updated(accesses):
    return [access.key for access in accesses if access.is_update]


@pytest.mark.parametrize("name", RETIRING)
@settings(max_examples=10)
@given(seed=st.integers(0, 1000))
def test_after_a_change_only_one_old_key_is_updated_and_only_after_a_read(name, seed):
    clients = Clients(name, seed)
    old = set(list_updated(clients.perform(100)))
    clients.ledger.change_count += 1
    later = clients.perform(300)
    revisited = [key for key in list_updated(later) if key in old]
    assert len(revisited) == 1
    if name in READABLE:
        first_access = next(access for access in later if access.key in revisited)
        assert not first_access.is_update


@pytest.mark.parametrize("name", READABLE)
def test_retired_keys_are_still_read(name):
    clients = Clients(name)
    old = set(list_updated(clients.perform(100)))
    clients.ledger.change_count += 1
    later = clients.perform(1000)
    only_read = {access.key for access in later}.difference(list_updated(later))
    assert old & only_read


@pytest.mark.parametrize("name", RETIRING)
def test_a_calm_cluster_gets_both_busy_keys_and_keys_with_one_update(name):
    counts = Counter(list_updated(Clients(name).perform(600))).values()
    assert min(counts) == 1
    assert max(counts) > 20


@pytest.mark.parametrize("name", ["register", "queue", "rw-register"])
def test_an_unsettled_cluster_gets_one_update_per_key_on_a_bounded_number_of_keys(name):
    clients = Clients(name)
    clients.ledger.is_unsettled = True
    updated = list_updated(clients.perform(4 * MAX_UNSETTLED_KEYS))
    assert len(set(updated[:500])) == 500
    assert len(set(updated)) < 1.1 * MAX_UNSETTLED_KEYS < len(updated)


@pytest.mark.parametrize("name", ["register", "set", "queue", "log", "list-append", "rw-register", "predicate"])
def test_no_two_keys_get_the_same_value(name):
    keys_by_value = defaultdict(set)
    accesses = Clients(name).perform(600)
    for access in accesses:
        if access.is_update and access.value is not None:
            keys_by_value[access.value].add(access.key)
    assert len(set(list_updated(accesses))) > 1
    assert {len(keys) for keys in keys_by_value.values()} == {1}


def test_the_last_name_that_a_watched_directory_got_rests_after_a_change():
    def list_names(accesses):
        return [access.value[0] for access in accesses if access.is_update]

    clients = Clients("watch")
    last = list_names(clients.perform(100))[-1]
    clients.ledger.change_count += 1
    assert last not in list_names(clients.perform(100))
    assert last in list_names(clients.perform(500))


@pytest.mark.parametrize("name", ["queue", "total-queue", "lock"])
def test_every_node_is_asked_about_a_key_that_cannot_be_read(name):
    options = {"nodes": 3, "nemesis": "kill", "interval": 1, "time_limit": 2, "rate": 30}
    run = simulate(seed=1, workload=name, **options)
    run.assert_valid()
    faults = [event.index for event in run.events if event.process == "nemesis"]
    stored = {event.key for event in run.events[: faults[0]] if event.type == "ok"}
    final = [event for event in run.events[faults[-1] :] if event.f in ("dequeue", "acquire")]
    assert stored
    for key in stored:
        assert {run.test.find_node(event.process) for event in final if event.key == key} == set(run.test.nodes)
