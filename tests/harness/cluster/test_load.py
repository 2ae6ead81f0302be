"""Only the time that other programs take from a node is lost, and a deadline allows for it within a bound."""

from __future__ import annotations

import os

import pytest

from splitbrain.harness.agent.measurements import SchedulerSample
from splitbrain.harness.agent.processes.scheduler import list_container_pids, sample_scheduler
from splitbrain.harness.cluster.load import LostTime, find_lost_s

SECOND_NS = 10**9


def sample(busy, own, waits_s, total=200, machine="a"):
    """Return a sample of two processors, by default one second after the machine has started."""
    waits_ns = {str(thread): int(wait_s * 1e9) for thread, wait_s in enumerate(waits_s)}
    return SchedulerSample(machine, total, busy, own, waits_ns)


SPINNING = sample(200, 198, [0.9] * 16)


@pytest.mark.parametrize(
    ("samples", "lost_s"),
    [
        pytest.param([sample(200, 20, [0.8])], 0.8, id="works beside busy loops"),
        pytest.param([sample(200, 0, [0])], 0, id="deadlocked beside busy loops"),
        pytest.param([sample(200, 20, [0.8] * 16)], 0.9, id="many threads beside busy loops"),
        pytest.param([sample(200, 20, [0.2]), sample(200, 20, [0.3])], 0.3, id="the worst node counts"),
        pytest.param([SPINNING], 0, id="spins on an idle machine"),
        pytest.param([SPINNING, sample(200, 2, [0.9])], 0, id="beside a node that spins"),
        pytest.param([SPINNING, sample(200, 2, [0.9], machine="b")], 0.9, id="a node spins on another machine"),
    ],
)
def test_a_node_loses_only_what_other_programs_take(samples, lost_s):
    now = {f"n{number}": each for number, each in enumerate(samples)}
    before = {node: sample(0, 0, [], total=0, machine=each.machine) for node, each in now.items()}
    assert find_lost_s(before, now, elapsed_s=1) == pytest.approx(lost_s, abs=0.011)


@pytest.mark.parametrize(("own", "lost_s"), [(20, 0.5), (200, 0)], ids=["starved", "spinning"])
def test_a_restart_resets_the_counters(own, lost_s):
    before = {"n1": sample(1000, 900, [7], total=1000)}
    assert find_lost_s(before, {"n1": sample(1200, own, [0.5], total=1200)}, elapsed_s=1) == pytest.approx(lost_s)


def test_the_waits_before_the_first_sample_do_not_count():
    assert find_lost_s({}, {"n1": sample(200, 0, [100])}, elapsed_s=1) == 0


def test_a_deadline_moves_by_what_was_lost_since_it_began_up_to_the_bound():
    lost_time = LostTime()
    lost_time.add(10 * SECOND_NS, 10)
    assert lost_time.find_deadline_ns(2, 10 * SECOND_NS) == 12 * SECOND_NS
    lost_time.add(12 * SECOND_NS, 1)
    assert lost_time.find_deadline_ns(2, 10 * SECOND_NS) == 13 * SECOND_NS
    assert lost_time.describe_overload(2, 10 * SECOND_NS) is None
    lost_time.add(30 * SECOND_NS, 18)
    assert lost_time.find_deadline_ns(2, 10 * SECOND_NS) == 18 * SECOND_NS
    assert lost_time.describe_overload(2, 10 * SECOND_NS) is not None
    assert lost_time.describe_overload(2, 10 * SECOND_NS, 13 * SECOND_NS) is None


def test_the_pid_of_a_container_on_another_machine_is_not_measured():
    assert sample_scheduler(list_container_pids("f00d" * 16, os.getpid())) is None
