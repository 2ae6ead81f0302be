"""What episodes teach about a system's failover."""

import pytest

from splitbrain.harness.explore.failover import Failovers, Stall, find_absences
from splitbrain.harness.nemesis.scenario import parse_scenario

UPDATE = "wait up to 5s for an update"
STALL = Stall("partition on leader", 15)


@pytest.mark.parametrize(
    ("steps", "expected"),
    [
        ([UPDATE, "start partition on follower2", UPDATE], {2: "partition on follower"}),
        (["start pause on leader", "stop pause", UPDATE, "start kill on n2", UPDATE], {4: "kill on n2"}),
        (["start packets:delay=100ms on all", "start kill on leader", UPDATE], {}),
        (["start partition:one-way on leader", UPDATE], {}),
        (["wait up to 5s for any to reach /sync/", "start kill on leader", UPDATE], {}),
    ],
)
def test_only_a_wait_that_nothing_but_an_absence_can_starve_tells_anything(steps, expected):
    assert find_absences(parse_scenario(steps)) == expected


def test_a_system_that_has_served_in_the_same_case_keeps_its_failover():
    failovers = Failovers()
    failovers.note_served("kill on leader")
    assert not failovers.note_stall(Stall("kill on leader", 15))
    assert failovers.note_stall(STALL)
    failovers.note_served(STALL.absence)  # as a parallel run may find
    assert failovers.recall(15) is None


def test_a_stall_is_not_relied_on_for_ever_or_for_a_longer_wait():
    failovers = Failovers(stall=STALL)
    assert failovers.recall(patience_s=30) is None
    recalled = [failovers.recall(patience_s=15) is not None for _ in range(102)]
    assert recalled == [True] * 100 + [False] * 2
