"""Conditions that a simulated program needs to show its bug: a removed member that runs on, and a first update."""

import pytest

from splitbrain import simulate
from splitbrain.harness.environments.sim.programs import support
from support.toys import relay_store

pytestmark = pytest.mark.skipif(bool(support.why_unavailable()), reason="programs cannot be simulated here")


def run(**options):
    return simulate(**{"system": relay_store.__file__, "seed": 1, "nodes": 3, "rate": 30, "time_limit": 1, **options})


@pytest.mark.slow
@pytest.mark.parametrize(
    ("removed", "linger", "verdict"),
    [("read-cache", "2s", "invalid"), ("read-cache", "0", "valid"), ("refuse", "2s", "valid")],
)
def test_the_clients_of_a_removed_member_keep_asking_it(removed, linger, verdict):
    steps = ["wait 500ms", f"start membership:remove:linger={linger} on n3", "stop membership"]
    assert run(scenario=steps, tuning=f"removed={removed}").verdict == verdict


@pytest.mark.integration
def test_some_removed_members_linger_by_default():
    done = run(scenario=["start membership:add on n3", "stop membership"], time_limit=15, rate=10)
    done.assert_valid()
    assert {"left running" in row.resolved for row in done.results.faults} == {True, False}


@pytest.mark.integration
def test_an_episode_begins_after_an_update_however_late_that_is():
    done = run(nemesis="explore:elections,-kill", tuning="writes=late", rate=10, recovery_timeout=20)
    assert done.results.faults[0].begin > 14


@pytest.mark.slow
def test_a_cluster_that_stops_accepting_updates_does_not_pass():
    done = run(nemesis="explore:elections,-kill", tuning="writes=early", rate=10, time_limit=60)
    assert done.results.faults
    assert list(done.results.failed_checks) == ["recovery"]
