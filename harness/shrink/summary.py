"""The result of shrinking, which is saved as `shrink.json` in the directory of the shrunk run."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Literal

import msgspec

from splitbrain.harness.failures.signature import Signature
from splitbrain.harness.nemesis.impact import Second
from splitbrain.harness.timeline.entry import TimelineEntry

SUMMARY = "shrink.json"
SHRUNK = "shrunk"
"""The subdirectory of a failed campaign run that holds its shrunk run, which must not count as a separate run."""

ONLY_WITH_MORE_FAULTS = "the failure recurred only in runs with more faults than the original, so none was saved"

Ending = Literal["done", "budget", "interrupted"]
Setting = str | int | float | bool | None


class Size(msgspec.Struct, frozen=True):
    """How large a test is."""

    faults: int
    """The number of faults."""
    operations: int | None
    """The number of client operations. None if only the artefact of a run is known."""
    nodes: int
    """The number of nodes."""
    clients: int
    """The number of clients."""
    seconds: float
    """How long the test is, in seconds."""

    def format_change(self, after: Size) -> str:
        """Return `faults 38 -> 1, operations 10363 -> 4, ...`."""
        pairs = ((name, getattr(self, name), getattr(after, name)) for name in self.__struct_fields__)
        return ", ".join(f"{name} {_format_number(old)} -> {_format_number(new)}" for name, old, new in pairs)


def _format_number(value: float | None) -> str:
    return "?" if value is None else str(round(value, 3)).removesuffix(".0")


class SavedRun(msgspec.Struct, frozen=True):
    """What happened in the shrunk run, which repeats its scenario until the failure occurs."""

    faults: int
    """The number of faults in all rounds."""
    rounds: int
    """The number of rounds."""
    operations: int
    """The number of client operations, including the final reads."""
    seconds: float
    """How long the rounds took, in seconds. For a run without rounds, its time limit."""
    counterexample: int | None
    """The number of operations in the counterexample. None if the failure has no counterexample."""


class Measurement(msgspec.Struct, frozen=True):
    """How often a scenario failed on fresh clusters, none of which the search had used to choose the scenario."""

    clusters: int
    """The number of clusters."""
    failed: int
    """How many clusters violated the same rule as the original run."""
    other: int
    """How many clusters violated only another rule."""
    unknown: int
    """How many clusters reached no verdict."""
    low: float
    """The lower bound on the failure rate with 95 % confidence. `other` and `unknown` do not count."""
    high: float
    """The upper bound of the same interval."""
    seconds: Sequence[Second]
    """For each failure, the time from the first round to the end of the round that failed."""


class Summary(msgspec.Struct, frozen=True, kw_only=True):
    """The result of shrinking."""

    recorded_signature: Signature
    """The signature of the original failure."""
    signature: Signature | None = None
    """The signature of the shrunk run's failure."""
    reason: str | None = None
    """The reason of the shrunk run's failure."""
    before: Size
    """The size of the original test."""
    after: Size | None = None
    """The size of the shrunk test, with one round of its scenario. None if there is no shrunk run."""
    minimal: bool = False
    """True if no single fault can be removed with this seed. It is never true after shrinking on real nodes."""
    ended: Ending
    """Why the search ended."""
    notes: Sequence[str] = ()
    """What could not be reduced or confirmed."""
    runs: int
    """How many runs the search took."""
    cpu_s: float
    """How much CPU time the search took."""
    seed: int | None = None
    """The seed of the shrunk run."""
    digest: str | None = None
    """The digest of the shrunk run."""
    original: str | None = None
    """The path of the run or the artefact that was shrunk."""
    run: str | None = None
    """The directory of the shrunk run."""
    artefact: str | None = None
    """The path of the shrunk run's artefact."""
    command: str | None = None
    """The command that repeats the shrunk run."""
    scenario: Sequence[str] | None = None
    """After shrinking on real nodes, the steps of the scenario."""
    measurement: Measurement | None = None
    """After shrinking on real nodes, how often the scenario fails."""
    wall_s: float | None = None
    """After shrinking on real nodes, how long the search took."""
    timeline: Sequence[TimelineEntry] = ()
    """The events that led to the shrunk run's failure."""
    saved: SavedRun | None = None
    """What happened in the shrunk run."""
    changes: Mapping[str, tuple[Setting, Setting]] = {}
    """The old and the new value of each option that differs from the original test."""
    original_run: str | None = None
    """The directory of the original run, if there is such a directory."""
    original_counterexample: int | None = None
    """The number of operations in the original run's counterexample, if it has a counterexample."""
