"""The settings of the Raft service that `--tuning` changes, to make rare events common.

With the defaults, a lightly loaded run reaches no second log segment, no snapshot and no expired session.
"""

from __future__ import annotations

from collections.abc import Mapping
from random import Random
from typing import Final, get_args, get_type_hints

import msgspec

from splitbrain.harness.errors import UsageError
from splitbrain.harness.safety.escape import short
from splitbrain.raft_impl.node import Tuning

Settings = dict[str, int | str]

SIMULATED_DEFAULTS: Final[Settings] = {"snapshot_entries": 250}
"""The settings of simulated nodes that differ from those of real ones: each run of some seconds tests snapshots, and a
restarted node need not repeat the whole run."""

SEGMENT_SIZES: Final = (500, Tuning().segment_bytes)
"""Each simulated member picks one at random. Small segments fill up in every run; large ones hold more to damage."""

DIFFERENT_IF_SIMULATED: Final = frozenset(name.replace("_", "-") for name in (*SIMULATED_DEFAULTS, "segment_bytes"))
"""The settings for which `--tuning` with the default of real nodes changes a simulated run."""

_RANDOM_CHOICES: Final[Mapping[str, tuple[int, ...]]] = {
    "snapshot_entries": (5, 20, 100),
    "segment_bytes": (100, 2_000, 50_000),
    "chunk_bytes": (100, 5_000),
    "apply_per_tick": (2, 5),
}
"""The values for random tuning. `reads` is excluded, because some of its values allow stale reads."""

_SHORT_LOGS: Final = (3, 10, 30)
"""The fallback values of `snapshot_entries`. Snapshots race with in-flight entries only if the log is about as long as
the number of entries in flight.
"""

_SPARE_SESSIONS: Final = (-1, 0, 5)
"""The number of sessions minus the number of writing clients, which are about half of all clients. With far fewer
sessions, each client would evict the next, and hardly any update would succeed.
"""


def _possible_values(name: str, kind: object) -> tuple[str, ...]:
    """Return the possible values of a setting, starting with the default; "..." stands for any number."""
    default = getattr(Tuning(), name)
    choices = get_args(kind) if isinstance(default, str) else ("...",)
    return tuple(dict.fromkeys([str(default), *choices]))


KNOWN_SETTINGS: Final[Mapping[str, tuple[str, ...]]] = {
    name.replace("_", "-"): _possible_values(name, kind) for name, kind in get_type_hints(Tuning).items()
}
"""The settings, as `splitbrain systems` lists them."""


def parse_tuning(text: str | None) -> Settings:
    """Return the settings in `snapshot-entries=100,reads=lease`, by name. Raises `UsageError`."""
    if text is None:
        return {}
    pairs = [part.partition("=")[::2] for part in text.split(",")]
    values = {name.replace("-", "_"): value for name, value in pairs}
    try:
        tuning = msgspec.convert(values, Tuning, strict=False)
    except msgspec.ValidationError as error:
        raise UsageError(f"--tuning {short(text)}: {error}; known settings are {', '.join(KNOWN_SETTINGS)}") from error
    return {name: getattr(tuning, name) for name in values}


def random_tuning(random: Random, clients: int) -> Settings:
    """Return random settings for a run with this many clients.

    A stored run records only its seed, so any new random choice must be added at the end.
    """
    settings: Settings = {
        name: random.choice(values) for name, values in _RANDOM_CHOICES.items() if random.random() < 0.5
    }
    if random.random() < 0.5:
        settings["max_sessions"] = max(1, clients // 2 + random.choice(_SPARE_SESSIONS))
    settings.setdefault("snapshot_entries", random.choice(_SHORT_LOGS))
    return settings
