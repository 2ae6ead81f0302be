"""The interface of environments that enclose a whole run, including splitbrain, to make it repeatable."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple, Protocol

from splitbrain.harness.registry import Registry

if TYPE_CHECKING:
    from splitbrain.harness.checks.results import Results
    from splitbrain.harness.definition.test import Test
    from splitbrain.harness.store import RunDirectory, Say

OUTPUT = "exec.log"


class Inspection(NamedTuple):
    """A shell command to run beside a node, at a time of the clock that a run's `Origin.monotonic_ns` refers to."""

    monotonic_ns: int
    node: str
    command: str


class Inspected(NamedTuple):
    """The outcome of an `Inspection`. The time is None if the run ended before, and the status after a timeout."""

    monotonic_ns: int | None
    status: int | None
    versions: Mapping[str, str]


class Wrapper(Protocol):
    """An environment that encloses a whole run."""

    inner: str
    """The environment that it encloses."""
    slowdown: float
    """How many seconds a second of the history usually takes."""

    def run(self, test: Test, directory: RunDirectory, say: Say) -> Results:
        """Do what `run_test` does. The results have a digest, and the versions of all that it depends on."""

    def inspect(self, test: Test, inspection: Inspection, files: Path, say: Say) -> Inspected:
        """Run the test up to that time. `files` gets the history so far, and the command's `OUTPUT` and files."""


WRAPPERS: Registry[Wrapper] = Registry({"vm": "splitbrain.harness.vm.host:VM"})


def unwrap(environment: str) -> str:
    """Return the environment for work that needs many runs, and gains nothing from exact ones."""
    return WRAPPERS[environment].inner if environment in WRAPPERS else environment


def estimate_wall_s(environment: str, seconds: float) -> float:
    """Convert seconds on the clock of real nodes to seconds on that of this machine."""
    return seconds * (WRAPPERS[environment].slowdown if environment in WRAPPERS else 1)


def allow_extra_s(environment: str, seconds: float) -> float:
    """Return what to add to the timeout of a run of that length, with a margin for a busy machine."""
    return 4 * (estimate_wall_s(environment, seconds) - seconds)
