"""The result of shrinking, which is saved as `shrink.json` in the directory of the shrunk run."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Literal

import msgspec

from splitbrain.harness.nemesis.impact import Second
from splitbrain.harness.replay.timeline import TimelineEntry
from splitbrain.harness.signature import Signature

SUMMARY = "shrink.json"
SHRUNK = "shrunk"
"""The subdirectory of a failed campaign run that holds its shrunk run, which must not count as a separate run."""

Ending = Literal["done", "budget", "interrupted"]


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
    """The result of shrinking. If `after` is None, the failure was not reproduced, and there is no shrunk run.

    `minimal` means that, with this seed, no single fault can be removed. `notes` list what could not be reduced or
    confirmed. `original` is the path of the run or the artefact that was shrunk. Only a run that was shrunk on
    real nodes has a `scenario`, a `measurement` and `wall_s`. It is never `minimal`.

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
