"""The revisions of the harness's behaviour. A test stores one, because its seed must keep giving the same simulation.

Each revision includes the ones before it.
"""

from __future__ import annotations

from typing import Final, Literal

from splitbrain.harness.errors import UsageError
from splitbrain.harness.safety.escape import short

Revision = Literal[2, 3, 4, 5]
"""The revisions that a test can store. One without a revision has the first."""

FIRST: Final = 1

EPISODES: Final = 2
"""Episodes begin after an update and may hold a node for long, and removed members may linger."""

CLOSING_AUDIT: Final = 3
"""The run ends with an audit (`run.audit`). That only extends the history of a seed, which so keeps its bugs."""

RETIRED_KEYS: Final = 4
"""Keys are retired around faults (`workloads.retirement`), and every final phase has an audit."""

REALISTIC_DATA: Final = 5
"""Workloads delete data and vary its size, and `explore` preloads keys and has operators' actions."""

LATEST: Final = REALISTIC_DATA


def parse_revision(stated: object) -> int | None:
    """Return the revision that the user has stated, if any. Raises `UsageError` if this release does not have it."""
    if stated is None:
        return None
    if type(stated) is not int or not FIRST <= stated <= LATEST:  # `True` is no revision
        raise UsageError(f"--revision {short(repr(stated))}: must be an integer from {FIRST} to {LATEST}")
    return stated
