"""Find out whether a client can delete: with `erase(key)` for registers, and `remove(key, element)` for sets.

A client may forward every name to its server, or inherit methods of these names from a library.
Calling such a method could make a correct system look broken, so the mere name is not enough.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Collection
from pathlib import Path
from typing import Final, Protocol, runtime_checkable

from splitbrain.checkers.history.display import ERASE

REMOVE: Final = "remove"
DELETE_OPERATIONS: Final = frozenset({ERASE, REMOVE, "delete", "dequeue"})
"""The operations of all built-in workloads that take data away."""

_PARAMETER_COUNTS = {ERASE: 1, REMOVE: 2}
_COMPANIONS = {ERASE: ("read", "write", "cas"), REMOVE: ("add", "members")}
"""The methods that work on the same data."""


@runtime_checkable
class MayDelete(Protocol):
    async def list_deletes(self) -> Collection[str]:
        """Return which of `ERASE` and `REMOVE` the open client has."""


async def ask_for_deletes(client: object) -> Collection[str]:
    """Return the deletes of an open `Client`."""
    return await client.list_deletes() if isinstance(client, MayDelete) else ()


def find_offered_deletes(operations: Collection[str]) -> set[str]:
    """Return the deletes of a client process that lists these operations."""
    return _add_emulated({ERASE, REMOVE}.intersection(operations), operations.__contains__)


def find_defined_deletes(client: object) -> set[str]:
    """Return the deletes of an object that has a method for each operation."""
    defined = {name for name in (ERASE, REMOVE) if _has_parameters(client, name) and not _is_foreign(client, name)}
    return _add_emulated(defined, lambda name: getattr(client, name, None) is not None)


def _add_emulated(deletes: set[str], has_method: Callable[[str], bool]) -> set[str]:
    """Add `remove` if the client takes part in deletes, and its sets are registers (`cas_objects`)."""
    if ERASE in deletes and has_method("cas") and not any(map(has_method, (REMOVE, *_COMPANIONS[REMOVE]))):
        return {*deletes, REMOVE}
    return deletes


def _has_parameters(client: object, name: str) -> bool:
    """Return whether the client's class defines the method, and it requires just the arguments of a delete."""
    from inspect import Parameter, signature

    if _find_owner(client, name) is None:
        return False
    try:
        parameters = signature(getattr(client, name)).parameters.values()
    except (TypeError, ValueError):  # it is no method
        return False
    required = [parameter.kind for parameter in parameters if parameter.default is Parameter.empty]
    positional = required.count(Parameter.POSITIONAL_ONLY) + required.count(Parameter.POSITIONAL_OR_KEYWORD)
    return positional == _PARAMETER_COUNTS[name] and Parameter.KEYWORD_ONLY not in required


def _is_foreign(client: object, name: str) -> bool:
    """Return whether the method is inherited from a library, which cannot know where the subclass keeps its data."""
    library = _find_library(_find_owner(client, name))
    owners = [_find_owner(client, companion) for companion in _COMPANIONS[name]]
    return library is not None and any(_find_library(owner) != library for owner in owners if owner)


def _find_owner(client: object, name: str) -> type | None:
    return next((cls for cls in type(client).__mro__ if name in vars(cls)), None)


def _find_library(cls: type | None) -> str | None:
    """Return the installed package that defines the class; None if the user's own code does."""
    if cls is None:
        return None
    package = cls.__module__.partition(".")[0]
    file = getattr(sys.modules.get(cls.__module__), "__file__", None) or ""
    is_installed = not {"site-packages", "dist-packages"}.isdisjoint(Path(file).parts)
    return package if is_installed or package == "splitbrain" else None
