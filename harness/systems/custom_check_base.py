"""The base class of custom checks, which an adapter lists in `System.checks`. `run.custom_checks` runs them."""

from __future__ import annotations

import re
from collections.abc import Awaitable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final, TypeGuard

from splitbrain.harness.errors import UsageError
from splitbrain.harness.escape import short
from splitbrain.harness.systems.timeouts import require_seconds

if TYPE_CHECKING:
    from splitbrain.checkers.history import History
    from splitbrain.harness.environments.node_location import NodeLocation

BUILT_IN_CHECKS: Final = ("linearizable", "invariants", "recovery", "exits", "log-patterns", "nemesis", "stats")
"""The rows of `results.json` whose names a custom check cannot have."""

_NAME_PATTERN = r"[A-Za-z][A-Za-z0-9_. -]{0,63}"


class Check:
    """A check of a whole run, with its own row in the results and its own signature.

    Subclass it, implement `check`, and list the class or an instance in `System.checks`.
    """

    name: str
    """The name of its row. Defaults to the class name: `replicas-agree` for `ReplicasAgree`."""
    timeout_s: float = 60.0
    """How long `check` may take before its verdict is unknown."""
    system: Any
    """The instance of the adapter that is being run. It is set before `check` is called."""

    def __init_subclass__(cls) -> None:
        if "name" not in vars(cls):
            cls.name = format_default_name(cls)

    def check(
        self, history: History, logs: Mapping[str, str], nodes: Sequence[NodeLocation]
    ) -> bool | str | Awaitable[bool | str | None] | None:
        """Return None or True to pass. Return False or a message, or raise `AssertionError`, to fail.

        Any other exception makes the verdict unknown. Called in a separate thread after the final reads, while the
        nodes still run. `history` has the operations of the clients, and `logs` the text of each node's `node.log`, by
        the node's name. If the cluster has not recovered, using `nodes` ends the check with an unknown verdict.
        """
        raise UsageError(f"{type(self).__name__} has no method `check`")


def format_default_name(cls: type) -> str:
    """Return the name of a custom check or fault that sets none: `replicas-agree` for the class `ReplicasAgree`."""
    return re.sub(r"(?<=[a-z0-9])(?=[A-Z])", "-", cls.__name__).lower().lstrip("_")


def accepts_arguments(cls: type, method: str, count: int) -> bool:
    """Return whether an instance of the class can call the method with this many positional arguments."""
    import inspect

    function = inspect.getattr_static(cls, method)
    try:
        if inspect.isfunction(function):
            inspect.signature(function, follow_wrapped=False).bind(*range(1 + count))
    except TypeError:
        return False
    return True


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
