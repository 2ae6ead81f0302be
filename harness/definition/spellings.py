"""Equivalent ways to write the options of a test."""

from __future__ import annotations

import msgspec


class Spellings(msgspec.Struct, frozen=True):
    """Values of options that are equivalent to the values that a run was given.

    Finding these values requires importing the user's code. A gate never imports code that a stored file names, so the
    run records them.
    """

    systems: tuple[str, ...] = ()
    """The names of the adapter that ran."""
    workloads: tuple[str | None, ...] = ()
    """The names of the workload that ran. None stands for the system's default workload."""
    default_tuning: tuple[str, ...] = ()
    """The settings, such as `sync=yes`, that equal the system's defaults."""
