"""The `--clock` option: which clock a clock fault changes, and by what means.

    node         the service's own node clock if it has one, and otherwise its wall clock, through the clock layer
    monotonic    the same, but with the clock layer the monotonic clock also follows changes of rate
    libfaketime  the wall clock, through a preloaded library (`agent.libfaketime`)

libfaketime only shifts clocks: changing the rate would need a faked monotonic clock, on which programs hang.
"""

from __future__ import annotations

from splitbrain.harness.environments.base import ClockSetting
from splitbrain.harness.errors import UsageError

MONOTONIC = "monotonic"
LIBFAKETIME = "libfaketime"

CLOCKS = ("node", MONOTONIC, LIBFAKETIME)

NO_CLOCK_READ = "no node read a clock, except while it started"


def format_offset(setting: ClockSetting) -> str:
    """Return the content of libfaketime's file. Raises `UsageError` if the library does not support the setting."""
    if setting.rate != 1 or setting.strobe_ms:
        raise UsageError("libfaketime can shift a clock but not change its rate: use --clock node")
    return f"{setting.offset_ms / 1000:+.3f}"
