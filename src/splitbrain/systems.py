"""The built-in adapters and their clients, for subclassing. Each is imported on first use."""

from importlib import import_module
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from splitbrain.harness.systems.builtin.etcd import Etcd as Etcd
    from splitbrain.harness.systems.builtin.etcd import EtcdClient as EtcdClient
    from splitbrain.harness.systems.builtin.nats import Nats as Nats
    from splitbrain.harness.systems.builtin.nats import NatsClient as NatsClient
    from splitbrain.harness.systems.builtin.postgresql import PostgresClient as PostgresClient
    from splitbrain.harness.systems.builtin.postgresql import PostgresError as PostgresError
    from splitbrain.harness.systems.builtin.postgresql import PostgreSQL as PostgreSQL
    from splitbrain.harness.systems.builtin.postgresql import Session as Session
    from splitbrain.harness.systems.builtin.raft import Raft as Raft
    from splitbrain.harness.systems.builtin.raft import RaftClient as RaftClient
    from splitbrain.harness.systems.builtin.redis import Redis as Redis
    from splitbrain.harness.systems.builtin.redis import RedisClient as RedisClient
    from splitbrain.harness.systems.builtin.zookeeper import ZooKeeper as ZooKeeper
    from splitbrain.harness.systems.builtin.zookeeper import ZooKeeperClient as ZooKeeperClient

_MODULES = {
    "etcd": ("Etcd", "EtcdClient"),
    "nats": ("Nats", "NatsClient"),
    "postgresql": ("PostgreSQL", "PostgresClient", "Session", "PostgresError"),
    "raft": ("Raft", "RaftClient"),
    "redis": ("Redis", "RedisClient"),
    "zookeeper": ("ZooKeeper", "ZooKeeperClient"),
}
_MODULE_BY_NAME = {name: module for module, names in _MODULES.items() for name in names}

__all__ = sorted(_MODULE_BY_NAME)


def __getattr__(name: str) -> object:
    if name not in __all__:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(import_module(f"splitbrain.harness.systems.builtin.{_MODULE_BY_NAME[name]}"), name)


def __dir__() -> list[str]:
    return __all__
