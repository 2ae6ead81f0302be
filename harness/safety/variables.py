"""The record of where a run has the value of a variable. `stored_runs.occurrences` writes and reads it."""

from __future__ import annotations

from typing import Annotated

import msgspec

from splitbrain.harness.safety.untrusted import Count

MAX_OCCURRENCE_BYTES = 10_000


class Occurrence(msgspec.Struct, frozen=True, omit_defaults=True):
    """The first place that has one spelling of a value. `log` is a file of the run, such as `n1/node.log`."""

    name: str
    log: str
    offset: Count
    length: Annotated[int, msgspec.Meta(ge=1, le=MAX_OCCURRENCE_BYTES)]
    checksum: Count | None = None
    """For the `results.json` of earlier releases, which had secrets: the CRC-32 of the string with that offset."""
