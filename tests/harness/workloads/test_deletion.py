"""Deletes cover up no loss. Operations overlap, and some fail or are indeterminate."""

from collections import defaultdict
from random import Random
from types import SimpleNamespace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from splitbrain.checkers.history import Event
from splitbrain.harness.generator import Later
from splitbrain.harness.generator.interpreter import Completion, Interpreter
from splitbrain.harness.workloads import WORKLOADS
from splitbrain.harness.workloads.pace import Pace

NAMES = ["register", "cas-register", "eventual-register", "set", "set-full"]
DELETES = ("erase", "remove")


def apply(state, operation):
    key = operation.key
    if operation.f == "read":
        return Completion("ok", value=state.get(key))
    if operation.f == "cas":
        if state.get(key) != operation.value[0]:
            return Completion("fail", error="mismatch")
        state[key] = operation.value[1]
    elif operation.f in ("add", "remove"):
        state[key] = sorted({*state.get(key, ())} ^ {operation.value})
    else:
        state[key] = operation.value
    return Completion("ok")


def generate(name, seed, *, loses_all=False, **attributes):
    workload = WORKLOADS[name]()
    assert workload.varies_data
    vars(workload).update({"may_delete": True, "client_can_delete": True, **attributes})
    ledger = SimpleNamespace(change_count=0, is_unsettled=False)
    interpreter = Interpreter(6, {"generator": Random(seed), "clients": Random(seed)})
    interpreter.begin(workload.generator(Pace(6, 3, 100, disruptions=ledger)))
    random = Random(f"{seed}/store")
    state = {}
    events = []
    pending = []
    now_ns = 0
    while len(events) < 1500:
        step = interpreter.next(now_ns)
        if isinstance(step, Event):
            events.append(step)
            pending.append(step)
            continue
        if isinstance(step, Later):
            now_ns = step.time_ns
        while pending and random.random() < 0.7:
            operation = pending.pop(random.randrange(len(pending)))
            if random.random() < 0.1:
                completion = Completion("fail" if operation.f == "read" else random.choice(["fail", "info"]))
            else:
                completion = apply({} if loses_all else state, operation)
            events.append(interpreter.complete(operation, completion, now_ns))
            ledger.change_count += random.random() < 0.01
    return events


def group_updates(events):
    """Return the events of the updates of each register or element."""
    groups = defaultdict(list)
    for event in events:
        if event.f != "read":
            groups[event.key, event.value if event.f in ("add", "remove") else None].append(event)
    return list(groups.values())


@pytest.mark.parametrize(("name", "consistency"), [*((name, None) for name in NAMES), ("set", "eventual")])
@settings(max_examples=5)
@given(seed=st.integers(0, 1000))
def test_a_delete_follows_a_read_and_nothing_follows_an_indeterminate_one(name, consistency, seed):
    consistency = consistency or WORKLOADS[name].consistency
    events = generate(name, seed, consistency=consistency)
    groups = group_updates(events)
    deleted = [group for group in groups if any(event.f in DELETES for event in group)]
    assert 0 < len(deleted) < 0.75 * len(groups)
    for group in deleted:
        assert {event.type for event in group[::2]} == {"invoke"}
        assert "invoke" not in [event.type for event in group[1::2]]
        assert "info" not in [event.type for event in group[:-1]]
        for previous, update in zip(group[1::2], group[2::2], strict=False):
            between = [event for event in events[previous.index : update.index] if event.key == update.key]
            readers = {event.process for event in between if event.f == "read" and event.type == "ok"}
            assert readers
            if consistency:
                assert update.process == previous.process
                assert update.process in readers


@pytest.mark.parametrize("name", NAMES)
def test_what_is_lost_is_not_deleted(name):
    assert not [event for event in generate(name, 1, loses_all=True) if event.f in DELETES]


@pytest.mark.parametrize("name", NAMES)
def test_a_client_without_deletes_gets_the_operations_that_it_always_got(name):
    assert generate(name, 1, client_can_delete=False) == generate(name, 1, may_delete=False)


def test_some_registers_are_written_again():
    series = {tuple(event.f for event in group[::2]) for group in group_updates(generate("register", 1))}
    assert {("write", "erase"), ("write", "erase", "write")} <= series


def test_a_subclass_with_its_own_check_gets_no_deletes():
    class Mine(WORKLOADS["register"]):
        is_auditable = True

        def check(self, history, budget):
            return super().check(history, budget)

    assert not Mine.varies_data
    assert "erase" not in Mine.operation_names()
