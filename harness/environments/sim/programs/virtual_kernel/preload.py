"""Import modules once for all nodes, and guard against differences in `sys.argv` and `sys.path` between them."""

from __future__ import annotations

import os
import sys
from importlib import import_module
from importlib.machinery import PathFinder
from typing import Any, Final

from . import channel as channel

_READING_METHODS: Final = "__getitem__ __iter__ __len__ __contains__ __add__ __eq__ __repr__ copy count index"

_origins: dict[str, str] = {}
"""The file of each top-level module that was preloaded for the program."""
_checked_path: list[str] = []


class _NodeArguments(list[str]):
    """The `sys.argv` of all processes. A preloaded module may keep a reference to it, but must not read it."""


def _guard_arguments(name: str) -> None:
    def read(*arguments: Any) -> Any:
        channel.require_node()
        return getattr(list, name)(*arguments)

    setattr(_NodeArguments, name, read)


def install() -> None:
    for name in _READING_METHODS.split():
        _guard_arguments(name)
    sys.argv = _NodeArguments([""])
    _checked_path[:] = sys.path


def preload(name: str, is_trusted: bool) -> None:
    """Import a module for all nodes. Exit if that fails or depends on the node, since an import cannot be undone."""
    get_random_state = sys.modules["random"].getstate
    known = set(sys.modules)
    random_state = get_random_state()
    channel.is_preloading = not is_trusted
    try:
        import_module(name)
    except BaseException as error:  # noqa: BLE001 - each node will report it
        if not (isinstance(error, ModuleNotFoundError) and error.name == name):  # an attribute, and not a module
            channel.exit_for_real(0)
    if get_random_state() != random_state:
        channel.require_node()
    channel.is_preloading = False
    if is_trusted:
        return
    for added in sorted(sys.modules.keys() - known):
        spec = None if "." in added else getattr(sys.modules[added], "__spec__", None)
        if spec is not None and spec.has_location:
            _origins[added] = spec.origin


def check_search_path() -> None:
    """End the run if a directory that was added to `sys.path` hides a preloaded module: other code would be tested."""
    if sys.path == _checked_path:
        return
    names = {name for place in sys.path if place not in _checked_path for name in _list_module_names(place)}
    _checked_path[:] = sys.path
    for name in sorted(names & _origins.keys()):
        spec = PathFinder.find_spec(name)
        if spec is not None and spec.origin and not os.path.samefile(spec.origin, _origins[name]):
            channel.refuse(f"the simulator has already imported {_origins[name]}, which {spec.origin} should replace")


def _list_module_names(directory: str) -> list[str]:
    try:
        return [name.partition(".")[0] for name in os.listdir(directory or ".")]
    except (OSError, TypeError):  # Python ignores such entries too
        return []
