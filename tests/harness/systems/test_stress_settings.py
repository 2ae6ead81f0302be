"""What adapters declare for exploration: `stress_settings`, `exclude_faults` and `has_failover`."""

from __future__ import annotations

from random import Random

import pytest

from splitbrain.harness.errors import UsageError
from splitbrain.harness.nodes.location import NodeLocation
from splitbrain.harness.systems import SYSTEMS
from splitbrain.harness.systems.base import System

DATABASES = ["etcd", "nats", "postgresql", "redis", "zookeeper"]
SETTINGS = {"entries": ["5000", "10", "3"], "sync": ["yes", "no"]}


def declare(**attributes):
    return type("Kv", (System,), {"settings": SETTINGS, **attributes})


def test_draws_cover_the_stress_settings_and_nothing_else():
    system = declare(stress_settings={"entries": ["10", "3"]})
    drawn = [system.draw_tuning(Random(seed), 5) for seed in range(20)]
    assert {tuple(tuning.items()) for tuning in drawn} == {(("entries", "10"),), (("entries", "3"),)}
    assert drawn == [system.draw_tuning(Random(seed), 5) for seed in range(20)]
    assert declare().draw_tuning(Random(1), 5) == {}


@pytest.mark.parametrize(
    ("attribute", "value"),
    [
        *(("stress_settings", {"entries": values}) for values in (["7"], [10], [], "3", None, [["3"]])),
        *(("stress_settings", value) for value in ({"speed": ["1"]}, ["entries"], None)),
        *(("exclude_faults", value) for value in ("disk", [1], None, [["disk"]])),
    ],
)
def test_a_wrong_declaration_is_refused(attribute, value):
    with pytest.raises(UsageError, match=attribute):
        declare(**{attribute: value})


@pytest.mark.parametrize("name", DATABASES)
def test_a_database_is_stressed_without_giving_up_a_guarantee(name):
    drawn = SYSTEMS.find(name).draw_tuning(Random(1), 5)
    assert drawn
    assert not drawn.keys() & {"reads", "sync", "isolation", "failover"}


@pytest.mark.parametrize("name", ["etcd", "postgresql", "redis", "zookeeper"])
def test_stress_settings_reach_the_node(name):
    cls, node = SYSTEMS.find(name), NodeLocation("n1", "127.0.0.1", 7000, "/node")
    plain, stressed = cls(), cls(tuning=cls.draw_tuning(Random(1), 5))
    assert (plain.command(node, [node]), plain.files(node, [node])) != (
        stressed.command(node, [node]),
        stressed.files(node, [node]),
    )


@pytest.mark.parametrize("name", DATABASES)
def test_a_subclass_with_its_own_settings_draws_none_of_the_others(name):
    older = type("Older", (SYSTEMS.find(name),), {"settings": SETTINGS})
    assert older.draw_tuning(Random(1), 5) == {}


def test_redis_fails_over_only_with_sentinel():
    redis = SYSTEMS.find("redis")
    assert not redis.has_failover_with({})
    assert redis.has_failover_with({"failover": "sentinel"})
