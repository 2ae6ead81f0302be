"""Verdicts on locks and keys with leases: against brute force, and on the cases that define the rule."""

from itertools import count

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from splitbrain.checkers import Budget, ModelError, Operation, check
from splitbrain.checkers.history import History
from splitbrain.checkers.history.clocks import WrongClock
from splitbrain.checkers.history.history import attach_wrong_clocks
from splitbrain.checkers.models.anomaly_names import AnomalyName
from support.oracles import lease_oracle

LEASE = 100
each_model = pytest.mark.parametrize("model", lease_oracle.MODELS)
randoms = st.randoms(use_true_random=True)
_processes = count()


def at(time, f, value=None, *, lasts=1, **fields):
    end = None if fields.get("status") == "info" else time + lasts
    return Operation(f=f, value=value, process=next(_processes), call_time=time, return_time=end, **fields)


def acquire(time, owner, **fields):
    return at(time, "acquire", owner, **{"lease": LEASE, **fields})


def write(time, value, **fields):
    return at(time, "write", value, **{"lease": LEASE, **fields})


def read(time, result):
    return at(time, "read", result=result)


@each_model
@settings(max_examples=150)
@given(randoms, st.sampled_from([0, 1]))
def test_verdicts_agree_with_brute_force(model, random, margin):
    lease_oracle.compare(lease_oracle.draw_history(random, model), model, margin)


@each_model
@settings(max_examples=50)
@given(randoms)
def test_the_wing_gong_search_and_the_shortcuts_agree_too(model, random):
    operations = lease_oracle.draw_history(random, model)
    lease_oracle.compare(operations, model, engine="reference")
    lease_oracle.compare_shortcuts(operations, model)


@each_model
@settings(max_examples=50)
@given(randoms, st.integers(1, 10**9), st.integers(0, 10**18))
def test_the_verdict_depends_on_neither_the_unit_nor_the_origin_of_times(model, random, scale, origin):
    def convert(op):
        end = None if op.return_time is None else origin + op.return_time * scale
        return replace(
            op, call_time=origin + op.call_time * scale, return_time=end, lease=op.lease and op.lease * scale
        )

    operations = lease_oracle.draw_history(random, model)
    verdict = check(operations, model, lease_margin=0).verdict
    assert check(map(convert, operations), model, lease_margin=0).verdict == verdict


LOCK_CASES = {
    "a second holder within the lease": ("invalid", acquire(0, "a"), acquire(98, "b")),
    "a second holder at its end": ("valid", acquire(0, "a"), acquire(99, "b")),
    "the lease counts from the call": ("valid", acquire(0, "a", lasts=90), acquire(100, "b")),
    "the second grant may come at its return": ("valid", acquire(0, "a"), acquire(10, "b", lasts=90)),
    "a release": ("valid", acquire(0, "a"), at(5, "release", "a"), acquire(10, "b")),
    "a possible release": ("valid", acquire(0, "a"), at(5, "release", "a", status="info"), acquire(10, "b")),
    "a refused release": ("invalid", acquire(0, "a"), at(5, "release", "a", status="fail"), acquire(10, "b")),
    "a release by another owner": ("invalid", acquire(0, "a"), at(5, "release", "b")),
    "a lease need not end": ("valid", acquire(0, "a"), at(5000, "release", "a")),
    "a release by a former holder": ("invalid", acquire(0, "a"), acquire(200, "b"), at(210, "release", "a")),
    "a renewal": ("invalid", acquire(0, "a"), at(80, "renew", "a"), acquire(150, "b")),
    "the end of a renewal": ("valid", acquire(0, "a"), at(80, "renew", "a"), acquire(180, "b")),
    "a possible renewal": ("valid", acquire(0, "a"), at(80, "renew", "a", status="info"), acquire(150, "b")),
    "a renewal by a former holder": ("invalid", acquire(0, "a"), acquire(200, "b"), at(210, "renew", "a")),
    "a possible grant": ("valid", acquire(0, "a", status="info"), acquire(10, "b")),
    "a proven grant": ("invalid", acquire(0, "a", status="info"), at(5, "renew", "a"), acquire(10, "b")),
}


@pytest.mark.parametrize("case", LOCK_CASES)
def test_a_lock(case):
    verdict, *operations = LOCK_CASES[case]
    assert check(operations, "lock", lease_margin=0).verdict == verdict


@pytest.mark.parametrize(("time", "token", "verdict"), [(10, 2, "invalid"), (200, 2, "valid"), (200, 0, "invalid")])
def test_a_fenced_lock_needs_both_the_lease_and_a_greater_token(time, token, verdict):
    assert check([acquire(0, "a", result=1), acquire(time, "b", result=token)], "fenced-lock").verdict == verdict


