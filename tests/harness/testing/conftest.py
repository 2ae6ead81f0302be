"""Sessions of pytest in which what users write is tried."""

from __future__ import annotations

from collections.abc import Callable

import pytest


@pytest.fixture
def session(pytester, monkeypatch) -> Callable[..., pytest.RunResult]:
    """Return a function that runs pytest with these options and returns the outcome."""
    # These plugins come with other packages and would take half of the time.
    monkeypatch.setenv("PYTEST_ADDOPTS", "-p no:cacheprovider -p no:anyio -p no:hypothesispytest")
    return pytester.runpytest_subprocess
