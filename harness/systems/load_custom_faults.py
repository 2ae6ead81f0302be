"""List, validate and instantiate the custom faults that an adapter declares."""

from __future__ import annotations

import copy
import re
from types import UnionType
from typing import TYPE_CHECKING, Any

from splitbrain.harness.errors import UsageError
from splitbrain.harness.escape import short
from splitbrain.harness.systems.custom_check_base import Check, accepts_arguments
from splitbrain.harness.systems.custom_fault_base import FAULT_NAME, Fault

if TYPE_CHECKING:
    from splitbrain.harness.systems.base import System


def list_custom_faults(system: type[System] | System) -> dict[str, type[Fault] | Fault]:
    """Return the classes and instances in an adapter's `faults` by name. Raises `UsageError` if one is invalid."""
    declared: object = system.faults
    entries: list[Any] = list(declared) if isinstance(declared, list | tuple) else [declared]
    if not any(_is_instance_or_subclass(entry, Fault | Check) or hasattr(entry, "start") for entry in entries):
        return {}  # an older adapter may use the attribute for something else
    faults: dict[str, type[Fault] | Fault] = {}
    for entry in entries:
        if (problem := _find_problem(entry)) is not None:
            raise UsageError(f"--system {system.name}: `faults`: {problem}")
        if entry.name in faults:
            raise UsageError(f"--system {system.name}: `faults`: two faults are named {entry.name}")
        faults[entry.name] = entry
    return faults


def _is_instance_or_subclass(entry: object, base: type | UnionType) -> bool:
    return issubclass(entry if isinstance(entry, type) else type(entry), base)


def _find_problem(entry: type[Fault] | Fault) -> str | None:
    """Return why an entry of `System.faults` cannot be used, or None if it can."""
    cls = entry if isinstance(entry, type) else type(entry)
    if not _is_instance_or_subclass(entry, Fault):
        return f"{short(repr(entry))} is not a subclass of splitbrain.Fault"
    for method in ("start", "stop"):
        if cls.start is Fault.start or not accepts_arguments(cls, method, 2):
            return f"{cls.__name__} has no method `{method}(self, node, nodes)`"
    if not isinstance(entry.name, str) or not re.fullmatch(FAULT_NAME, entry.name):
        return f"the name {short(repr(entry.name))} must be a letter and up to 39 letters, digits, `-` or `_`"
    if not isinstance(entry.timeout_s, int | float) or not entry.timeout_s > 0:
        return f"`timeout_s` of {entry.name} must be a number of seconds greater than 0"
    return None


def create_custom_faults(system: System) -> dict[str, Fault]:
    """Return an instance of each of the system's custom faults, by name. Raises `UsageError`."""
    faults = {}
    for name, entry in list_custom_faults(system).items():
        try:
            faults[name] = entry() if isinstance(entry, type) else copy.copy(entry)
        except Exception as error:
            problem = f"{name} cannot be created: {type(error).__name__}: {short(str(error))}"
            raise UsageError(f"--system {system.name}: `faults`: {problem}") from error
        faults[name].system = system
    return faults
