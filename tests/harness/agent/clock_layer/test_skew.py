"""Laws of the arithmetic of a skewed clock."""

from __future__ import annotations

from hypothesis import given, settings
from hypothesis import strategies as st

from splitbrain.harness.agent.clock_layer.skew import DRIFT_UNIT, Skew

quickly = settings(max_examples=100, derandomize=True, database=None)
drifts = st.integers(DRIFT_UNIT // 10, 10 * DRIFT_UNIT).map(lambda rate: rate - DRIFT_UNIT)
large_times = st.integers(0, 2**62)


@quickly
@given(st.builds(Skew, st.integers(0, 50), st.integers(-50, 50), drifts, st.integers(0, 9)), st.data())
def test_a_deadline_becomes_the_first_time_at_which_the_clock_shows_it(skew, data):
    now, deadline = data.draw(st.integers(0, 100)), data.draw(st.integers(0, 200))
    first = next(time for time in range(now, 10_000) if skew.show(time) >= deadline)
    assert max(now, skew.translate_deadline(deadline, now)) == first


@quickly
@given(st.builds(Skew, large_times, st.integers(-(2**61), 2**61), drifts, st.just(0)), large_times, large_times)
def test_translation_is_exact_for_large_times(skew, deadline, now):
    true_deadline = skew.translate_deadline(deadline, now)
    assert skew.show(true_deadline - 1) < deadline <= skew.show(true_deadline)


def test_a_strobe_starts_with_the_wrong_time():
    skew = Skew(start_ns=10, offset_ns=100, strobe_ns=2)
    assert [skew.show(time) - time for time in range(10, 16)] == [100, 100, 0, 0, 100, 100]
