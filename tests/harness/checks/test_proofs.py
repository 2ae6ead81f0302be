"""What a history proves about single nodes."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from splitbrain.checkers.history import Event
from splitbrain.harness.checks.proofs import Cell
from splitbrain.harness.checks.successes import SuccessTable
from splitbrain.harness.testing.keywords import define_case

FAULT = "fault"
NODES = ("n1", "n2", "n3")


def prove(steps):
    """Return the proofs after operations that do not overlap. A step is a fault, or (node, f, key, outcome)."""
    test = define_case(seed=1, nodes=3, concurrency="3", workload="register", nemesis="none")
    rows = []
    for step in steps:
        if step == FAULT:
            rows.append({"type": "info", "process": "nemesis", "f": "start-kill"})
            continue
        node, f, key, outcome = step
        operation = {"process": NODES.index(node), "f": f, "key": key}
        rows += [{"type": "invoke", **operation}, {"type": outcome, **operation}]
    table = SuccessTable(test, test.new_workload())
    table.extend(Event(index=index, time=index, value=None, **row) for index, row in enumerate(rows))
    return table.proofs


def take_turns(f, nodes=("n1", "n2"), rounds=5, key=1):
    return [(node, f, key, "ok") for _ in range(rounds) for node in nodes]


def list_replicas(proofs, f):
    return [node for node in NODES if proofs.is_replica(f, node)]


def test_a_witness_does_not_excuse_the_other_nodes():
    with_witness = [*take_turns("write", rounds=1), ("n3", "write", 1, "fail")] * 5
    assert list_replicas(prove(with_witness), "write") == ["n1", "n2"]


def test_followers_that_refuse_updates_are_replicas_only_for_reads():
    updates = [("n1", "write", 1, "ok"), ("n2", "write", 1, "fail")]
    proofs = prove([*take_turns("read", rounds=1), *updates] * 5)
    assert list_replicas(proofs, "read") == ["n1", "n2"]
    assert list_replicas(proofs, "write") == []


@pytest.mark.parametrize(
    "steps",
    [
        pytest.param(take_turns("write", rounds=4), id="too few turns"),
        pytest.param([FAULT, *take_turns("write")], id="during a fault"),
        pytest.param([("n1", "write", 1, "ok"), ("n2", "write", 2, "ok")] * 20, id="shards"),
    ],
)
def test_some_successes_prove_nothing(steps):
    proofs = prove(steps)
    assert proofs.has_served("write", "n2")
    assert list_replicas(proofs, "write") == []


@given(st.lists(st.sampled_from(NODES), min_size=1, max_size=30))
def test_a_moving_leader_is_never_a_replica(leaders):
    steps = [(node, "write", 1, "ok" if node == leader else "fail") for leader in leaders for node in NODES]
    assert list_replicas(prove(steps), "write") == []


def read_keys(node, keys, outcome="ok"):
    return [(node, "read", key, outcome) for key in keys]


@pytest.mark.parametrize(
    ("reads", "owed"),
    [
        pytest.param(read_keys("n1", range(0, 60, 3)), [3, 4], id="any key, but none above those that it has read"),
        pytest.param(read_keys("n1", range(10)), [], id="too few keys"),
        pytest.param([*read_keys("n1", range(20)), *read_keys("n1", [20], "fail")], [], id="not the key of a shard"),
    ],
)
def test_a_replica_owes_reads_only_if_it_has_read_any_key(reads, owed):
    proofs = prove([*take_turns("read"), *reads])
    assert proofs.select_owed_reads("n1", [3, 4, 1000], max_keys=None) == owed


@pytest.mark.parametrize(
    ("steps", "owed"),
    [
        pytest.param([*take_turns("read", NODES), *read_keys("n1", [2])], [1], id="only the key that all have read"),
        pytest.param(take_turns("read"), [], id="it may move to the third node"),
        pytest.param([*take_turns("read"), *read_keys("n3", [1])], [], id="it has moved"),
        pytest.param([*take_turns("read", NODES), *read_keys("n3", [2], "fail")], [], id="other keys are sharded"),
    ],
)
def test_with_few_keys_a_replica_owes_those_that_are_on_every_node(steps, owed):
    assert prove(steps).select_owed_reads("n1", [1, 2], max_keys=None) == owed


@pytest.mark.parametrize(("is_audited", "owed"), [(True, [3]), (False, [])])
def test_a_refusal_in_an_audit_does_not_take_back_a_proof(is_audited, owed):
    proofs = prove([*take_turns("read"), *read_keys("n1", range(20))])
    if is_audited:
        proofs.note_audit()
    proofs.note_completion(Cell("read", "n1"), Event(type="fail", process=0, f="read", key=3, value=None))
    assert proofs.select_owed_reads("n1", [3], max_keys=None) == owed
