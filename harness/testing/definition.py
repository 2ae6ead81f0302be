"""Tests defined by keyword options, as the pytest marker and `simulate` take them."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

import msgspec

from splitbrain.harness.errors import UsageError
from splitbrain.harness.generator.scheduled import Operations, ScheduledOperation
from splitbrain.harness.nemesis.explicit_schedule import FaultWindow, Schedule
from splitbrain.harness.options import OPTIONS, Options
from splitbrain.harness.test import Test, define

DEFAULTS: Mapping[str, object] = {"env": "sim", "time_limit": 10.0}
"""Where a test case differs from `splitbrain run`: a suite has many, so each must be fast."""


def define_case(
    *,
    seed: int,
    schedule: Iterable[FaultWindow | Mapping[str, object]] | None = None,
    operations: Iterable[ScheduledOperation | Mapping[str, object]] | None = None,
    **given: object,
) -> Test:
    """Return the test that `splitbrain run` makes of options of these names.

    With a `schedule`, faults follow that, and `nemesis` and `interval` do not matter. With `operations`, clients
    do only these. Raises `UsageError` with everything that is wrong.
    """
    if unknown := [name for name in given if name not in OPTIONS]:
        raise UsageError(
            f"{', '.join(unknown)}: unknown option; choose from {', '.join(OPTIONS)}, schedule, operations"
        )
    try:
        options = msgspec.convert({**DEFAULTS, **given}, Options)
    except msgspec.ValidationError as error:
        raise UsageError(str(error).replace(" - at `$.", " for `")) from error
    windows = None if schedule is None else _windows(schedule)
    return define(options, seed, windows, None if operations is None else _operations(operations))


def _operations(operations: Iterable[ScheduledOperation | Mapping[str, object]]) -> Operations:
    try:
        # Through JSON, so that values are what they will be when the test is replayed from its artefact.
        return msgspec.json.decode(msgspec.json.encode(list(operations)), type=Operations)
    except (msgspec.ValidationError, TypeError) as error:
        raise UsageError(f"operations: {error}; each has time_ns, client, f and optionally key and value") from error


def _windows(schedule: Iterable[FaultWindow | Mapping[str, object]]) -> Schedule:
    try:
        return msgspec.convert([msgspec.to_builtins(window) for window in schedule], tuple[FaultWindow, ...])
    except msgspec.ValidationError as error:
        raise UsageError(
            f"schedule: {error}; each has fault, begin_ns, end_ns, asked and optionally resolved"
        ) from error
