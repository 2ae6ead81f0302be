"""The checks that an adapter declares, and their validation: `checks`, `expected_exits` and `fatal_log_patterns`.

`harness.checks` runs them. `stress_settings` and `tolerated_faults` are validated here too.
"""

from __future__ import annotations

import re
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Collection, Mapping, Sequence
from functools import cached_property
from pathlib import PurePosixPath
from typing import TYPE_CHECKING, Any, Final, TypeGuard

from splitbrain.harness.agent.measurements import CRASH_SIGNALS
from splitbrain.harness.errors import UsageError
from splitbrain.harness.nodes.timeouts import require_seconds
from splitbrain.harness.safety.escape import short

if TYPE_CHECKING:
    from splitbrain.checkers.history import History
    from splitbrain.checkers.result import Failure
    from splitbrain.harness.nodes.location import NodeLocation

    _Answer = bool | str | Failure | Sequence[Failure] | None

BUILT_IN_CHECKS: Final = ("linearizable", "invariants", "recovery", "exits", "log-patterns", "nemesis", "stats")
"""The rows of `results.json` whose names a custom check cannot have."""

_NAME_PATTERN = r"[A-Za-z][A-Za-z0-9_. -]{0,63}"

_MAX_EXIT_STATUS = 255

MIN_VALUE_BYTES = 16
"""A string has to name the integer that it stands for."""
_MAX_VALUE_BYTES = 1 << 24


class Check:
    """A custom check of a whole run. It gets its own row in the results and its own failure signature.

    Subclass it, implement `check`, and list the class or an instance in `System.checks`.
    """

    name: str
    """The name of the check in the results. Defaults to the class name: `replicas-agree` for `ReplicasAgree`."""
    timeout_s: float = 60.0
    """How long `check` may take before its verdict is unknown."""
    system: Any
    """The instance of the adapter that is being run. It is set before `check` is called."""

    def __init_subclass__(cls) -> None:
        if "name" not in vars(cls):
            cls.name = format_default_name(cls)

    def check(
        self, history: History, logs: Mapping[str, str], nodes: Sequence[NodeLocation]
    ) -> _Answer | Awaitable[_Answer]:
        """Return None or True to pass. Return False or a message, or raise `AssertionError`, to fail.

        To give each kind of failure its own signature, return a list of `Failure`; an empty list passes. Any other
        exception or result makes the verdict unknown.

        splitbrain calls this method in a separate thread after the final reads, while the nodes still run.

        - `history` has the operations of the clients.
        - `logs` maps each node's name to the text of its `node.log`. If the log has been shortened, which happens
          beyond 8 MiB, reading it ends the check with an unknown verdict.
        - `nodes` has a `NodeLocation` for each node, except damaged ones that have not recovered. You can use this list
          only if the cluster has recovered from the faults. Otherwise, any use of the list, such as a loop over it,
          ends the check with an unknown verdict.
        """
        raise UsageError(f"{type(self).__name__} has no method `check`")


def format_default_name(cls: type) -> str:
    """Return the name of a custom check or fault that sets none: `replicas-agree` for the class `ReplicasAgree`."""
    return re.sub(r"(?<=[a-z0-9])(?=[A-Z])", "-", cls.__name__).lower().lstrip("_")


def validate_data_attributes(system: str, max_value_bytes: object, can_delete: object) -> None:
    """Raise `UsageError` for a wrong value. That of a property is validated once there is an instance."""
    is_size = type(max_value_bytes) is int and MIN_VALUE_BYTES <= max_value_bytes <= _MAX_VALUE_BYTES
    if not (is_size or max_value_bytes is None or isinstance(max_value_bytes, property)):
        expected = f"an integer from {MIN_VALUE_BYTES} to {_MAX_VALUE_BYTES}"
        raise UsageError(f"--system {system}: max_value_bytes must be {expected}, not {short(repr(max_value_bytes))}")
    if isinstance(can_delete, str):  # even "no" would be true
        raise UsageError(f"--system {system}: can_delete must be True or False, not {short(repr(can_delete))}")


_SERVINGS = ("one", "some", "fixed", "all")


def validate_recovery_attributes(
    system: str, max_keys: object, serves: object, last_write_wins: object, may_rejoin_as_standby: object
) -> None:
    """Raise `UsageError` for a wrong value. That of a property is validated once there is an instance."""
    is_count = type(max_keys) is int and max_keys > 0
    if not (is_count or max_keys is None or isinstance(max_keys, property)):
        raise UsageError(f"--system {system}: max_keys must be a positive integer, not {short(repr(max_keys))}")
    rows = serves.values() if isinstance(serves, Mapping) else [serves]
    if not (serves is None or isinstance(serves, property) or all(row in _SERVINGS for row in rows)):
        expected = f"{', '.join(map(repr, _SERVINGS))}, or a mapping from kinds of operation to these"
        raise UsageError(f"--system {system}: serves must be {expected}, not {short(repr(serves))}")
    if not isinstance(last_write_wins, bool | property | None):
        given = short(repr(last_write_wins))
        raise UsageError(f"--system {system}: last_write_wins must be True, False or None, not {given}")
    if not isinstance(may_rejoin_as_standby, bool | property):
        given = short(repr(may_rejoin_as_standby))
        raise UsageError(f"--system {system}: may_rejoin_as_standby must be True or False, not {given}")


