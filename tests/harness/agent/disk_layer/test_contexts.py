"""Contexts tell apart the calls with one label, and are the same whenever the program does the same."""

import pytest

from splitbrain.harness.agent.disk_layer.contexts import Contexts
from splitbrain.harness.agent.disk_layer.labels import make_template

APPEND = ["write log", "sync log"]
TREATMENTS = [
    ["unlink part.{}"],
    ["truncate part.{}"],
    ["unlink part.{}", "syncdir ."],
    ["create part.{}.tmp", "write part.{}.tmp", "sync part.{}.tmp", "rename part.{}.tmp", "syncdir ."],
    ["create new", "rename new"],
]


def treat(treatment, files):
    return [call.format(number) for number in range(files) for call in treatment]


def advance(contexts, call, thread=1):
    """Return the label and the context of a call such as `unlink part.1`."""
    operation, path = call.split()
    label = f"{operation} {make_template(path.encode())}"
    return label, contexts.advance(thread, label, path.encode())


def follow(calls):
    contexts = Contexts()
    return [advance(contexts, call) for call in calls]


@pytest.mark.parametrize("treatment", TREATMENTS)
def test_each_call_of_a_cycle_has_its_own_context_and_has_it_again_in_the_next(treatment):
    cycle = [*treat(treatment, 5), *APPEND]
    calls = follow([*APPEND, *cycle, *cycle])[len(APPEND) :]
    assert len(set(calls)) == len(cycle)
    assert calls[: len(cycle)] == calls[len(cycle) :]


@pytest.mark.parametrize("treatment", TREATMENTS)
def test_an_endless_series_of_files_has_no_new_contexts(treatment):
    assert set(follow(treat(treatment, 100))) == set(follow(treat(treatment, 10)))


def test_appends_are_alike_in_every_segment_of_a_log():
    appends = ["write log.{}", "sync log.{}"] * 3
    assert follow(treat(appends, 1))[-2:] == follow(treat(appends, 2))[-2:]


def test_the_calls_of_another_thread_make_no_difference():
    calls = treat(TREATMENTS[0], 3)
    contexts = Contexts()
    for call, expected in zip(calls, follow(calls), strict=True):
        assert advance(contexts, call) == expected
        advance(contexts, "write log", thread=2)


def test_a_process_for_each_call_is_like_one_thread():
    calls = treat(TREATMENTS[0], 300)
    contexts = Contexts()
    assert [advance(contexts, call, thread) for thread, call in enumerate(calls)] == follow(calls)
