"""The systems under test, and their registry. An *adapter* says how to start a system's nodes and how to call them.

Start reading at `base.System`, the base class of adapters. `builtin` has the adapters that come with splitbrain.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from splitbrain.harness.errors import UsageError
from splitbrain.harness.registry import OpenRegistry, Registry
from splitbrain.harness.safety.escape import short
from splitbrain.harness.systems.names import join_compose_files, split_compose_files

if TYPE_CHECKING:
    from splitbrain.harness.systems.base import System


def is_compose_file(name: str) -> bool:
    return name.endswith((".yml", ".yaml"))


def map_files(code: str, convert: Callable[[str], object]) -> str:
    """Convert the paths of Compose files, or the path in `file.py:Name`. Other names are unchanged."""
    if is_compose_file(code):
        return join_compose_files([*map(convert, split_compose_files(code))])
    file, colon, attribute = code.partition(":")
    return f"{convert(file)}{colon}{attribute}" if file.endswith(".py") else code


def find_system_flag(name: str) -> str:
    """Return the flag with which a user names this system."""
    return "--compose" if is_compose_file(name) else "--system"


def choose_system(system: str | None, compose: str | None) -> str | None:
    """Return the system that these two options name. A Compose file is a system like an adapter's file."""
    if compose is not None and system is not None:
        raise UsageError("--compose, --system: give only one; an adapter names its Compose file as a `ComposeSystem`")
    if compose is not None and not all(map(is_compose_file, compose.split(","))):
        raise UsageError(f"--compose {short(compose)}: must be a file whose name ends with .yml or .yaml")
    return compose or system


_FILE_LOADERS: Registry[Callable[[str], type[System]]] = Registry(
    {"compose": "splitbrain.harness.compose.system:load_system"}
)
"""Functions that build an adapter from a file that is not Python. Like adapters, they are imported on first use."""


class _Systems(OpenRegistry["System"]):
    """The registry of systems, which also finds the system that a Compose file describes.

    Like a Python file, such a file can run any code.
    """

    def is_user_code(self, name: str) -> bool:
        return is_compose_file(name) or super().is_user_code(name)

    def find(self, name: str) -> type[System]:
        if not is_compose_file(name):
            return super().find(name)
        return _FILE_LOADERS["compose"](name)

    def version_of(self, name: str) -> str:
        return "compose" if is_compose_file(name) else super().version_of(name)

    def equivalent_names(self, name: str) -> tuple[str, ...]:
        return (name,) if is_compose_file(name) else super().equivalent_names(name)


SYSTEMS: OpenRegistry[System] = _Systems(
    "system",
    "splitbrain.harness.systems.base:System",
    {
        "raft": "splitbrain.harness.systems.builtin.raft:Raft",
        "etcd": "splitbrain.harness.systems.builtin.etcd:Etcd",
        "redis": "splitbrain.harness.systems.builtin.redis:Redis",
        "postgresql": "splitbrain.harness.systems.builtin.postgresql:PostgreSQL",
        "zookeeper": "splitbrain.harness.systems.builtin.zookeeper:ZooKeeper",
        "nats": "splitbrain.harness.systems.builtin.nats:Nats",
    },
)


def can_simulate(name: str) -> bool:
    """Return whether this is a built-in system whose nodes the simulator implements. Imports no user code."""
    return name in SYSTEMS and SYSTEMS[name].supports_simulation