def accepts_arguments(cls: type, method: str, count: int) -> bool:
    """Return whether an instance of the class can call the method with this many positional arguments."""
    import inspect

    function = inspect.getattr_static(cls, method)
    try:
        if inspect.isfunction(function):
            inspect.signature(function, follow_wrapped=False).bind(*range(1 + count))
        elif isinstance(function, staticmethod | classmethod) and inspect.isfunction(function.__func__):
            inspect.signature(getattr(cls, method), follow_wrapped=False).bind(*range(count))
    except TypeError:
        return False
    return True


def validate_node_method(system: str, cls: type, method: str) -> None:
    """Raise `UsageError` unless the adapter's class has a method of that name that takes `node` and `nodes`."""
    if not callable(getattr(cls, method)) or not accepts_arguments(cls, method, 2):
        problem = f"`{method}` must be a method that takes (self, node, nodes)"
        raise UsageError(f"--system {system}: {problem}; if it has another purpose, rename it")


def list_checks(system: object) -> list[Check | type[Check]]:
    """Return the custom checks of a `System` or its class. Raises `UsageError` if they are declared wrongly.

    A property has no value without an instance, so a class with one counts as having no checks.
    """
    declared = getattr(system, "checks", ())
    where = f"--system {getattr(system, 'name', '')}: checks"
    if isinstance(declared, property | cached_property):
        return []
    if _is_check(declared):
        raise UsageError(f"{where} must be a list of checks; put it in brackets")
    if not isinstance(declared, list | tuple):
        problem = f"must be a list of checks, not a {type(declared).__name__}"
        raise UsageError(f"{where} {problem}; if it has another purpose, rename it")
    names = set(BUILT_IN_CHECKS)
    for check in declared:
        if not _is_check(check):
            raise UsageError(f"{where}: {short(repr(check))} must be a subclass of splitbrain.Check, or an instance")
        _validate_check(check, where)
        if check.name in names:
            raise UsageError(f"{where}: the name {check.name} is taken; set another `name`")
        names.add(check.name)
    return list(declared)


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
        raise UsageError(f"--system {system}: two of its `logs` have the same file name; rename either file")
    for pattern in patterns:
        if not isinstance(pattern, str):
            raise UsageError(f"{where}: {short(repr(pattern))} must be a string; write flags inline, as in (?i)panic")
        try:
            matches_empty_line = re.search(pattern, "") is not None
        except (re.error, OverflowError) as error:
            raise UsageError(f"{where}: {short(repr(pattern))} is not a regular expression: {error}") from None
        if matches_empty_line:
            raise UsageError(f"{where}: {short(repr(pattern))} matches even an empty line; make it more specific")


def validate_stress_settings(system: str, stress: object, settings: Mapping[str, Sequence[str]]) -> None:
    """Raise `UsageError` unless `stress` maps names of `settings` to lists of some of their values."""
    where = f"--system {system}: stress_settings"
    if not isinstance(stress, Mapping):
        raise UsageError(f'{where} must be a dict such as {{"entries": ["10", "3"]}}, not {short(repr(stress))}')
    for name, values in stress.items():
        if name not in settings:
            raise UsageError(f"{where}: {short(repr(name))} is not in `settings`; declare it there too")
        if not (isinstance(values, list | tuple) and values and all(value in settings[name] for value in values)):
            raise UsageError(f"{where}[{name!r}] must list some of {list(settings[name])}, not {short(repr(values))}")


def validate_tolerated_faults(system: str, faults: object) -> None:
    """Raise `UsageError` unless `faults` lists some of those that destroy data."""
    if not isinstance(faults, list | tuple | set | frozenset) or any(name not in ("wipe", "damage") for name in faults):
        expected = 'must list "wipe", "damage" or both'
        raise UsageError(f"--system {system}: tolerated_faults {expected}, not {short(repr(faults))}")


class HasCaveats(ABC):
    """A second base class for an adapter whose system gives up its guarantees under some settings and faults.

    It is separate from `System`, where a new name could clash with one in a user's adapter.
    """

    @classmethod
    @abstractmethod
    def find_caveat(cls, tuning: Mapping[str, str | int], fault: str, request: Mapping[str, object]) -> str | None:
        """Return a warning if even correct nodes may violate safety under this fault; else None.

        `request` has the fault's parameters. The warning is appended to the reason, and does not change the verdict.
        """
