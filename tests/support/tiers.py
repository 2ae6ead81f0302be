"""A plugin that gives each test its tier, and selects those of `--tier` and `--night`. See CONTRIBUTING.md."""

from __future__ import annotations

from collections import Counter
from zlib import crc32

import pytest

QUICK = "quick"
TIERS = {"release": {"release"}, "nightly": {"slow", "docker"}, "integration": {"integration", "local"}, QUICK: set()}
"""The markers of each tier. A test belongs to the first of which it has one."""

ROTATION_NIGHTS = 7


def find_tier(item: pytest.Item) -> str:
    markers = {marker.name for marker in item.iter_markers()}
    return next((tier for tier, names in TIERS.items() if names & markers), QUICK)


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--tier", action="append", choices=list(TIERS), help="run only this tier; may be repeated")
    parser.addoption(
        "--night",
        type=int,
        help="run this night's share of the tests marked `rotated`, and all Hypothesis tests with new examples",
    )


def pytest_itemcollected(item: pytest.Item) -> None:
    if item.path.parent.name == "compatibility":  # its files are frozen, so they cannot have the marker themselves
        item.add_marker(pytest.mark.release)


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    tiers = config.getoption("--tier") or TIERS
    night = config.getoption("--night")
    selected = {item for item in items if find_tier(item) in tiers}
    if night is not None:
        selected |= {item for item in items if hasattr(getattr(item, "function", None), "hypothesis")}
        selected -= _find_resting(items, night)
    config.hook.pytest_deselected(items=[item for item in items if item not in selected])
    items[:] = [item for item in items if item in selected]


def _find_resting(items: list[pytest.Item], night: int) -> set[pytest.Item]:
    """Return the cases whose turn is on another night. Those of each file are dealt out to the nights in order."""
    cases = Counter[str]()
    resting = set()
    for item in items:
        if item.get_closest_marker("rotated") and find_tier(item) == "nightly":
            file = item.nodeid.partition("::")[0]
            first_night = crc32(file.encode())  # so that no night gets the first case of every file
            if (first_night + cases[file] - night) % ROTATION_NIGHTS:
                resting.add(item)
            cases[file] += 1
    return resting
