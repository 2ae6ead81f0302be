"""Prepared runs, each failing in another way, and the browser that opens their pages."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from splitbrain.checkers.result import Verdict
from splitbrain.harness.stored_runs.run import read_results
from splitbrain.harness.testing.keywords import define_case
from splitbrain.harness.testing.run import run_case

if TYPE_CHECKING:
    from playwright.sync_api import Browser

CHROMIUM = shutil.which("chromium") or shutil.which("chromium-browser") or shutil.which("google-chrome")


def failing(store: Path, check: str, **options: object) -> Path:
    """Return the directory of the first simulated run that fails that check. Its seed depends on the simulator."""
    for seed in range(1, 30):
        case = define_case(env="sim", nodes=5, interval=2, time_limit=8, concurrency="4n", seed=seed, **options)
        directory = run_case(case, store).directory
        assert directory is not None
        results = read_results(directory)
        if results is not None and results.checks[check].verdict is Verdict.INVALID:
            return directory
    raise AssertionError(f"no run fails {check}")


@pytest.fixture(scope="session")
def stale_read(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A run whose leader answered reads without asking a quorum."""
    store = tmp_path_factory.mktemp("stale-read")
    return failing(store, "linearizable", mutant="Q1", nemesis="partition:leader-in-minority,kill")


@pytest.fixture(scope="session")
def lost_write(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A run whose leader confirmed writes before a quorum had them."""
    return failing(tmp_path_factory.mktemp("lost-write"), "linearizable", mutant="C1", nemesis="partition:leader")


@pytest.fixture(scope="session")
def standstill(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A run whose leaders cannot commit what an earlier one left behind, so that nobody is served again."""
    return failing(tmp_path_factory.mktemp("standstill"), "recovery", mutant="R12", nemesis="partition,kill")


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    """A headless Chromium. While it is open, its thread has a running event loop, which other modules do not expect."""
    if CHROMIUM is None:
        absent = pytest.fail if os.environ.get("CI") else pytest.skip
        absent("no Chromium: make test-setup installs it where it runs as root")
    from playwright.sync_api import sync_playwright

    with sync_playwright() as started:
        chromium = started.chromium.launch(executable_path=CHROMIUM, args=["--no-sandbox"])
        yield chromium
        chromium.close()
