"""What an adapter supports, going by the methods and attributes that it defines."""

from __future__ import annotations

from inspect import getfile
from pathlib import Path

from splitbrain.harness.clients.base import ClientCommand, split_command
from splitbrain.harness.nodes.capabilities import Capability
from splitbrain.harness.safety.references import expand
from splitbrain.harness.systems.base import System
from splitbrain.harness.systems.checks import validate_data_attributes, validate_recovery_attributes

MEMBER_METHODS = ADD, REMOVE = ("add_member", "remove_member")


def find_lacking(system: System | type[System]) -> frozenset[Capability]:
    """Return `lacks`, without the faults for whose methods the adapter has a definition.

    A subclass can set `lacks` again, to turn off a fault whose methods it only inherits.
    """
    cls = _get_class(system)
    methods = {
        Capability.MEMBERSHIP: MEMBER_METHODS if changes_singly(cls) else ("change_members",),
        Capability.TRANSFER: ("transfer",),
    }
    younger = cls.__mro__[: 1 + next(index for index, base in enumerate(cls.__mro__) if "lacks" in vars(base))]
    defined = {name for base in younger if base is not System for name, value in vars(base).items() if value}
    return frozenset(system.lacks) - {capability for capability in methods if defined & {*methods[capability]}}


def changes_singly(system: System | type[System]) -> bool:
    """Return whether `add_member` and `remove_member` change the members, instead of `change_members`."""
    cls = _get_class(system)
    return cls.change_members is System.change_members and len(list_member_methods(cls)) == len(MEMBER_METHODS)


def describe_missing_methods(system: System | type[System]) -> str:
    """Say what an adapter needs for membership changes."""
    missing = [name for name in MEMBER_METHODS if name not in list_member_methods(_get_class(system))]
    methods = " and ".join(f"`{name}(self, node, nodes)`" for name in missing)
    return f"the adapter needs {methods}" if missing else "the adapter lists it in `lacks`"


def list_member_methods(system: type[System]) -> list[str]:
    """Return those of `MEMBER_METHODS` that the adapter defines."""
    return [name for name in MEMBER_METHODS if getattr(system, name) is not getattr(System, name)]


def declares(system: type[System], name: str) -> bool:
    """Return whether the adapter sets the attribute, instead of inheriting the default."""
    return any(name in vars(cls) for cls in system.__mro__ if cls not in System.__mro__)


def find_client_command(system: type[System], option: str | None = None) -> ClientCommand | None:
    """Return the command of the clients: that of `--client`, or else the adapter's. None if they are Python objects."""
    if option:
        return ClientCommand(tuple(map(expand, split_command(option))))
    adapters = [cls for cls in system.__mro__ if not cls.__module__.startswith("splitbrain.")]
    if any(vars(cls).keys() & {"client", "open_client"} for cls in adapters):  # that method may use `client_command`
        return None
    owner = next(cls for cls in system.__mro__ if "client_command" in vars(cls))
    command: object = vars(owner)["client_command"]
    if command and isinstance(command, str | list | tuple):
        return ClientCommand(split_command(command), str(Path(getfile(owner)).absolute().parent))
    return command if isinstance(command, ClientCommand) else None


def find_max_value_bytes(system: System) -> int | None:
    """Return the size of the largest value for the run's clients; None if they take integers. Raises `UsageError`."""
    validate_data_attributes(system.name, system.max_value_bytes, system.can_delete)
    own_names = {*vars(system), *list_own_attributes(type(system))}
    has_own_client = system.client_process_pool is not None or not own_names.isdisjoint({"client", "open_client"})
    if has_own_client and "max_value_bytes" not in own_names:
        return None  # a built-in adapter speaks only for its own client
    return system.max_value_bytes


def find_max_keys(system: System) -> int | None:
    """Return how many keys a run may use, or None if there is no limit. Raises `UsageError`."""
    validate_recovery_attributes(
        system.name, system.max_keys, system.serves, system.last_write_wins, system.may_rejoin_as_standby
    )
    return system.max_keys


def list_own_attributes(system: type[System]) -> set[str]:
    """Return the names that the adapter does not merely inherit from `System` or from a built-in adapter."""
    own_classes = [cls for cls in system.__mro__ if not cls.__module__.startswith(f"{__package__}.")]
    return {name for cls in own_classes for name in vars(cls)}


def extends_built_in(system: type[System]) -> bool:
    return any(cls.__module__.startswith(f"{__package__}.builtin.") for cls in system.__mro__)


def _get_class(system: System | type[System]) -> type[System]:
    return system if isinstance(system, type) else type(system)


def find_fixed_nodes(system: type[System], count: int | None) -> tuple[str, ...]:
    """Return the nodes of a system that names them: `count` of them if that is possible, else those by default."""
    fixed = system.list_fixed_nodes()
    return system.list_fixed_nodes(count) if fixed and count not in (None, len(fixed)) else fixed
