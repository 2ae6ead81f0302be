"""A plugin that ends a test which pytest-timeout cannot end.

pytest-timeout prints the stacks and raises an exception in the test. That does nothing in a compiled kernel, an event
loop may swallow it, and the teardown may hang again. So a watchdog then prints the stacks and ends the process, which
xdist reports as a failure of that test.
"""

from __future__ import annotations

import faulthandler
import os
from collections.abc import Generator

import pytest
from pytest_timeout import Settings, is_debugging

_MAX_GRACE_S = 60

_stderr = pytest.StashKey[int]()
_limit_s = pytest.StashKey[float]()


def pytest_configure(config: pytest.Config) -> None:
    config.stash[_stderr] = os.dup(2)  # what a test prints is captured, and would be lost with the process


@pytest.hookimpl(tryfirst=True)
def pytest_timeout_set_timer(item: pytest.Item, settings: Settings) -> None:
    item.stash[_limit_s] = settings.timeout + min(settings.timeout, _MAX_GRACE_S)
    _start_watchdog(item)


@pytest.hookimpl(trylast=True)
def pytest_exception_interact(node: pytest.Item | pytest.Collector) -> None:
    _start_watchdog(node)  # pytest cancels all timers after a failure


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol() -> Generator[None, object, object]:
    try:
        return (yield)
    finally:
        faulthandler.cancel_dump_traceback_later()


def _start_watchdog(node: pytest.Item | pytest.Collector) -> None:
    if _limit_s in node.stash and not is_debugging():
        faulthandler.dump_traceback_later(node.stash[_limit_s], exit=True, file=node.config.stash[_stderr])
