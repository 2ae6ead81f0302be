"""The digest of a simulated program does not depend on where its clients' futures lie in the heap."""

import pytest

from splitbrain import simulate
from splitbrain.harness.environments.sim.programs import support
from support import SUPPORT


@pytest.mark.slow
@pytest.mark.skipif(bool(support.why_unavailable()), reason="programs cannot be simulated here")
@pytest.mark.parametrize("seed", [4, 6])
def test_a_scattered_heap_gives_the_same_digest(seed):
    options = {"nodes": 1, "concurrency": "30", "nemesis": "none", "rate": 50, "time_limit": 0.2}
    plain, scattered = (
        simulate(system=f"{SUPPORT}/defects/forgetful_store.py:{name}", seed=seed, **options).results.digest
        for name in ("Store", "ScattersItsHeap")
    )
    assert plain == scattered
