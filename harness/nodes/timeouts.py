"""The timeouts that depend on how fast a system is. An adapter sets them, and the options of a test override them.

Each has two names: the option `startup_timeout` (`--startup-timeout`) overrides the attribute `startup_timeout_s`.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import cached_property
from typing import Annotated, Final, NamedTuple

from splitbrain.harness.errors import UsageError
from splitbrain.harness.safety.escape import short

_MAX_TIMEOUT_S = 1e7

SOCKET_TIMEOUT_S: Final = 5.0
"""The least timeout on the sockets of built-in adapters. It only frees the threads of calls that were abandoned."""


class Timeouts(NamedTuple):
    """The timeouts of a run in seconds. Each is also an option (`definition.options`), with this name and help text."""

    operation_timeout: Annotated[float, "Seconds that one operation may take"] = 1.0
    startup_timeout: Annotated[float, "Seconds that the cluster may take to start"] = 60.0
    recovery_timeout: Annotated[float, "Seconds that the cluster may take to recover from faults"] = 60.0
    status_timeout: Annotated[float, "Seconds that a node may take to report its status"] = 0.5
    close_timeout: Annotated[float, "Seconds that the clients may take to close"] = 2.0

    def added_wait_s(self) -> float:
        """Return how much longer than with the default timeouts a run may wait for a slow system."""
        operation, startup, recovery, status, close = (
            max(value - default, 0.0) for value, default in zip(self, DEFAULT_TIMEOUTS, strict=True)
        )
        # The last attempt at `form` may begin just before the startup timeout. A run waits for recovery under lasting
        # faults, after a membership change and in two final phases. Operations and status calls come in many rounds.
        return 2 * startup + 4 * recovery + 60 * (operation + status) + close


DEFAULT_TIMEOUTS: Final = Timeouts()


def read_timeouts(system: object, overrides: Mapping[str, object] | None = None) -> Timeouts:
    """Return the timeouts of a `System` or its class, except those that `overrides` sets. Raises `UsageError`.

    A property has no value without an instance, so the default stands in for it in a class.
    """
    values = {}
    for option, default in DEFAULT_TIMEOUTS._asdict().items():
        value = (overrides or {}).get(option) or getattr(system, f"{option}_s")
        where = f"--system {getattr(system, 'name', '')}: {option}_s"
        values[option] = default if isinstance(value, property | cached_property) else require_seconds(value, where)
    return Timeouts(**values)


def require_seconds(value: object, where: str) -> float:
    """Return the value of a timeout. Raises a `UsageError` that begins with `where` if it is not a valid one."""
    if isinstance(value, bool) or not isinstance(value, int | float) or not 0 < value <= _MAX_TIMEOUT_S:
        expected = f"a number of seconds greater than 0 and at most {_MAX_TIMEOUT_S:.0f}"
        raise UsageError(f"{where} must be {expected}, not {short(repr(value))}")
    return float(value)


def choose_socket_timeout_s(system: object) -> float:
    """Return a timeout for the sockets of a built-in adapter, which never ends a call before the harness would."""
    timeouts = read_timeouts(system)
    return max(SOCKET_TIMEOUT_S, timeouts.operation_timeout, timeouts.status_timeout)


def describe_setting(option: str) -> str:
    """Return both names of a timeout for a message, as in: `startup_timeout_s` or --startup-timeout."""
    return f"`{option}_s` or --{option.replace('_', '-')}"
