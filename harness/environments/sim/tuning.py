"""The settings of the Raft service that make rare things common, as `--tuning` has them.

With little load, a run otherwise reaches no second log segment, no snapshot and no expired session.
"""

from __future__ import annotations

from collections.abc import Mapping
from random import Random
from typing import Final, get_args, get_type_hints

import msgspec

from splitbrain.harness.errors import UsageError
from splitbrain.harness.escape import short
from splitbrain.raft_impl.node import Tuning

Settings = dict[str, int | str]

SIMULATED: Final[Settings] = {"snapshot_entries": 250}
"""The settings of simulated nodes that differ from those of real ones: each run of some seconds tests snapshots, and a
restarted node need not repeat the whole run."""

SEGMENT_SIZES: Final = (500, Tuning().segment_bytes)
"""Each simulated member draws one. Small segments end in every run, and only a large one has much to be damaged."""

DIFFERENT_IF_SIMULATED: Final = frozenset(name.replace("_", "-") for name in (*SIMULATED, "segment_bytes"))
"""The settings for which `--tuning` with the default of real nodes changes a simulated run."""

_DRAWN: Final[Mapping[str, tuple[int, ...]]] = {
    "snapshot_entries": (5, 20, 100),
    "segment_bytes": (100, 2_000, 50_000),
    "chunk_bytes": (100, 5_000),
    "apply_per_tick": (2, 5),
}
"""What may be drawn. `reads` is left alone, because some of its values are allowed to return stale data."""

_SHORT_LOGS: Final = (3, 10, 30)
"""The `snapshot_entries` if none were drawn. Snapshots race with entries in flight only if the log is about as short as
those are many."""

_SPARE_SESSIONS: Final = (-1, 0, 5)
"""How many more sessions there are than clients that write, which are about half of them. With far fewer, each client
would evict the next, and hardly any update would succeed."""


def _values(name: str, kind: object) -> tuple[str, ...]:
    """Return the possible values of a setting, the default first; numbers have too many to name them."""
    default = getattr(Tuning(), name)
    words = get_args(kind) if isinstance(default, str) else ("...",)
    return tuple(dict.fromkeys([str(default), *words]))


KNOWN: Final[Mapping[str, tuple[str, ...]]] = {
    name.replace("_", "-"): _values(name, kind) for name, kind in get_type_hints(Tuning).items()
}
"""The settings, as `splitbrain systems` lists them."""


def parse_tuning(text: str | None) -> Settings:
    """Return the settings in `snapshot-entries=100,reads=lease`, by name. Raises `UsageError`."""
    if text is None:
        return {}
    pairs = [part.partition("=")[::2] for part in text.split(",")]
    given = {name.replace("-", "_"): value for name, value in pairs}
    try:
        tuning = msgspec.convert(given, Tuning, strict=False)
    except msgspec.ValidationError as error:
        raise UsageError(f"--tuning {short(text)}: {error}; known settings are {', '.join(KNOWN)}") from error
    return {name: getattr(tuning, name) for name in given}


def draw_tuning(random: Random, clients: int) -> Settings:
    """Return random settings for a run with so many clients.

    A stored run has only its seed, so new draws belong at the end.
    """
    drawn: Settings = {name: random.choice(values) for name, values in _DRAWN.items() if random.random() < 0.5}
    if random.random() < 0.5:
        drawn["max_sessions"] = max(1, clients // 2 + random.choice(_SPARE_SESSIONS))
    drawn.setdefault("snapshot_entries", random.choice(_SHORT_LOGS))
    return drawn
