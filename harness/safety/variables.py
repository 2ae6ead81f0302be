"""The record of where a run has the value of a variable. `stored_runs.occurrences` writes and reads it."""

from __future__ import annotations

from typing import Annotated

import msgspec

from splitbrain.harness.safety.untrusted import Count

MAX_OCCURRENCE_BYTES = 10_000


class Occurrence(msgspec.Struct, frozen=True, omit_defaults=True):
    """The first place in a run's files that has one spelling of a secret."""

    name: str
    """The name of the secret, which reports show in its place."""
    log: str
    """The file of the run, such as `n1/node.log`."""
    offset: Count
    """The byte at which the secret begins in that file."""
    length: Annotated[int, msgspec.Meta(ge=1, le=MAX_OCCURRENCE_BYTES)]
    """The length of the secret in bytes."""
    checksum: Count | None = None
    """If the place is in `results.json` itself: the CRC-32 of the string to which `offset` refers."""
