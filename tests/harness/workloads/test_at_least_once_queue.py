"""The workload `at-least-once-queue`: its verdicts, its count of redeliveries, and when its drain ends."""

from __future__ import annotations

import re

import pytest

from splitbrain import Event
from splitbrain.checkers import Budget, History
from splitbrain.checkers.models.anomaly_names import AnomalyName
from splitbrain.harness.checks.observations import RunObservations
from splitbrain.harness.testing.keywords import define_case
from splitbrain.harness.workloads.queue import AtLeastOnceQueue
from support.samples.observations import judge_run


def put(value, status="ok", key=0):
    return "enqueue", key, value, status, value


def got(value, status="ok", key=0):
    return "dequeue", key, None, status, value


EMPTY, UNANSWERED, REFUSED = got(None), got(None, "info"), got(None, "fail")


def events_of(rows):
    return [
        Event(index=2 * turn + step, time=2 * turn + step, type=kind, process=turn, f=f, key=key, value=value)
        for turn, (f, key, argument, status, result) in enumerate(rows)
        for step, (kind, value) in enumerate([("invoke", argument), (status, result)])
    ]


def check(*rows):
    return AtLeastOnceQueue().check(History.of_events(events_of(rows)), Budget())


@pytest.mark.parametrize(
    ("rows", "verdict"),
    [
        ([put(0), put(1), got(1), got(0), got(1), EMPTY], "valid"),
        ([put(1), EMPTY, got(1), EMPTY], "valid"),
        ([put(1, "info"), put(2, "info"), put(3, "fail"), got(1), EMPTY], "valid"),
        ([put(1), UNANSWERED, EMPTY], "unknown"),
        ([], "unknown"),
        ([put(1), put(2), got(1)], "unknown"),
        ([EMPTY, put(1)], "unknown"),
        ([put(1), UNANSWERED], "unknown"),
        ([put(1), EMPTY, REFUSED], "unknown"),
    ],
)
def test_what_a_correct_queue_may_do_is_not_invalid(rows, verdict):
    assert check(*rows).verdict == verdict


@pytest.mark.parametrize(
    ("rows", "anomaly"),
    [
        ([put(1), EMPTY], AnomalyName.LOST_ELEMENT),
        ([put(1), put(2), got(1), got(1), EMPTY], AnomalyName.LOST_ELEMENT),
        ([put(1), put(2), UNANSWERED, EMPTY], AnomalyName.LOST_ELEMENT),
        ([put(1), REFUSED, got(None, "info", key=1), EMPTY], AnomalyName.LOST_ELEMENT),
        ([put(1), got(2)], AnomalyName.UNEXPECTED_VALUE),
        ([put(1, "fail"), got(1), EMPTY], AnomalyName.UNEXPECTED_VALUE),
    ],
)
def test_lost_and_unexpected_elements_are_invalid(rows, anomaly):
    result = check(*rows)
    assert (result.verdict, result.violation.anomaly, result.operations) == ("invalid", anomaly, len(rows))


@pytest.mark.parametrize("count", [0, 1, 2])
def test_the_result_counts_each_redelivered_element_once(count):
    rows = [row for key in range(3) for row in [put(7, key=key), *[got(7, key=key)] * (3 if key < count else 1)]]
    assert re.findall(r"\d+", check(*rows).reason)[-1] == str(count)


@pytest.mark.parametrize(
    ("main", "final", "is_done"),
    [
        ([put(1)], [EMPTY], False),  # a dead consumer may hold it
        ([put(1)], [EMPTY, got(1)], False),
        ([put(1)], [EMPTY, got(1), EMPTY], True),
        ([put(1), got(1), EMPTY], [], False),
        ([put(1), UNANSWERED], [EMPTY], False),  # that dequeue's consumer may hold it
        ([put(1, "info")], [EMPTY], True),
    ],
)
def test_the_drain_waits_for_missing_elements(main, final, is_done):
    workload, events = AtLeastOnceQueue(), events_of([*main, *final])
    keys, final_events = workload.keys(events[: 2 * len(main)]), events[2 * len(main) :]
    assert workload.unserved(keys, final_events) == ([] if is_done else [0])
    assert workload.starved(keys, final_events) == ([] if final else [0])  # a loss is no failure to recover


@pytest.mark.parametrize(
    ("events", "is_invalid"),
    [
        (events_of([put(1), EMPTY]), False),
        (events_of([EMPTY]), False),
        (events_of([put(1), got(1), got(1)]), False),
        ([event for event in events_of([put(1), got(1)]) if event.index != 1], False),  # the enqueue is pending
        (events_of([put(1, "fail"), got(1)]), True),
    ],
)
def test_a_prefix_is_invalid_only_for_an_unexpected_element(events, is_invalid):
    result = AtLeastOnceQueue().check_prefix(History.of_events(events), Budget())
    assert (result.verdict == "invalid") is is_invalid


@pytest.mark.parametrize("workload", ["total-queue", "at-least-once-queue"])
@pytest.mark.parametrize(("last", "verdict"), [(EMPTY, "unknown"), (got(2), "invalid")])
def test_a_run_that_was_aborted_before_its_drain_shows_no_loss(workload, last, verdict):
    test, events = define_case(seed=1, workload=workload), events_of([put(1), last])
    assert judge_run(test, RunObservations(failure="n1 is gone"), events).verdict == verdict
