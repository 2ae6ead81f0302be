"""List and validate the custom checks that an adapter declares."""

from __future__ import annotations

import re
from typing import Final, TypeGuard

from splitbrain.harness.errors import UsageError
from splitbrain.harness.escape import short
from splitbrain.harness.systems.custom_check_base import Check, accepts_arguments
from splitbrain.harness.systems.timeouts import require_seconds

BUILT_IN_CHECKS: Final = ("linearizable", "invariants", "recovery", "exits", "log-patterns", "nemesis", "stats")
"""The rows of `results.json` whose names a custom check cannot have."""

_NAME_PATTERN = r"[A-Za-z][A-Za-z0-9_. -]{0,63}"


def list_checks(system: object) -> list[Check | type[Check]]:
    """Return the custom checks of a `System` or its class. Raises `UsageError` if they are declared wrongly.

    An attribute `checks` without any `Check` is ignored: adapters could use that name before custom checks existed.
    """
    declared, where = getattr(system, "checks", ()), f"--system {getattr(system, 'name', '')}: checks"
    if _is_check(declared):
        raise UsageError(f"{where} must be a list of checks; put it in brackets")
    entries = list(declared.values()) if isinstance(declared, dict) else declared
    if not isinstance(entries, list | tuple | set | frozenset) or not any(map(_is_check, entries)):
        return []
    if not isinstance(declared, list | tuple):
        raise UsageError(f"{where} must be a list of checks, not a {type(declared).__name__}")
    names = set(BUILT_IN_CHECKS)
    for check in declared:
        if not _is_check(check):
            raise UsageError(f"{where}: {short(repr(check))} must be a subclass of splitbrain.Check, or an instance")
        _validate_check(check, where)
        if check.name in names:
            raise UsageError(f"{where}: the name {check.name} is taken; set another `name`")
        names.add(check.name)
    return list(declared)


def find_ignored_checks(system: object) -> list[str]:
    """Return the names of the functions and classes in an attribute `checks` that is ignored for lack of a `Check`."""
    declared = getattr(system, "checks", ())
    if list_checks(system) or not isinstance(declared, list | tuple):
        return []
    candidates = [entry for entry in declared if callable(entry) or hasattr(entry, "check")]
    return [getattr(entry, "__name__", type(entry).__name__) for entry in candidates]


def _is_check(value: object) -> TypeGuard[Check | type[Check]]:
    return isinstance(value, Check) or (isinstance(value, type) and issubclass(value, Check))


def _validate_check(check: Check | type[Check], where: str) -> None:
    """Raise `UsageError` if the check has no method `check`, or a bad name or timeout."""
    kind = check if isinstance(check, type) else type(check)
    if kind.check is Check.check or not accepts_arguments(kind, "check", 3):
        raise UsageError(f"{where}: {kind.__name__} has no method `check(self, history, logs, nodes)`")
    if not isinstance(check.name, str) or not re.fullmatch(_NAME_PATTERN, check.name):
        expected = "a short name such as replicas-agree, which begins with a letter"
        raise UsageError(f"{where}: the `name` of {kind.__name__} must be {expected}, not {short(repr(check.name))}")
    require_seconds(check.timeout_s, f"{where}: the `timeout_s` of {kind.__name__}")


def sum_check_timeouts(system: object) -> float:
    """Return how many seconds all custom checks of a `System` or its class may take together."""
    return sum(check.timeout_s for check in list_checks(system))
