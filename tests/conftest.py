"""Give each test the machine that it needs, or skip it with the reason.

Tests marked `docker` need a Docker Engine (`--require-docker` fails them instead of skipping). Tests marked `local` run
in a private network namespace, in a second pytest session that each process of this one starts when it first needs it.
"""

from __future__ import annotations

import asyncio
import ctypes
import gc
import os
import signal
import socket
import tempfile
from collections.abc import Generator
from functools import cache
from itertools import islice

import pytest
from hypothesis import HealthCheck, settings
from hypothesis.internal.conjecture import providers

from splitbrain.harness.environments.docker.engine import DockerEngine
from splitbrain.harness.environments.docker.environment import DockerEnvironment
from splitbrain.harness.environments.docker.node_image import ensure_node_image
from splitbrain.harness.environments.local import namespaces
from splitbrain.harness.environments.local.environment import LocalEnvironment
from support.plugins import hangs, tiers
from support.plugins.namespace_session import Namespaced
from support.processes.waiting import only_builder

_unavailable = {"docker": cache(DockerEnvironment.why_unavailable), "local": cache(LocalEnvironment.why_unavailable)}
_namespaced = pytest.StashKey[Namespaced]()
_has_own_hostname = pytest.StashKey[bool]()
_CLONE_NEWUTS = 0x04000000  # from <linux/sched.h>; Python 3.12 has os.unshare
_QUICK_TIMEOUT_S = 120


def pytest_addoption(pluginmanager: pytest.PytestPluginManager) -> None:
    pluginmanager.register(tiers)
    pluginmanager.register(hangs)


def pytest_runtest_logreport(report: pytest.TestReport) -> None:
    # Our tests that need a failing seed assert the failure, so a stale seed cannot make them pass.
    report.splitbrain_stale_seeds = []


def pytest_configure(config: pytest.Config) -> None:
    _configure_hypothesis(is_night=config.getoption("--night") is not None)
    gc.set_threshold(50_000)  # as in the command, the default of 700 would slow simulations and checks down
    # A shell lets what it starts in the background ignore Ctrl-C, and nohup a hangup. Our children would inherit that,
    # and tests interrupt them.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    signal.signal(signal.SIGHUP, signal.SIG_DFL)
    # Undo logs of our own: those of a developer's killed runs are not for tests to clean up.
    state = tempfile.TemporaryDirectory(prefix="splitbrain-state-")
    os.environ["SPLITBRAIN_STATE"] = state.name
    config.add_cleanup(state.cleanup)
    os.environ["SPLITBRAIN_NO_SHRINK"] = "1"  # many campaigns fail on purpose; tests of shrinking unset it
    config.stash[_has_own_hostname] = _take_own_hostname()


def _configure_hypothesis(is_night: bool) -> None:
    """Draw the same examples on every machine and in any order of tests, except at night."""
    settings.register_profile(
        "splitbrain",
        derandomize=not is_night,
        database=None,
        print_blob=True,
        # Other tests keep the processors busy, so to make or to try an example may take any time.
        deadline=None,
        suppress_health_check=[HealthCheck.too_slow],
    )
    settings.load_profile("splitbrain")
    if not is_night:
        # Hypothesis also draws the literals of all modules that happen to be imported, and has no setting for that.
        providers._get_local_constants = providers.Constants


def _take_own_hostname() -> bool:
    """Make this process's harnesses seem to be on a host of their own; return False if that is not allowed.

    A harness cleans up what dead ones left on the same host, so processes of tests would clean up after each other.
    """
    if ctypes.CDLL(None).unshare(_CLONE_NEWUTS) != 0:
        return False
    socket.sethostname(f"{socket.gethostname()[:48]}-{os.getpid()}")
    return True


def pytest_unconfigure(config: pytest.Config) -> None:
    _close_namespaced(config)


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Keep the garbage collector away from the tests themselves: they stay to the end, and are many to look through."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()


