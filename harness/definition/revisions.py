"""The revisions of the harness's behaviour. A test stores one, because its seed must keep giving the same simulation.

Each revision includes the ones before it.
"""

from __future__ import annotations

from typing import Final, Literal

Revision = Literal[2, 3, 4]
"""The revisions that a test can store. One without a revision has the first."""

EPISODES: Final = 2
"""Episodes begin after an update and may hold a node for long, and removed members may linger."""

CLOSING_AUDIT: Final = 3
"""The run ends with an audit (`run.audit`). That only extends the history of a seed, which so keeps its bugs."""

RETIRED_KEYS: Final = 4
"""Keys are retired around faults (`workloads.retirement`), and every final phase has an audit."""

LATEST: Final = RETIRED_KEYS
