"""The custom faults of an adapter: their base class, which users know as `splitbrain.Fault`, and their validation.

`nemesis.faults.custom` schedules them like built-in faults, and `cluster.custom_faults` calls their methods.
"""

from __future__ import annotations

import copy
import re
from collections.abc import Collection, Mapping, Sequence
from itertools import filterfalse
from random import Random
from typing import TYPE_CHECKING, Any, ClassVar, Final

from splitbrain.harness.errors import UsageError
from splitbrain.harness.safety.escape import short
from splitbrain.harness.systems.checks import accepts_arguments, format_default_name, validate_stress_settings

if TYPE_CHECKING:
    from splitbrain.harness.nodes.location import NodeLocation
    from splitbrain.harness.systems.base import System

FAULT_NAME: Final = r"[A-Za-z][A-Za-z0-9_-]{0,39}"
"""The names that custom faults may have."""


class SkipFault(Exception):  # noqa: N818 - it is no error
    """The exception to raise in `Fault.start` if the fault is not possible just now, and `stop` has nothing to undo.

    The fault is then tried again later, and the run is not inconclusive.
    """


class Fault:
    """A custom fault. List the class, or an instance, in `System.faults`. Each run makes its own instance or copy.

    The methods are called in a thread, once for each node that the fault targets. They may be coroutines. They
    can use `stop`, `kill`, `start`, `read_file` and `write_file` of their nodes.

    Other faults leave a node alone while a custom fault keeps it stopped, and splitbrain starts the node after `stop`.

    By default, the fault waits until its target is ready, and calls `start` once. Two options change that, in
    `--nemesis` and in a scenario:

    - With `no-wait`, as in `compact:no-wait`, `start` is called as soon as the node's process runs.
    - With `repeat`, `start` and `stop` are called at the target nodes in turn, without a pause, until the fault ends.
      The calls never overlap, and pass over nodes that are down. If the fault has a `stop`, has `may_crash` or restarts
      a node, each call also waits until the cluster is healthy again.

    With either option, a node may refuse a call, and the evidence `calls` counts the calls that `worked`, were
    `skipped` or `failed`. If the fault has never worked, the audit calls it in the healed cluster, and the run is
    inconclusive unless the fault works there.

    A crash may break a fault such as a compaction for good, although no client notices. So if the fault has worked, and
    its last `start` at some node has failed, the audit calls `start` and `stop` there again in the healed cluster,
    until `start` works or the recovery timeout is over. If `start` still does not work, the outcome is as follows:

    - If `start` raises `SkipFault`, the run has a warning. So raise `SkipFault` wherever a correct node may refuse, for
      example because the action can be done only once.
    - The run is invalid if the node leads and the fault has worked at any leader, or if the node is a follower and the
      fault has worked at this node as a follower. In a system without a leader, every node counts as a follower.
    - If the node is a follower and the fault has worked at other followers only, the verdict is unknown.
    - If the node is a follower and the fault has worked only at leaders, or the reverse, the run has a warning.

    In the last two cases, the audit also calls the fault at a node where it must work, and a failure there makes the
    run invalid.
    """

    name: str
    """The name in `--nemesis` and in the history. Defaults to the class name: `flush-cache` for `FlushCache`."""
    timeout_s: float = 30.0
    """How long one call of `start` or `stop` may take."""
    may_crash: bool = False
    """Whether a target node may crash, or refuse to start, while the fault is active. It is started afterwards."""
    may_skew_clocks: bool = False
    """Whether the fault may make clocks wrong. From then on, any lease may end early, and under eventual
    consistency any delete may lose.
    """
    stress_settings: ClassVar[Mapping[str, Sequence[str]]] = {}
    """Like the adapter's, but only for the profile `points-actions`: settings that divide the work into many steps. In
    that profile, they take precedence over the adapter's stress settings.
    """
    system: System
    """The adapter of the run, for example to read its `tuning`."""

    def __init_subclass__(cls) -> None:
        """Default `name` to the class name."""
        if "name" not in vars(cls):
            cls.name = format_default_name(cls)

    def start(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> object:
        """Inject the fault at `node`, one of `nodes`, and return evidence that it took effect, such as a response.

        If this raises an exception, times out, or returns None, False or a command of `node.run` that has failed, there
        is no evidence, and the run is inconclusive.
        """
        return None

    def stop(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> object:
        """Undo the fault at `node`. The default does nothing, and the result is ignored.

        splitbrain calls `stop` after every call of `start` that has not raised `SkipFault`, even if `start` failed, and
        also after Ctrl-C. If `stop` raises an exception, splitbrain retries. Other faults may have killed, paused or
        cut off the node meanwhile, so make `stop` safe to call repeatedly, and on a node that has restarted.
        """
        return None


class AddedAction(Fault):
    """A fault of a built-in adapter, which its subclasses inherit only where it fits.

    A subclass does not get the action if it has a fault of that name. Neither does a subclass with its own `status`,
    whose nodes may not accept the built-in adapter's connections.
    """


def has_stop(fault: type[Fault] | Fault) -> bool:
    """Return whether the fault has anything to undo."""
    cls = fault if isinstance(fault, type) else type(fault)
    return cls.stop is not Fault.stop


def is_added_action(entry: object) -> bool:
    return _is_instance_or_subclass(entry, AddedAction)


def _is_built_in(definition: object) -> bool:
    return getattr(definition, "__module__", "").startswith("splitbrain.")


def list_custom_faults(system: type[System] | System) -> dict[str, type[Fault] | Fault]:
    """Return the classes and instances in an adapter's `faults` by name. Raises `UsageError` if one is invalid."""
    declared: object = system.faults
    entries: list[Any] = list(declared) if isinstance(declared, list | tuple) else [declared]
    faults: dict[str, type[Fault] | Fault] = {}
    for entry in filterfalse(is_added_action, entries):
        if (problem := _find_problem(entry)) is not None:
            raise UsageError(f"--system {system.name}: `faults`: {problem}")
        if entry.name in faults:
            raise UsageError(f"--system {system.name}: `faults`: two faults are named {entry.name}")
        faults[entry.name] = entry
    if _is_built_in(system.status) and _is_built_in(system.ask_status):
        for entry in filter(is_added_action, entries):
            faults.setdefault(entry.name, entry)
    return faults


def draw_fault_stress(system: type[System], names: Collection[str], random: Random) -> dict[str, str]:
    """Return a value for each of the `stress_settings` of the custom faults with these names. Raises `UsageError`."""
    drawn: dict[str, str] = {}
    for name, fault in list_custom_faults(system).items():
        if name not in names:
            continue
        drawn |= {setting: random.choice(values) for setting, values in _read_stress(system, fault).items()}
    # A subclass of a built-in adapter may replace `settings`, and still inherit the faults.
    return {setting: value for setting, value in drawn.items() if value in system.settings.get(setting, ())}


def list_stress_values(system: type[System]) -> dict[str, list[str]]:
    """Return all values in the `stress_settings` of the adapter and of its custom faults. Raises `UsageError`."""
    of_faults = [_read_stress(system, fault) for fault in list_custom_faults(system).values()]
    merged: dict[str, list[str]] = {}
    for stress in (system.stress_settings, *of_faults):
        for setting, values in stress.items():
            for value in values:
                # A subclass may replace `settings`, and still inherit stress settings.
                if value in system.settings.get(setting, ()) and value not in merged.get(setting, ()):
                    merged.setdefault(setting, []).append(value)
    return merged


def _read_stress(system: type[System], fault: type[Fault] | Fault) -> Mapping[str, Sequence[str]]:
    if not _is_built_in(fault):
        validate_stress_settings(f"{system.name}: the fault {fault.name}", fault.stress_settings, system.settings)
    return fault.stress_settings


def _is_instance_or_subclass(entry: object, base: type) -> bool:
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
