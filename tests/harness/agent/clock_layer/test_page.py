"""The stub's machine code, run in this process with a true clock that the test controls."""

from __future__ import annotations

import ctypes
import math
import platform
import time

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from splitbrain.harness.agent.clock_layer.page import MONOTONIC, REALTIME, SharedPage
from splitbrain.harness.agent.clock_layer.skew import NS_PER_S

pytestmark = pytest.mark.skipif(platform.machine() != "x86_64", reason="the clock layer needs x86-64")
NS_PER_MS = 10**6


class Clocks:
    def __init__(self):
        self._true_ns = 0
        self._callback = ctypes.CFUNCTYPE(ctypes.c_int, ctypes.c_int, ctypes.POINTER(ctypes.c_int64))(self._tell_time)
        self.page = SharedPage(True, ctypes.cast(self._callback, ctypes.c_void_p).value)

    def _tell_time(self, _clock, result):
        result[0], result[1] = divmod(self._true_ns, NS_PER_S)
        return 0

    def read(self, clock, elapsed_ns):
        """Return the true time so long after the clock was set, and what the stub shows then."""
        self._true_ns = self.page.current.skews[clock].start_ns + elapsed_ns
        seconds, nanoseconds = self.page.read_for_node(clock)
        return self._true_ns, seconds * NS_PER_S + nanoseconds


@pytest.fixture(scope="module")
def shared_clocks():
    return Clocks()


@pytest.mark.integration
@settings(max_examples=100, derandomize=True, database=None)
@given(st.floats(-1e14, 1e14), st.floats(0.01, 100), st.just(0) | st.floats(0.001, 1e4), st.integers(-(10**7), 10**15))
def test_the_stub_and_the_daemon_compute_the_same_time(shared_clocks, offset_ms, rate, strobe_ms, elapsed_ns):
    shared_clocks.page.set_clock(offset_ms, rate, strobe_ms)
    true_ns, shown_ns = shared_clocks.read(REALTIME, elapsed_ns)
    assert 0 < shown_ns == shared_clocks.page.current.skews[REALTIME].show(true_ns)
    evidence = shared_clocks.page.read_evidence()
    assert (evidence["wall_reads"], evidence["shown_ns"], evidence["off_ns"]) == (1, shown_ns, shown_ns - true_ns)


def test_the_evidence_of_a_strobe_is_the_last_wrong_read():
    clocks = Clocks()
    clocks.page.set_clock(offset_ms=500, strobe_ms=10)
    clocks.read(REALTIME, 15 * NS_PER_MS)
    assert clocks.page.read_evidence()["off_ns"] == 0
    _, wrong_ns = clocks.read(REALTIME, 25 * NS_PER_MS)
    clocks.read(REALTIME, 35 * NS_PER_MS)
    evidence = clocks.page.read_evidence()
    assert (evidence["wall_reads"], evidence["shown_ns"], evidence["off_ns"]) == (3, wrong_ns, 500 * NS_PER_MS)


def test_a_rate_that_is_published_late_does_not_turn_the_monotonic_clock_back():
    clocks = Clocks()
    clocks.page.set_clock(rate=5)
    _, before_ns = clocks.read(MONOTONIC, 1000 * NS_PER_S)
    clocks.page.set_clock(rate=0.5)  # starts before that read
    assert clocks.read(MONOTONIC, 1001 * NS_PER_S)[1] == before_ns


def test_the_stub_can_do_without_the_vdso():
    clocks = Clocks()
    clocks.page.set_clock(offset_ms=3_600_000)
    clocks.page.bypass_vdso(REALTIME)
    assert clocks.page.read_for_node(REALTIME)[0] == pytest.approx(time.time() + 3600, abs=60)


@pytest.mark.parametrize("setting", [{"rate": 0}, {"rate": math.nan}, {"offset_ms": math.inf}, {"strobe_ms": -1}])
def test_an_impossible_setting_is_refused(shared_clocks, setting):
    with pytest.raises(ValueError, match="a clock cannot have"):
        shared_clocks.page.set_clock(**setting)
