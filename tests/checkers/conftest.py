"""Fixtures for the corpus of public histories, and for running kernels both interpreted and compiled."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from splitbrain.checkers import Budget, History, Operation, models
from splitbrain.checkers.budget import Meter
from splitbrain.checkers.jit.load_backend import get_python_backend, load_numba_backend
from splitbrain.checkers.jit.python_backend import Backend
from splitbrain.checkers.linearizability.dispatch import decide
from support.waiting import only_builder

COMPILE_SEARCH = """
from splitbrain.checkers import Budget, History, Operation, models
from splitbrain.checkers.budget import Meter
from splitbrain.checkers.linearizability.dispatch import decide

history = History.of_operations([Operation(f="acquire", call_time=0, return_time=1)])
decide(history, models.mutex(), "search", Meter(Budget()), load=True)
"""


@pytest.fixture(scope="session", autouse=True)
def search_in_disk_cache() -> None:
    """Let one parallel worker fill numba's cache. Otherwise each compiles the search, which takes a CPU minute.

    A subprocess does it, because importing numba here would change which backend short histories use.
    """
    if "PYTEST_XDIST_WORKER" in os.environ:
        with only_builder("kernels"):
            subprocess.run([sys.executable, "-c", COMPILE_SEARCH], timeout=600, check=True)


@pytest.fixture(scope="session")
def corpus() -> Path:
    """Return the folder of public histories that SPLITBRAIN_CORPUS names. Skip tests without one."""
    if not (folder := os.environ.get("SPLITBRAIN_CORPUS")):
        pytest.skip("no corpus of public histories; set SPLITBRAIN_CORPUS")
    return Path(folder)


@pytest.fixture(params=["interpreted", "compiled"])
def loops(request: pytest.FixtureRequest) -> Backend:
    """The loops, interpreted and compiled."""
    if request.param == "interpreted":
        return get_python_backend()
    pytest.importorskip("numba", reason="the compiled loops need numba")
    request.getfixturevalue("compiled_search")
    loops = load_numba_backend()
    assert loops is not None
    return loops


@pytest.fixture(scope="session")
def compiled_search() -> None:
    """Compile the search if numba is installed. Short histories use compiled loops only once that is done."""
    history = History.of_operations([Operation(f="acquire", call_time=0, return_time=1)])
    decide(history, models.mutex(), "search", Meter(Budget()), load=True)
