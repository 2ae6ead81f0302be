"""The registry of systems under test."""

from __future__ import annotations

from typing import TYPE_CHECKING

from splitbrain.harness.registry import OpenRegistry

if TYPE_CHECKING:
    from splitbrain.harness.systems.base import System

SYSTEMS: OpenRegistry[System] = OpenRegistry(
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
