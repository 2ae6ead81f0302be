"""`--tuning sync=yes|no` of the built-in databases."""

from __future__ import annotations

import pytest

from splitbrain.harness.nodes.location import NodeLocation
from splitbrain.harness.systems.builtin.etcd import Etcd
from splitbrain.harness.systems.builtin.postgresql import PostgreSQL
from splitbrain.harness.systems.builtin.redis import Redis

NODE = NodeLocation("n1", "127.0.0.1", 7000, "/node")
UNSAFE = [(Redis, "appendfsync everysec"), (PostgreSQL, "synchronous_commit=off"), (Etcd, "--unsafe-no-fsync")]


def configuration(system_class, tuning=None):
    """Return the command and the files of a node, as one text."""
    system = system_class(tuning=system_class.parse_tuning(tuning))
    return "\n".join([*system.command(NODE, [NODE]), *system.files(NODE, [NODE]).values()])


@pytest.mark.parametrize(("system_class", "option"), UNSAFE)
def test_a_database_syncs_unless_it_is_told_not_to(system_class, option):
    assert option in configuration(system_class, "sync=no")
    assert option not in configuration(system_class)
    assert configuration(system_class, "sync=yes") == configuration(system_class)


@pytest.mark.parametrize("system_class", [Redis, PostgreSQL, Etcd])
def test_a_subclass_whose_settings_lack_sync_still_syncs(system_class):
    class Older(system_class):
        settings = {name: values for name, values in system_class.settings.items() if name != "sync"}  # noqa: RUF012

    assert configuration(Older) == configuration(system_class)


def test_redis_syncs_every_write_to_its_data_directory():
    assert {"dir data", "appendonly yes", "appendfsync always"} <= set(configuration(Redis).splitlines())
