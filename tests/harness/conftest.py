"""Fixtures for catalogue rows, the command line, shared campaigns, and generators on a fake clock."""

from __future__ import annotations

import shutil
from collections.abc import Callable
from contextlib import redirect_stderr, redirect_stdout
from io import StringIO
from pathlib import Path
from random import Random

import pytest

from splitbrain.harness.cli import call
from support.runs.campaigns import Rows, the_campaign
from support.samples.generator_schedule import Schedule, random_streams, simulate_generator


@pytest.fixture
def rows() -> Rows:
    return Rows()


@pytest.fixture
def splitbrain(tmp_path, monkeypatch, capfd) -> Callable[..., tuple[int, str, str]]:
    """Return a function that runs a command in an empty directory and returns (exit code, stdout, stderr)."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("GITHUB_ACTIONS", raising=False)

    def splitbrain(*words: object) -> tuple[int, str, str]:
        code = call([str(word) for word in words])
        return code, *capfd.readouterr()

    return splitbrain


@pytest.fixture(scope="session")
def shared_store(tmp_path_factory) -> Callable[..., Path]:
    """Return a function that returns a store with one campaign, which is run once per session. Do not change it."""
    stores: dict[tuple[str, ...], Path] = {}

    def shared_store(*options: str) -> Path:
        if options not in stores:
            stores[options] = tmp_path_factory.mktemp("shared") / "store"
            with redirect_stdout(StringIO()), redirect_stderr(StringIO()):
                call(["campaign", *options, "--store", str(stores[options])])
        return stores[options]

    return shared_store


@pytest.fixture
def campaign_of(shared_store, tmp_path) -> Callable[..., Path]:
    """Return a function that returns a campaign with these options, copied into the store of the test."""

    def campaign_of(*options: str) -> Path:
        return the_campaign(Path(shutil.copytree(shared_store(*options), tmp_path / "store", symlinks=True)))

    return campaign_of


@pytest.fixture(scope="session")
def simulate() -> Callable[..., Schedule]:
    """Return a function that runs a generator, in which every operation takes `latency_ms` and ends as `end` says.

    It stops after `limit` invocations, for generators without end. Fails if the generator would wait for ever.
    """
    return simulate_generator


@pytest.fixture(scope="session")
def streams() -> Callable[[int], dict[str, Random]]:
    """Return a function that returns the random streams of a seed."""
    return random_streams
