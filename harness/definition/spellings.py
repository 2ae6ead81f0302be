"""Equivalent ways to write the options of a test."""

from __future__ import annotations

import msgspec


class Spellings(msgspec.Struct, frozen=True):
    """Option values that are equivalent to those of a run.

    Finding them requires importing the user's code. A gate never imports code that a record refers to, so the run
    records them. Runs of earlier releases have none.

    `systems` and `workloads` are the names of the classes that ran, where None stands for the system's default
    workload. `default_tuning` lists the settings, such as `sync=yes`, that equal the system's defaults.
    """

    systems: tuple[str, ...] = ()
    workloads: tuple[str | None, ...] = ()
    default_tuning: tuple[str, ...] = ()