KEY_CASES = {
    "expired": (None, write(0, 1), read(50, 1), read(100, None)),
    "not yet expired": (None, write(0, 1), read(5000, 1)),
    "deleted": (None, write(0, 1), at(5, "delete"), read(10, None)),
    "written again": (None, write(0, 1), read(200, None), write(210, 1), read(220, 1)),
    "gone early": (AnomalyName.EARLY_EXPIRY, write(0, 1), read(50, None)),
    "gone early after a renewal": (AnomalyName.EARLY_EXPIRY, write(0, 1), at(90, "renew"), read(150, None)),
    "back again": (AnomalyName.RESURRECTED_VALUE, write(0, 1), read(200, None), read(210, 1)),
    "made permanent": (AnomalyName.STALE_READ, write(0, 1), write(5, 2, lease=None), read(500, None)),
}


@pytest.mark.parametrize("case", KEY_CASES)
def test_a_key(case):
    anomaly, *operations = KEY_CASES[case]
    result = check(operations, "register")
    assert result.verdict == ("valid" if anomaly is None else "invalid")
    assert (result.violation and result.violation.anomaly) == anomaly


def test_the_counterexample_has_both_grants_and_the_time_between_them():
    earlier = [op for time in range(0, 100, 10) for op in (acquire(time, "c"), at(time + 5, "release", "c"))]
    violation = check([*earlier, acquire(1000, "a"), acquire(1036, "b"), acquire(2000, "c")], "lock").violation
    assert [op.value for op in violation.window] == ["a", "b"]
    assert violation.anomaly == AnomalyName.TWO_HOLDERS
    assert " 37 " in violation.sentence


@pytest.mark.parametrize(
    ("time", "margin", "verdict"), [(97, None, "valid"), (96, None, "invalid"), (97, 0, "invalid"), (49, 50, "valid")]
)
def test_a_lease_may_end_early_by_the_margin(time, margin, verdict):
    assert check([acquire(0, "a"), acquire(time, "b")], "lock", lease_margin=margin).verdict == verdict


def test_the_argument_gives_a_length_only_to_grants_that_have_none():
    history = [acquire(0, "a", lease=5), acquire(10, "b", lease=None), acquire(50, "c", lease=None)]
    assert [check(history, "lock", lease=length).verdict for length in (30, 60)] == ["valid", "invalid"]


@pytest.mark.parametrize(
    ("begin", "end", "offset", "verdict"),
    [
        (1010, 1020, 80, "valid"),
        (900, 1005, -80, "valid"),
        (1010, 1020, None, "valid"),
        (1010, 1020, 10, "invalid"),
        (0, 900, 80, "invalid"),
        (1200, 1300, 80, "invalid"),
        (1060, 1070, 80, "invalid"),
    ],
)
def test_a_wrong_clock_excuses_only_an_overlapped_lease_and_only_by_its_error(begin, end, offset, verdict):
    history = History.of_operations([acquire(1000, "a"), acquire(1050, "b")])
    history = attach_wrong_clocks(history, [WrongClock("n1", begin, end, offset)])
    assert check(history, "lock").verdict == verdict


@pytest.mark.parametrize("has_two_holders", [False, True])
def test_the_steps_of_the_search_grow_linearly(has_two_holders):
    def count_steps(size):
        history = []
        for time in range(0, 200 * size, 200):
            history += (
                acquire(time, "a", status="info"),
                acquire(time + 1, "b"),
                at(time + 5, "release", "b", status="info"),
            )
        history += [acquire(200 * size, "c"), acquire(200 * size + 5, "d")] * has_two_holders
        result = check(history, "lock")
        assert result.verdict == ("invalid" if has_two_holders else "valid")
        return result.steps

    assert count_steps(2000) < 5 * count_steps(500)


def test_no_budget_makes_unchecked_keys_valid():
    history = [acquire(200 * key, "a", key=key) for key in range(5)]
    history += acquire(2000, "a", key="last"), acquire(2010, "b", key="last")
    assert {check(history, "lock", budget=Budget(steps=steps)).verdict for steps in range(1, 60)} == {
        "unknown",
        "invalid",
    }


def test_an_exhausted_budget_gives_no_verdict():
    history = [acquire(200 * number, f"owner {number}") for number in range(1000)]
    assert check(history, "lock", budget=Budget(steps=10)).verdict == "unknown"


@pytest.mark.parametrize(
    ("model", "arguments"),
    [
        ("lock", {"lease": -1}),
        ("lock", {"lease_margin": "1s"}),
        ("lock", {"engine": "search"}),
        ("queue", {"lease": 1}),
    ],
)
def test_arguments_that_cannot_be_honoured_are_refused(model, arguments):
    with pytest.raises(ModelError):
        check([acquire(0, "a")] if model == "lock" else [at(0, "enqueue", 1)], model, **arguments)


def test_a_model_without_leases_does_not_call_an_expiry_a_violation():
    with pytest.raises(ModelError, match="leases"):
        check([at(0, "add", 1, lease=LEASE), read(500, [])], "set")
