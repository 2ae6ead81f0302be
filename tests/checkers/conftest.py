"""Fixtures for the corpus of public histories, and for running kernels both as plain Python and compiled."""

import os
from pathlib import Path

import pytest

from splitbrain.checkers.kernels.loader import find_uncompiled
from support.oracles.kernel_forms import uncompiled


@pytest.fixture(scope="session")
def corpus() -> Path:
    """Return the folder of public histories that SPLITBRAIN_CORPUS names. Skip tests without one."""
    if not (folder := os.environ.get("SPLITBRAIN_CORPUS")):
        pytest.skip("no corpus of public histories; set SPLITBRAIN_CORPUS")
    return Path(folder)


@pytest.fixture(scope="session")
def compiled_kernels():
    """Skip the test unless the kernels are compiled. In CI they must be."""
    if find_uncompiled():
        (pytest.fail if os.environ.get("CI") else pytest.skip)("the kernels are not compiled: run make setup")


@pytest.fixture
def python_kernels():
    """Run the test with the kernels as plain Python."""
    with uncompiled():
        yield


@pytest.fixture(params=["python", "compiled"])
def both_kernels(request):
    """Run the test with each form of the kernels."""
    request.getfixturevalue(f"{request.param}_kernels")
