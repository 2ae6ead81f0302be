"""Long histories of locks and queues are explained by their last operations, and no deletion makes a violation."""

from random import Random

import pytest
from msgspec.structs import replace

from splitbrain.checkers import History, Operation, check, models
from splitbrain.checkers.linearizability.counterexample.minimize import has_pairs, match_pairs
from splitbrain.checkers.models import ILLEGAL

LOCKS = ("mutex", "lock")
QUEUES = ("queue", "priority-queue", "unordered-queue")


def correct(name, random, count, values=(1, 2), unfinished=0.0, reach=4):
    """Return operations that took effect one after the other, each somewhere in a random interval."""
    model = models.get(name)
    state, operations = model.initial, []
    while len(operations) < count:
        f, now = random.choice(sorted(model.operations)), len(operations)
        said = {"result": random.choice((*values, None))} if f == "dequeue" else {"value": random.choice(values)}
        call, back = now - random.random() * reach, now + random.random() * reach
        one = Operation(f=f, **said, process=now, call_time=call, return_time=back)
        if (after := model.step(state, one)) is not ILLEGAL:
            state, is_lost = after, random.random() < unfinished
            operations.append(replace(one, status="info", result=None, return_time=None) if is_lost else one)
    return operations


@pytest.mark.integration
@pytest.mark.parametrize(("name", "values"), [*((name, (1, 2)) for name in LOCKS + QUEUES), ("queue", (1, None))])
def test_a_valid_history_stays_valid_without_any_number_of_its_first_pairs(name, values):
    for seed in range(150):
        history = History.of_operations(correct(name, Random(seed), 10, values, 0.2, reach=1 + seed % 4))
        pairs, unpaired = match_pairs(history, models.get(name))
        for count in range(1, len(pairs) + 1):
            rest = history.part(sorted(set(unpaired).union(*pairs[count:])))
            assert check(rest, name, engine="reference").verdict != "invalid", seed


@pytest.mark.parametrize(("name", "initial"), [("stack", None), ("fenced-lock", None), ("lock", "a"), ("queue", [1])])
def test_nothing_is_paired_where_the_nth_take_need_not_undo_the_nth_put(name, initial):
    assert not has_pairs(models.get(name, initial))


@pytest.mark.parametrize("name", LOCKS + QUEUES)
def test_one_take_too_many_at_the_end_of_a_long_history_has_a_short_window(name):
    put, take = [{"f": f, "value": 1} for f in ("acquire", "release")]
    if name in QUEUES:
        put, take = {"f": "enqueue", "value": 1}, {"f": "dequeue", "result": 1}
    steps = [put, take] * 1000 + [take]
    operations = [Operation(**step, call_time=2 * at, return_time=2 * at + 1) for at, step in enumerate(steps)]
    violation = check(operations, name).violation
    assert len(violation.window) == 3
    assert violation.blocked.call_time == 4000
