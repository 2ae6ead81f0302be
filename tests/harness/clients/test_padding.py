"""Values of many sizes: each stands for its integer, and any damage to one shows."""

import asyncio
from unittest.mock import AsyncMock

import pytest
from hypothesis import given
from hypothesis import strategies as st

from splitbrain import Mismatch, System, Versioned
from splitbrain.checkers.damaged_values import describe_damage
from splitbrain.harness.clients.padding import PaddedClient, Padding
from splitbrain.harness.errors import UsageError
from splitbrain.harness.systems.builtin.redis import Redis
from splitbrain.harness.systems.support import find_max_value_bytes

KEY = 7


@given(st.integers(16, 100_000), st.integers(0, 2**32))
def test_a_string_fits_the_limit_and_stands_for_its_integer(max_bytes, value):
    text = Padding(max_bytes).pad(value)
    assert text.isalnum()
    assert len(text.encode()) <= max_bytes
    assert Padding(max_bytes).unpad(KEY, text) == value


def test_most_values_are_short_and_some_lie_at_each_boundary():
    padding = Padding(20_000)
    sizes = [len(padding.pad(value)) for value in range(3000)]
    assert sum(size <= 64 for size in sizes) > 0.7 * len(sizes)
    assert {255, 256, 257, 4095, 4096, 4097, 8192, 16_384, 20_000} <= set(sizes)


@given(st.integers(0, 4999), st.sampled_from(["cut", "flip", "zero"]))
def test_damage_is_described_with_its_value_and_its_offset(offset, kind):
    padding = Padding(5000)
    value = padding.find_largest_value()
    for sent in (value, value + 1, value + 2):
        padding.note_sent(KEY, sent)
    text = padding.pad(value)
    tail = {"cut": "", "flip": "#" + text[offset + 1 :], "zero": "\0" * (5000 - offset)}[kind]
    words = describe_damage(padding.unpad(KEY, text[:offset] + tail)).split()
    assert {str(value), str(offset)} <= set(words)


def test_neither_the_bare_integer_nor_a_longer_string_is_intact():
    padding = Padding(100)
    padding.note_sent(KEY, 1)
    assert describe_damage(padding.unpad(KEY, 1))
    assert describe_damage(padding.unpad(KEY, padding.pad(1) + "0"))


def test_the_size_of_a_built_in_adapter_applies_only_to_its_own_client():
    def find_size(**attributes):
        return find_max_value_bytes(type("Mine", (Redis,), attributes)())

    assert find_size(port=1) == Redis.max_value_bytes
    assert find_size(client=lambda *_: None) is None
    assert find_size(client_process_pool=object()) is None
    assert find_size(client=lambda *_: None, max_value_bytes=99) == 99


@pytest.mark.parametrize("size", [0, 15, -1, "4096", 4096.0, True, 1 << 30])
def test_a_wrong_size_is_refused(size):
    with pytest.raises(UsageError, match="max_value_bytes"):
        type("Mine", (System,), {"max_value_bytes": size})


@pytest.mark.parametrize(
    ("reply", "is_stored"),
    [(True, True), (Versioned(True, 2), True), (False, False), (Versioned(False, 1), False), (Mismatch(None), False)],
)
def test_only_a_successful_cas_shows_that_large_values_are_accepted(reply, is_stored):
    padding = Padding(5000)
    largest = padding.find_largest_value()
    for _ in range(50):
        padding.note_outcome("short", has_succeeded=True)
        padding.note_outcome(padding.pad(largest), has_succeeded=False)
    client = PaddedClient(AsyncMock(call=AsyncMock(return_value=reply)), padding)
    asyncio.run(client.call("cas", KEY, None, largest))
    assert (padding.describe_refused_sizes() is None) == is_stored
