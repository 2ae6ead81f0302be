"""Refuse a setting of a built-in server that a subclass ignores, because it replaces `command` or `files`."""

from __future__ import annotations

from collections.abc import Mapping
from tempfile import TemporaryDirectory

from splitbrain.harness.errors import UsageError
from splitbrain.harness.systems.base import System
from splitbrain.harness.systems.client_settings import find_built_in
from splitbrain.harness.systems.description import describe_nodes
from splitbrain.harness.systems.faults import list_stress_values
from splitbrain.harness.systems.support import list_own_attributes

_NODE_METHODS = ("command", "files", "setup_commands", "variables")


def refuse_ignored_settings(system: type[System], tuning: Mapping[str, str | int]) -> None:
    """Raise `UsageError` for a setting that changes the built-in adapter's nodes, but not its subclass's."""
    built_in = find_built_in(system)
    own = list_own_attributes(system)
    if built_in is None or built_in is system or own.isdisjoint(_NODE_METHODS) or "settings" in own:
        return
    drawn = list_stress_values(system)
    for name, value in tuning.items():
        if value in drawn.get(name, ()):
            continue  # a run may have chosen it by itself
        if _changes_nodes(built_in, tuning, name) and not _changes_nodes(system, tuning, name):
            advice = "omit it, or let the adapter pass it on from `self.tuning`"
            raise UsageError(f"--tuning {name}={value}: the nodes of {system.__name__} would not get it; {advice}")


def _changes_nodes(system: type[System], tuning: Mapping[str, str | int], name: str) -> bool:
    """Return whether imaginary nodes differ without this setting."""
    others = {other: value for other, value in tuning.items() if other != name}
    with TemporaryDirectory(prefix="splitbrain-") as root:
        return _describe(system(tuning=tuning), root) != _describe(system(tuning=others), root)


def _describe(system: System, root: str) -> list[object]:
    return [node.ask(method) for node in describe_nodes(system, ("n1", "n2", "n3"), root) for method in _NODE_METHODS]
