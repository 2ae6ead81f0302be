"""Which methods of a client count as deletes."""

import asyncio
from functools import partialmethod, wraps

import pytest

from splitbrain import Definite
from splitbrain.harness.clients.cas_objects import execute_with_cas
from splitbrain.harness.clients.deletes import find_defined_deletes, find_offered_deletes
from splitbrain.harness.systems.builtin.redis import RedisClient


def create_client(*bases, **attributes):
    return object.__new__(type("Client", bases, attributes))


def decorate(method):
    return wraps(method)(lambda *arguments: method(*arguments))


@pytest.mark.parametrize(
    ("attributes", "expected"),
    [
        ({"erase": lambda self, key: None}, {"erase"}),
        ({"erase": lambda self, k, timeout=1: None}, {"erase"}),
        ({"erase": decorate(lambda self, key: None)}, {"erase"}),
        ({"erase": partialmethod(lambda self, name, key: None, "erase")}, {"erase"}),
        ({"remove": lambda self, key, element: None}, {"remove"}),
        ({"__getattr__": lambda self, name: lambda key: None}, set()),
        ({"erase": lambda self, *arguments: None}, set()),
        ({"erase": lambda self: None}, set()),
        ({"erase": lambda self, key, *, table: None}, set()),
        ({"erase": None}, set()),
        ({"remove": lambda self, path, recursive=False: None}, set()),
        ({"cas": lambda self, key, old, new: None}, set()),
    ],
)
def test_only_a_method_of_the_class_with_the_right_parameters_counts(attributes, expected):
    assert find_defined_deletes(create_client(**attributes)) == expected


def test_a_library_cannot_delete_what_a_subclass_has_written():
    own_write = {"write": lambda self, key, value: None}
    assert "erase" in find_defined_deletes(create_client(RedisClient))
    assert not find_defined_deletes(create_client(RedisClient, **own_write))
    own_base = type(create_client(erase=lambda self, key: None))
    assert "erase" in find_defined_deletes(create_client(own_base, **own_write))


def test_sets_that_are_built_on_registers_have_removals_if_the_client_erases():
    assert find_offered_deletes({"read", "cas"}) == set()
    assert find_offered_deletes({"read", "cas", "erase"}) == {"erase", "remove"}
    assert find_offered_deletes({"read", "cas", "erase", "add", "members"}) == {"erase"}


def test_a_removal_is_not_acknowledged_because_a_stale_read_lacks_the_element():
    async def call(operation, *arguments):
        return [1]

    with pytest.raises(Definite):
        asyncio.run(execute_with_cas(call, "remove", 0, 2))
