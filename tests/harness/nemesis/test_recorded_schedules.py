"""A recorded schedule repeats its run: with the same seed, the history and the traces are the same, byte for byte."""

from __future__ import annotations

import msgspec
import pytest

from splitbrain import simulate
from splitbrain.harness.nemesis.explicit_schedule import FaultWindow
from support.plugins.sweeps import sweep


def assert_repeated(seed, nemesis, seconds):
    first = simulate(seed=seed, nemesis=nemesis, interval=2, time_limit=seconds, rate=20)
    # As a test that was exported has it: what was written is read again.
    schedule = msgspec.convert(msgspec.to_builtins(first.schedule), tuple[FaultWindow, ...])
    again = simulate(seed=seed, schedule=schedule, time_limit=seconds, rate=20)
    assert len(first.schedule) > 2
    assert again.events == first.events
    assert again.results.digest == first.results.digest


@pytest.mark.integration
@pytest.mark.rotated
@pytest.mark.parametrize("seed", sweep(range(30), 2))
def test_with_all_faults(seed):
    assert_repeated(seed, "all", 8)


@pytest.mark.integration
@pytest.mark.parametrize(
    "nemesis",
    ["transfer:interval=1,partition", "membership,partition,kill:leader", "partition,kill:leader:lasting", "events"],
)
def test_with_faults_that_ask_the_cluster_for_something_or_never_end(nemesis):
    assert_repeated(5, nemesis, 8)
