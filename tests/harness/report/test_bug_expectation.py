"""The rules of a reproducer accept whatever a correct system answers, and know what a faulty one has lost."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from splitbrain import simulate
from splitbrain.checkers.budget import Budget
from splitbrain.checkers.history import History, Operation
from splitbrain.checkers.result import Verdict
from splitbrain.harness.report.bug.expectation import KeyHistory, choose_question, list_answers, split_by_key
from splitbrain.harness.report.bug.support.answers import Answer, extract_content
from splitbrain.harness.workloads import WORKLOADS

CRASH = 100


def operation(f, value=None, result=None, at=0, lasts=1, status="ok", process=0):
    end = None if status == "info" else at + lasts
    return Operation(
        f=f, key=1, value=value, result=result, status=status, process=process, call_time=at, return_time=end
    )


def find_problems(workload, operations, value):
    call, expectation = choose_question(WORKLOADS.find(workload)(), KeyHistory(1, operations, CRASH, CRASH))
    return expectation.find_problems(Answer(extract_content(call.form, value)))


def check(workload, operations):
    return WORKLOADS.find(workload)().check(History.of_operations(operations), Budget(seconds=30)).verdict


@st.composite
def histories(draw, *kinds):
    """Draw overlapping operations before the crash. Each update has a value of its own."""
    operations = []
    for number in range(1, draw(st.integers(1, 6))):
        f = draw(st.sampled_from(kinds))
        status = draw(st.sampled_from(["ok", "ok", "info", "fail"]))
        timing = {"at": draw(st.integers(0, 12)), "lasts": draw(st.integers(1, 4)), "status": status, "process": number}
        if f in ("read", "dequeue"):
            operations.append(operation(f, result=draw(st.integers(1, 5)) if status == "ok" else None, **timing))
        else:
            operations.append(operation(f, None if f == "erase" else number, **timing))
    return operations


ELEMENTS = st.lists(st.integers(1, 5), max_size=4)


@pytest.mark.parametrize(
    ("workload", "kinds", "answers"),
    [
        ("register", ["write", "erase", "read"], st.none() | st.integers(1, 5)),
        ("counter", ["add", "read"], st.integers(0, 12)),
        ("set", ["add"], ELEMENTS),
    ],
    ids=["register", "counter", "set"],
)
@given(data=st.data())
def test_the_checker_confirms_each_wrong_read(workload, kinds, answers, data):
    operations = data.draw(histories(*kinds))
    value = data.draw(answers)
    if find_problems(workload, operations, value):
        assert check(workload, [*operations, operation("read", result=value, at=CRASH)]) is Verdict.INVALID


@pytest.mark.parametrize("workload", ["total-queue", "at-least-once-queue"])
@given(operations=histories("enqueue", "dequeue"), drained=ELEMENTS)
def test_the_checker_confirms_each_wrong_drain(workload, operations, drained):
    drain = [operation("dequeue", result=value, at=CRASH + 2 * index) for index, value in enumerate([*drained, None])]
    if find_problems(workload, operations, drained):
        assert check(workload, [*operations, *drain]) is Verdict.INVALID


@pytest.mark.parametrize(
    ("workload", "operations", "right", "wrong"),
    [
        ("register", [operation("write", 1), operation("write", 2, at=5), operation("write", 3, at=200)], [2], [1, 3]),
        ("register", [operation("write", 2, status="info"), operation("read", result=2, at=5)], [2], [None]),
        ("register", [operation("write", 1), operation("erase", at=5)], [None], [1]),
        ("eventual-register", [operation("write", 1), operation("write", 2, at=5)], [1, 2], [None]),
        ("set", [operation("add", 1), operation("add", 2), operation("remove", 2, at=5)], [[1]], [[], [1, 2], [1, 1]]),
        ("counter", [operation("add", 1), operation("add", 1, status="info")], [1, 2], [None, 3]),
        ("queue", [operation("enqueue", 1)], [[1]], [[], [1, 1]]),
        ("log", [operation("append", "a")], [[[0, "a"]]], [[]]),
        ("bank", [], [{"a": 1, "b": -1}], [{"a": 1}]),
        (
            "scan",
            [operation("put-many", [["a", "x"], ["b", "y"]]), operation("delete", "b", at=5)],
            [{"items": [["a", "x", 1]]}],
            [{"items": []}, {"items": [["a", "x", 1], ["b", "y", 1]]}],
        ),
    ],
)
def test_each_rule_tells_right_from_wrong(workload, operations, right, wrong):
    assert [value for value in (*right, *wrong) if find_problems(workload, operations, value)] == wrong


@pytest.mark.slow
@pytest.mark.parametrize("name", ["cas-register", "set-full", "counter", "list-append", "rw-register"])
def test_every_read_of_a_correct_system_is_accepted(name):
    run = simulate(seed=1, nodes=3, workload=name, nemesis="partition,kill", interval=1, time_limit=3, rate=100)
    run.assert_valid()
    workload = run.test.new_workload()
    strict = 0
    for key, operations in split_by_key(workload, History.of_events(run.events)).items():
        for op in operations:
            call, expectation = choose_question(
                workload, KeyHistory(key, operations, op.call_time, op.return_time or 0)
            )
            assert not any(map(expectation.find_problems, list_answers(call, [op])))
            strict += bool(expectation.find_problems(Answer(None)))
    assert strict > 10


def test_a_feed_and_a_workload_with_its_own_check_have_no_rule():
    class Lenient(WORKLOADS.find("register")):
        def check(self, history, budget):
            raise NotImplementedError

    for workload in (Lenient, WORKLOADS.find("feed")):
        assert choose_question(workload(), KeyHistory(1, [], 0, 0)) is None
