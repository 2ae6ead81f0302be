"""Makes `checker_oracle` importable, finds the corpus of public histories, and has the loops in both ways to run."""

import os
import sys
from pathlib import Path

import pytest

from splitbrain.checkers.loops import Loops
from splitbrain.checkers.loops.compiled import compiled, interpreted

sys.path.insert(0, str(Path(__file__).parent))


@pytest.fixture(scope="session")
def corpus() -> Path:
    """Return the folder of public histories that SPLITBRAIN_CORPUS names. Skip tests without one."""
    if not (folder := os.environ.get("SPLITBRAIN_CORPUS")):
        pytest.skip("no corpus of public histories; set SPLITBRAIN_CORPUS")
    return Path(folder)


@pytest.fixture(params=["interpreted", "compiled"])
def loops(request: pytest.FixtureRequest) -> Loops:
    """The loops, interpreted and compiled."""
    if request.param == "interpreted":
        return interpreted()
    pytest.importorskip("numba", reason="the compiled loops need numba")
    loops = compiled()
    assert loops is not None
    return loops
