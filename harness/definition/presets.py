"""The presets of the simulated built-in Raft, which make `--nemesis all` differ from seed to seed.

Some bugs need a setting that is off by default, or two faults that coincide. An even mix of all faults hardly ever
provides that, so each seed has a preset, which changes a few settings and concentrates on a few faults. This is known
as swarm testing.

A test stores what was drawn, so changing the tables below does not change the replay of any stored run.
"""

from __future__ import annotations

import math
import sys
from collections.abc import Mapping, Sequence
from random import Random
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from splitbrain.harness.definition.options import MAX_SECONDS, MIN_INTERVAL_S
from splitbrain.harness.nemesis.faults.clock import ClockFault
from splitbrain.harness.nemesis.faults.packets import PacketsFault
from splitbrain.harness.nemesis.option import NemesisSpec, format_spec, parse_nemesis
from splitbrain.harness.safety.untrusted import Word

Settings = Mapping[str, str | int]
Choices = tuple[str, ...]
"""Values of `--nemesis`, of which one is drawn. Their intervals are multiples of the interval of `all`."""


class Variation(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """The name of a test's preset or profile, and the values that the user asked for before it was applied.

    Only the profiles of `--nemesis explore` change the fields from `rate` on.
    """

    profile: Word
    """The name of the preset or the profile."""
    nemesis: tuple[NemesisSpec, ...]
    """The faults that were asked for."""
    tuning: str | None
    """The settings of the system that were asked for."""
    rate: float | None = None
    """The rate that was asked for."""
    concurrency: int | None = None
    """The number of clients that was asked for."""
    operation_timeout_s: float | None = None
    """The timeout of operations that was asked for."""
    time_limit_s: float | None = None
    """The time limit that was asked for."""
    preloads: bool = False
    """True if the profile preloads keys. Its run writes as many keys as it can, and then stores their number in the
    test's `preload`.
    """


class Preset(Struct, frozen=True):
    """Conditions that one kind of bug needs: one value is drawn for each setting, and one of each set of choices.

    A lasting fault takes the place of the recurring fault of its type, so it should be one that the preset can spare.
    """

    name: str
    settings: Mapping[str, tuple[str | int, ...]] = {}
    faults: tuple[Choices, ...] = ()
    lasting: tuple[Choices, ...] = ()


_LEASE_CLOCKS: Final = ("clock:step=15ms:interval=2", "clock:step=-15ms:interval=2")
"""The largest clock faults that leases tolerate (`Raft.find_caveat`)."""

_CLIENTS_PER_APPLIED_ENTRY: Final = 20
"""Drawn values of `apply_per_tick` are for this many clients. With more, the backlog would grow without bound."""

_MIN_CHUNK_BYTES_FOR_LASTING_DELAY: Final = 1000
"""Each chunk of a snapshot takes a round trip, so with smaller ones a correct node may not catch up in time."""

_LASTING_OUTAGES: Final = ("kill:leader:lasting", "kill:minority:lasting", "pause:leader:lasting", "pause:edge:lasting")

PRESETS: Final = (
    Preset("uniform", lasting=(("pause:leader:lasting", "pause:minority:lasting"),)),
    Preset(
        "leases",
        {"reads": ("lease",)},
        faults=(
            ("partition:leader:interval=0.6", "partition:leader-in-minority:interval=0.6"),
            ("packets:delay=400ms:leader:interval=1.5",),  # replies arrive when the lease that they extend is over
            ("pause:leader:interval=2", "restart:edge:interval=0.5"),
        ),
        lasting=(_LASTING_OUTAGES,),
    ),
    Preset(
        "late-snapshots",
        {"snapshot_entries": (2, 5, 20)},
        faults=(
            (
                "packets:delay=300ms:reorder=50%",
                "packets:delay=400ms:jitter=400ms:minority",
                "packets:replay:interval=0.3",
            ),
            ("partition:one:interval=0.5", "partition:leader"),
        ),
        lasting=(_LASTING_OUTAGES,),
    ),
    Preset(
        "transfers",
        faults=(
            ("transfer:one:interval=0.1", "transfer:one:interval=0.2"),
            (
                "packets:delay=500ms:jitter=500ms:minority",
                "packets:delay=100ms:jitter=100ms:all",
                "packets:loss=30%:all",
            ),
            ("events:vote", "disk:lose:minority:delay=100ms:interval=0.2"),
        ),
        lasting=(("partition:deaf-leader:lasting",),),
    ),
    Preset(
        "slow-apply",
        {"snapshot_entries": (2, 5, 10), "apply_per_tick": (1,)},
        faults=(
            ("partition:one:interval=0.2", "pause:one:interval=0.1", "slow:duty:minority"),
            ("packets:delay=50ms:jitter=50ms:minority",),
        ),
        lasting=(_LASTING_OUTAGES,),
    ),
    Preset(
        "lease-transfers",
        {"reads": ("lease",)},
        faults=(("transfer:one:interval=0.2",), ("packets:delay=200ms:leader:interval=0.6",)),
        lasting=((*_LASTING_OUTAGES, "partition:deaf-leader:lasting", "partition:one-way:lasting"),),
    ),
    Preset(
        "elections",
        faults=(("transfer:one:interval=0.1",), ("disk:torn:majority:delay=300ms:interval=0.2",)),
        # Every remaining vote is needed, and only the nodes' own randomness can break a tie between candidates.
        lasting=(("partition:leader-in-minority:lasting",), ("packets:delay=100ms:jitter=0ms:all:lasting",)),
    ),
)
"""Consecutive seeds take these in turn, so that a few seeds cover them all."""


def select_preset(seed: int) -> Preset:
    """Return the preset of a seed."""
    return PRESETS[seed % len(PRESETS)]


def draw_settings(preset: Preset, specs: Sequence[NemesisSpec], clients: int, random: Random) -> Settings:
    """Return settings of the preset. They have no leases if the user named clock faults, which may break them."""
    settings = {name: random.choice(values) for name, values in preset.settings.items()}
    if "apply_per_tick" in settings:
        settings["apply_per_tick"] = int(settings["apply_per_tick"]) * math.ceil(clients / _CLIENTS_PER_APPLIED_ENTRY)
    if any(spec.named and spec.name == ClockFault.name for spec in specs):
        settings.pop("reads", None)
    return settings


def draw_faults(
    preset: Preset, specs: Sequence[NemesisSpec], settings: Settings, random: Random
) -> tuple[NemesisSpec, ...]:
    """Return the faults with the options of the preset. `settings` are all those that the nodes will run with."""
    for choices in preset.faults:
        specs = _draw_one(choices, specs, random)
    if settings.get("reads") == "lease":
        specs = _draw_one(_LEASE_CLOCKS, specs, random)
    return tuple(specs)


def draw_lasting_faults(
    preset: Preset, specs: Sequence[NemesisSpec], settings: Settings, random: Random
) -> tuple[NemesisSpec, ...]:
    """Return the faults with the lasting ones of the preset, unless the user named a lasting fault."""
    if any(spec.lasting for spec in specs):
        return tuple(specs)
    has_small_chunks = int(settings.get("chunk_bytes", sys.maxsize)) < _MIN_CHUNK_BYTES_FOR_LASTING_DELAY
    for choices in preset.lasting:
        if not (has_small_chunks and choices[0].startswith(PacketsFault.name)):
            specs = _draw_one(choices, specs, random)
    return tuple(specs)


def _draw_one(choices: Choices, specs: Sequence[NemesisSpec], random: Random) -> Sequence[NemesisSpec]:
    """Give one fault the options of a random choice. Faults that were named or have options already are left alone."""
    free = {spec.name: spec for spec in specs if not (spec.named or spec.given)}
    candidates = [spec for text in choices for spec in parse_nemesis(text, 1.0) if spec.name in free]
    if not candidates:
        return specs
    drawn = random.choice(candidates)
    interval_s = min(max(drawn.interval_s * free[drawn.name].interval_s, MIN_INTERVAL_S), MAX_SECONDS)
    return [replace(drawn, interval_s=interval_s, named=False) if spec.name == drawn.name else spec for spec in specs]


def describe_profile(name: str, specs: Sequence[NemesisSpec]) -> str:
    """Return a line that names the preset, or the profile of `explore`, and the faults whose options were drawn."""
    kind = "preset" if any(name == preset.name for preset in PRESETS) else "profile"
    drawn = ", ".join(format_spec(spec) for spec in specs if spec.is_drawn)
    line = f"this seed has the {kind} {name}"
    return f"{line}, with {drawn}" if drawn else line