@pytest.hookimpl(trylast=True)  # after pytest has put those together that share a fixture
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    # Images take a minute or more to build. Build them while the other processes run tests that need none. Then come
    # those tests that mostly wait: as the last ones they would leave the processors idle.
    needs_image = next((item for item in items if item.get_closest_marker("docker") is not None), None)
    early = [item for item in items if item is needs_image or item.get_closest_marker("waits") is not None]
    early.sort(key=lambda item: item is not needs_image)
    items[:] = _start_with(early, items, int(os.environ.get("PYTEST_XDIST_WORKER_COUNT", "1")))
    for item in filter(_belongs_inside, items):
        item.add_marker(pytest.mark.timeout(0), append=False)  # the session inside has the same timeout
    if config.getoption("--timeout") is None:
        for item in items:
            if tiers.find_tier(item) == tiers.QUICK and item.get_closest_marker("timeout") is None:
                item.add_marker(pytest.mark.timeout(_QUICK_TIMEOUT_S))


def _start_with(early: list[pytest.Item], items: list[pytest.Item], workers: int) -> list[pytest.Item]:
    """Return the items in an order in which the early ones are dealt out to the workers, and come first for each.

    `--dist worksteal` gives each worker an equal slice of the list, which it runs from the front.
    """
    rest = (item for item in items if item not in early)
    ordered: list[pytest.Item] = []
    for worker in range(workers):
        size = (len(items) - len(ordered)) // (workers - worker)
        first = early[worker::workers]
        ordered += [*first, *islice(rest, max(0, size - len(first)))]
    return ordered


def pytest_runtest_setup(item: pytest.Item) -> None:
    for name, unavailable in _unavailable.items():
        if item.get_closest_marker(name) is not None and (reason := unavailable()) is not None:
            if name == "docker" and item.config.getoption("--require-docker"):
                pytest.fail(f"--require-docker: {reason}", pytrace=False)
            pytest.skip(reason)
    if item.get_closest_marker("docker") is not None:
        is_alone = item.config.stash[_has_own_hostname] or "PYTEST_XDIST_WORKER" not in os.environ
        if item.get_closest_marker("leftovers") is not None and not is_alone:
            pytest.skip("other processes of tests may clean up what it leaves: run it as root, or with `-n 0`")
        _build_image()  # now, because fixtures of a module precede those of a test, and need it too


@cache
def _build_image() -> None:
    """Build the image of nodes unless it exists."""
    with only_builder():
        asyncio.run(ensure_node_image(DockerEngine(), print, None))


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_protocol(item: pytest.Item, nextitem: pytest.Item | None) -> bool | None:
    """Run a test inside the namespace if it belongs there; else return None, and pytest runs it here."""
    if not _belongs_inside(item) or _unavailable["local"]() is not None:
        return None
    item.ihook.pytest_runtest_logstart(nodeid=item.nodeid, location=item.location)
    for report in _run_inside(item):
        item.ihook.pytest_runtest_logreport(report=report)
    item.session._setupstate.teardown_exact(nextitem)  # what the last test out here left up for this one
    item.ihook.pytest_runtest_logfinish(nodeid=item.nodeid, location=item.location)
    return True


def _belongs_inside(item: pytest.Item) -> bool:
    return item.get_closest_marker("local") is not None and not namespaces.is_inside()


def _run_inside(item: pytest.Item) -> list[pytest.TestReport]:
    stash = item.config.stash
    if _namespaced not in stash:
        files = dict.fromkeys(other.path for other in item.session.items if _belongs_inside(other))
        stash[_namespaced] = Namespaced(item.config, files)
    return stash[_namespaced].run(item) or [_death(item)]


def _death(item: pytest.Item) -> pytest.TestReport:
    """Return a failure that shows what the session printed before it died; the next test has a new one."""
    text = f"the session inside the namespace died in this test:\n{_close_namespaced(item.config)}"
    return pytest.TestReport(item.nodeid, item.location, dict.fromkeys(item.keywords, 1), "failed", text, "call")


def _close_namespaced(config: pytest.Config) -> str:
    """End the session inside, if there is one, and return what it printed."""
    session = config.stash.get(_namespaced, None)
    if session is None:
        return ""
    del config.stash[_namespaced]
    return session.close()
