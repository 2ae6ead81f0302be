"""A plugin that gives each test its tier, and selects those of `--tier` and `--night`. See CONTRIBUTING.md."""

from __future__ import annotations

from collections import Counter
from collections.abc import Generator
from zlib import crc32

import pytest
from xdist.workermanage import WorkerController

from support.plugins.failure_record import FailureRecord, name_entry

QUICK = "quick"
TIERS = {"release": {"release"}, "nightly": {"slow", "docker"}, "integration": {"integration", "local"}, QUICK: set()}
"""The markers of each tier. A test belongs to the first of which it has one."""

ROTATION_NIGHTS = 7

_failed_entries = pytest.StashKey[list[str]]()


def find_tier(item: pytest.Item) -> str:
    markers = {marker.name for marker in item.iter_markers()}
    return next((tier for tier, names in TIERS.items() if names & markers), QUICK)


def is_rotated(item: pytest.Item) -> bool:
    return item.get_closest_marker("rotated") is not None and find_tier(item) == "nightly"


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--tier", action="append", choices=list(TIERS), help="run only this tier; may be repeated")
    parser.addoption(
        "--night",
        type=int,
        help="of the cases marked `rotated`, run this night's share and all that have failed; also run all Hypothesis "
        "tests with new examples",
    )


def pytest_configure(config: pytest.Config) -> None:
    config.pluginmanager.register(_Recorder(FailureRecord(config.rootpath)))
    if hasattr(config, "workerinput"):
        config.stash[_failed_entries] = config.workerinput["failed_entries"]
    elif config.getoption("--night") is None:
        config.stash[_failed_entries] = []
    else:
        config.stash[_failed_entries] = FailureRecord(config.rootpath).list_entries()


@pytest.hookimpl(optionalhook=True)
def pytest_configure_node(node: WorkerController) -> None:
    # All workers must select the same cases, and the record has changed by the time that a crashed worker is replaced.
    node.workerinput["failed_entries"] = node.config.stash[_failed_entries]


def pytest_itemcollected(item: pytest.Item) -> None:
    if item.path.parent.name == "compatibility":
        item.add_marker(pytest.mark.release)


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    tiers = config.getoption("--tier") or TIERS
    night = config.getoption("--night")
    selected = {item for item in items if find_tier(item) in tiers}
    if night is not None:
        selected |= {item for item in items if hasattr(getattr(item, "function", None), "hypothesis")}
        failed_entries = set(config.stash[_failed_entries])
        selected -= {item for item in _find_resting(items, night) if name_entry(item.nodeid) not in failed_entries}
    config.hook.pytest_deselected(items=[item for item in items if item not in selected])
    items[:] = [item for item in items if item in selected]


def _find_resting(items: list[pytest.Item], night: int) -> set[pytest.Item]:
    """Return the cases whose turn is on another night. Those of each file are dealt out to the nights in order."""
    cases = Counter[str]()
    resting = set()
    for item in items:
        if is_rotated(item):
            file = item.nodeid.partition("::")[0]
            first_night = crc32(file.encode())  # so that no night gets the first case of every file
            if (first_night + cases[file] - night) % ROTATION_NIGHTS:
                resting.add(item)
            cases[file] += 1
    return resting


class _Recorder:
    """A plugin that records the failures of rotated cases. It does so by day too, for `make test-changed`."""

    def __init__(self, record: FailureRecord) -> None:
        self._record = record
        self._reports: list[pytest.TestReport] | None = None

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_protocol(self, item: pytest.Item) -> Generator[None, object, object]:
        if not is_rotated(item):
            return (yield)
        has_failed_before = self._record.has(item)
        # The entry comes first, since a case that hangs or crashes may end the process without any report.
        self._record.add(item)
        reports = self._reports = []
        result = yield
        self._reports = None

        has_failed = any(report.failed for report in reports)
        # A skip is no failure, but it does not show that an earlier failure is gone.
        is_still_open = has_failed_before and not _has_passed(reports)
        if not has_failed and not is_still_open:
            self._record.remove(item)
        return result

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if self._reports is not None:
            self._reports.append(report)


def _has_passed(reports: list[pytest.TestReport]) -> bool:
    was_called = any(report.when == "call" for report in reports)
    return was_called and all(report.passed for report in reports)
