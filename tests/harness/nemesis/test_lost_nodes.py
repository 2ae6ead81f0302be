"""A round does not keep waiting for a node that has exited. The times are those of the simulator."""

import pytest

from splitbrain import simulate
from support import SUPPORT


@pytest.mark.integration
@pytest.mark.parametrize(
    ("nodes", "step"),
    [
        (1, "wait up to 60s for an update"),
        (3, "wait up to 60s for an update"),  # the others need the first node
        (1, "wait up to 60s for n1 to log /never/"),
        (1, "start kill on n1"),
    ],
)
def test_a_step_gives_up_on_a_node_that_has_crashed(nodes, step):
    run = simulate(
        seed=1,
        system=f"{SUPPORT / 'defects' / 'matrix_system.py'}:Matrix",
        workload="register",
        tuning="defect=crash",
        nodes=nodes,
        rate=20,
        recovery_timeout=2,
        scenario=["start poison on n1", "wait 1s", step],
    )
    assert run.verdict == "invalid"
    (played,) = run.results.rounds
    assert played.problem
    assert played.end - played.begin < 11
