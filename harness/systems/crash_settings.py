"""Validate what an adapter declares about crashes of its nodes: `expected_exits` and `fatal_log_patterns`."""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from pathlib import PurePosixPath

from splitbrain.harness.agent.measurement_types import CRASH_SIGNALS
from splitbrain.harness.errors import UsageError
from splitbrain.harness.escape import short

_MAX_EXIT_STATUS = 255


def validate_expected_exits(system: str, exits: object) -> None:
    """Raise `UsageError` unless `exits` is a list of crash signals and exit statuses."""
    where = f"--system {system}: expected_exits"
    if isinstance(exits, str) or not isinstance(exits, Collection):
        raise UsageError(f'{where} must be a list such as ["SIGABRT"], not {short(repr(exits))}')
    for entry in exits:
        # `signal.SIGABRT` is an integer too, but not the status of an abort.
        if not (entry in CRASH_SIGNALS.values() or (type(entry) is int and 0 <= entry <= _MAX_EXIT_STATUS)):
            names = ", ".join(f'"{name}"' for name in CRASH_SIGNALS.values())
            raise UsageError(f"{where}: {short(repr(entry))} must be an exit status or one of {names}")


def validate_log_patterns(system: str, patterns: object, logs: Sequence[str]) -> None:
    """Raise `UsageError` unless `patterns` is a list of regular expressions, none of which matches an empty line.

    With patterns, the `logs` must have different base names, or only one of them would be fetched and searched.
    """
    where = f"--system {system}: fatal_log_patterns"
    if isinstance(patterns, str) or not isinstance(patterns, Collection):
        raise UsageError(f'{where} must be a list such as ["panic"], not {short(repr(patterns))}')
    if patterns and len({PurePosixPath(log).name for log in logs}) < len(set(logs)):
        raise UsageError(f"--system {system}: two of its `logs` have the same file name; rename one")
    for pattern in patterns:
        if not isinstance(pattern, str):
            raise UsageError(f"{where}: {short(repr(pattern))} must be a string; write flags inline, as in (?i)panic")
        try:
            matches_empty_line = re.search(pattern, "") is not None
        except (re.error, OverflowError) as error:
            raise UsageError(f"{where}: {short(repr(pattern))} is not a regular expression: {error}") from None
        if matches_empty_line:
            raise UsageError(f"{where}: {short(repr(pattern))} matches even an empty line; make it more specific")
