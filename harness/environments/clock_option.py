"""The `--clock` option: whether the service itself or libfaketime (`agent.faketime`) implements clock faults.

libfaketime only shifts clocks: changing the rate would need a faked monotonic clock, on which programs hang.
"""

from __future__ import annotations

from splitbrain.harness.environments.base import Capability, ClockSetting
from splitbrain.harness.errors import UsageError

LIBFAKETIME = "libfaketime"

CLOCKS = ("node", LIBFAKETIME)
"""The implementations of clock faults: the service's own node clock, or a library that is preloaded into it."""


def missing_capabilities(lacks: frozenset[Capability], clock: str) -> frozenset[Capability]:
    """Return the capabilities in `lacks` that are still missing with this implementation of clock faults."""
    return lacks - {Capability.CLOCK} if clock == LIBFAKETIME else lacks


def format_offset(setting: ClockSetting) -> str:
    """Return the content of libfaketime's file. Raises `UsageError` if the library does not support the setting."""
    if setting.rate != 1 or setting.strobe_ms:
        raise UsageError("libfaketime can shift a clock but not change its rate: use --clock node")
    return f"{setting.offset_ms / 1000:+.3f}"
