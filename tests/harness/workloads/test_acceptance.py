"""Writers compete at the nodes that accept their key."""

from collections import defaultdict
from random import Random

import pytest
from msgspec.structs import replace

from splitbrain.harness.generator import Context
from splitbrain.harness.workloads import WORKLOADS
from splitbrain.harness.workloads.pace import Pace

NODE_COUNT = 3
WORKERS = 6


def play(name, follows_acceptance, accepts):
    """Return the updates among the first operations. They fail unless `accepts(node, key)`."""
    workload = WORKLOADS.find(name)()
    pace = Pace(WORKERS, NODE_COUNT, rate=1000, is_update=workload.is_update if follows_acceptance else None)
    generator = workload.generator(pace)
    random = Random(1)
    updates = []
    for second in range(600):
        context = Context(second * 10**9, WORKERS, tuple(range(WORKERS)), random, defaultdict(lambda: random))
        invocation, generator = generator.next(context)
        outcome = "ok" if accepts(invocation.process % NODE_COUNT, invocation.key) else "fail"
        for event in (invocation, replace(invocation, type=outcome)):
            generator = generator.update(context, event)
        if workload.is_update(invocation):
            updates.append(replace(invocation, type=outcome))
    return updates


def count_writers(updates):
    """Return for each key how many clients have had an update accepted."""
    writers = defaultdict(set)
    for update in updates:
        if update.type == "ok":
            writers[update.key].add(update.process)
    return {len(processes) for processes in writers.values()}


def is_leader(node, key):
    return node == 0


def is_owner(node, key):
    return node == (key or 0) % NODE_COUNT


@pytest.mark.parametrize("accepts", [is_leader, is_owner])
@pytest.mark.parametrize("name", ["register", "counter", "bank", "list-append"])
def test_both_clients_of_the_accepting_node_write(name, accepts):
    assert count_writers(play(name, False, accepts)) == {1}
    assert count_writers(play(name, True, accepts)) == {2}


def test_nodes_that_refuse_are_still_asked():
    *_, late = (update for update in play("bank", True, is_leader) if update.type == "fail")
    assert late.time > 500 * 10**9


def test_nothing_changes_while_all_nodes_accept():
    assert play("register", True, lambda *_: True) == play("register", False, lambda *_: True)
