"""Lost writes and stale reads of simulated stores get different names, however the stores lag or lose data."""

from bisect import bisect_right
from random import Random

import pytest
from msgspec.structs import replace

from splitbrain.checkers import Budget, Operation, check, models
from splitbrain.checkers.anomalies.signature import find_violated_rule
from splitbrain.checkers.budget import Meter
from splitbrain.checkers.further_violations import find_all_violations
from support.plugins.sweeps import sweep

KEYS, END_MS, CUT_MS, HEAL_MS, RESTART_MS = 4, 5000, 500, 2000, 4200
FAULT_TIMES = [CUT_MS, HEAL_MS, RESTART_MS, END_MS]
CATCH_UP_MS = 100

LAGS = {
    "none": lambda now, random: now,
    "constant": lambda now, random: now - 30,
    "frozen": lambda now, random: 1000 if 1000 < now < 3000 else now,
    "cut off": lambda now, random: CUT_MS if CUT_MS < now < HEAL_MS + CATCH_UP_MS else now,
    "one replica cut off": lambda now, random: LAGS["cut off"](now, random) if random.random() < 0.4 else now,
    "one replica behind": lambda now, random: now - 200 if random.random() < 0.4 else now,
}
"""The time up to which a read sees writes."""

DATA_TYPES = {
    "register": ("write", lambda index: index, lambda values: values[-1] if values else None),
    "set": ("add", lambda index: index, list),
    "counter": ("add", lambda index: 1, sum),
}
"""The update, its argument, and the result of a read."""


def simulate_store(seed, model, lag, loss):
    """Return a history that ends with a read of each key. A store may `forget` all at a restart, or `drop` writes."""
    random, ops, now, logs = Random(seed), [], 0, [[] for _ in range(KEYS)]
    update, argument, result = DATA_TYPES[model]

    def read(key):
        visible = logs[key][: bisect_right(logs[key], (LAGS[lag](now, random), 0))]
        value = result([value for _, value in visible])
        ops.append(Operation(f="read", key=key, result=value, call_time=now, return_time=now + 1))

    while now < END_MS:
        before, now, key = now, now + 2 + random.expovariate(1 / 12), random.randrange(KEYS)
        if key == 0 and now > CUT_MS:  # workloads retire keys, and read them again only at the end
            key = 1
        if loss == "forget" and before < RESTART_MS <= now:
            logs = [[] for _ in range(KEYS)]
        if random.random() < 0.5 or RESTART_MS <= now < RESTART_MS + 60:
            read(key)
            continue
        value = argument(len(ops))
        ops.append(Operation(f=update, key=key, value=value, call_time=now, return_time=now + 1))
        if loss != "drop" or random.random() > 0.05:
            logs[key].append((now, value))
    for key in range(KEYS):
        now += 5
        read(key)
    return ops


def find_rules(ops, model):
    violations, is_complete = find_all_violations(check(ops, model), Meter(Budget()), FAULT_TIMES)
    assert is_complete
    return {find_violated_rule(violation).rule for violation in violations}


SEEDS = sweep(range(6), few=1)
LAGGING = [lag for lag in LAGS if lag != "none"]


@pytest.mark.rotated
@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("model", DATA_TYPES)
@pytest.mark.parametrize("lag", LAGGING)
def test_a_store_that_only_lags_loses_nothing(lag, model, seed):
    assert find_rules(simulate_store(seed, model, lag, None), model) == {"stale read"}


@pytest.mark.rotated
@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("model", DATA_TYPES)
@pytest.mark.parametrize("lag", LAGS)
def test_no_lag_hides_that_a_restart_loses_everything(lag, model, seed):
    assert find_rules(simulate_store(seed, model, lag, "forget"), model) & {"lost write", "lost element"}


@pytest.mark.rotated
@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("lag", LAGS)
def test_no_lag_hides_that_a_set_drops_elements(lag, seed):
    assert "lost element" in find_rules(simulate_store(seed, "set", lag, "drop"), "set")


def reads_of_a_bank(*balances):
    return [
        Operation(f="read", result={"a": balance, "b": 1}, call_time=10 * index, return_time=10 * index + 1)
        for index, balance in enumerate(balances)
    ]


@pytest.mark.parametrize(
    ("balances", "expected"),
    [
        ([9, 8, 9], {"wrong total"}),
        ([9, 9, 8], {"wrong total"}),
        ([9, 8, 8, 9, 8, 8], {"wrong total"}),
        ([9, 8, 8], {"lost write"}),
        ([9, "\0\0\0\0", 9], {"unexpected value"}),
        ([9, 8, 9, "\0\0\0\0", 9, 7, 7, 7], {"wrong total", "unexpected value", "lost write"}),
    ],
)
def test_a_bank_that_loses_money_differs_from_one_that_shows_half_a_transfer(balances, expected):
    assert find_rules(reads_of_a_bank(*balances), models.bank(10)) == expected


def test_a_negative_balance_does_not_hide_a_loss():
    ops = reads_of_a_bank(9.5, 9.5, 8, 8)
    ops[1] = replace(ops[1], result={"a": 11.5, "b": -1})
    assert find_rules(ops, models.bank(10.5)) == {"no order explains it", "lost write"}


def test_a_register_that_ignores_more_writes_than_are_compared_loses_them():
    ops = [Operation(f="write", value=0, call_time=0, return_time=1)]
    for value in range(1, 500):
        ops.append(Operation(f="write", value=value, call_time=10 * value, return_time=10 * value + 1))
        ops.append(Operation(f="read", result=0, call_time=10 * value + 5, return_time=10 * value + 6))
    assert find_rules(ops, "register") == {"lost write"}


@pytest.mark.parametrize(("last_read", "expected"), [(3, "stale read"), (None, "lost write")])
def test_a_write_is_not_lost_if_a_value_that_was_built_on_it_is_read_later(last_read, expected):
    ops = [
        Operation(process=0, f="write", value=1, call_time=0, return_time=1),
        Operation(process=1, f="read", result=None, call_time=10, return_time=HEAL_MS + 1),  # of a paused node
        Operation(process=0, f="cas", value=(1, 2), call_time=20, return_time=21),
        Operation(process=0, f="cas", value=(2, 3), call_time=30, return_time=31),
        Operation(process=0, f="read", result=last_read, call_time=HEAL_MS + 10, return_time=HEAL_MS + 11),
    ]
    assert find_rules(ops, "cas-register") == {expected}


@pytest.mark.parametrize(("last_update", "expected"), [([("erase", None)], "lost write"), ([], "stale read")])
def test_a_value_that_an_erase_restores_does_not_come_from_a_second_copy(last_update, expected):
    steps = [("write", 1), ("read", None), ("read", None), ("write", 2), ("read", 2), *last_update, ("read", None)]
    ops = [
        Operation(f=f, call_time=time, return_time=time + 1, **{"result" if f == "read" else "value": value})
        for time, (f, value) in zip([0, *range(HEAL_MS + 500, RESTART_MS, 100)], steps, strict=False)
    ]
    assert expected in find_rules(ops, "register")
