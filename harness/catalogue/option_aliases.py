"""The ways to write the options of a run that select the same system, workload and tuning."""

from __future__ import annotations

import msgspec


class Spellings(msgspec.Struct, frozen=True):
    """What only the user's code can tell. The run records it, since a gate never imports code that a record names.

    `systems` and `workloads` are names of the classes that ran; None stands for the system's default workload.
    `default_tuning` has the settings, such as `sync=yes`, that change nothing. Runs of earlier releases have none.
    """

    systems: tuple[str, ...] = ()
    workloads: tuple[str | None, ...] = ()
    default_tuning: tuple[str, ...] = ()
