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
    """How large a test is. `operations` is None if only the artefact of a run is known."""

    faults: int
    operations: int | None
    nodes: int
    clients: int
    seconds: float

    def format_change(self, after: Size) -> str:
        """Return `faults 38 -> 1, operations 10363 -> 4, ...`."""
        pairs = ((name, getattr(self, name), getattr(after, name)) for name in self.__struct_fields__)
        return ", ".join(f"{name} {_format_number(old)} -> {_format_number(new)}" for name, old, new in pairs)


def _format_number(value: float | None) -> str:
    return "?" if value is None else str(round(value, 3)).removesuffix(".0")


class SavedRun(msgspec.Struct, frozen=True):
    """What happened in the shrunk run, which plays its scenario for as many `rounds` as it takes to fail.

    `operations` include the final reads. `counterexample` counts its operations, and is None if the failure has none.
    """

    faults: int
    rounds: int
    operations: int
    seconds: float
    counterexample: int | None


class Measurement(msgspec.Struct, frozen=True):
    """How a scenario did on fresh clusters, none of which the search has used to choose it.

    Of the `clusters`, `failed` violated the recorded rule, `other` only another one, and `unknown` reached no verdict.
    `low` and `high` bound the failure rate among those with a verdict, with 95 % confidence. `seconds` has the time
    from the first round to the end of the failing one, for each failure.
    """

    clusters: int
    failed: int
    other: int
    unknown: int
    low: float
    high: float
    seconds: Sequence[Second]


class Summary(msgspec.Struct, frozen=True, kw_only=True):
    """The result of shrinking. If `after` is None, there is no shrunk run.

    `minimal` means that, with this seed, no single fault can be removed. `notes` list what could not be reduced or
    confirmed. `original` is the path of the run or the artefact that was shrunk. Only a run that was shrunk on
    real nodes has a `scenario`, a `measurement` and `wall_s`. It is never `minimal`.

    `after` is the size of the test, with one round of a scenario, and `saved` that of its run. `changes` has the old
    and the new value of each option that differs from the original. `original_run` and `original_counterexample` are
    the original's directory and the size of its counterexample, if it has them.

    `signature`, `reason` and `timeline` say how the shrunk run failed. `run` is its directory, and `command` repeats
    it. `ended` says why the search ended, and `runs` and `cpu_s` are what it took.
    """

    recorded_signature: Signature
    signature: Signature | None = None
    reason: str | None = None
    before: Size
    after: Size | None = None
    minimal: bool = False
    ended: Ending
    notes: Sequence[str] = ()
    runs: int
    cpu_s: float
    seed: int | None = None
    digest: str | None = None
    original: str | None = None
    run: str | None = None
    artefact: str | None = None
    command: str | None = None
    scenario: Sequence[str] | None = None
    measurement: Measurement | None = None
    wall_s: float | None = None
    timeline: Sequence[TimelineEntry] = ()
    saved: SavedRun | None = None
    changes: Mapping[str, tuple[Setting, Setting]] = {}
    original_run: str | None = None
    original_counterexample: int | None = None
