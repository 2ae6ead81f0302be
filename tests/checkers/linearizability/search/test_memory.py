"""The arrays of a search: one order in memory, whoever reads them, and nothing lost when they grow."""

import pytest

from splitbrain.checkers.jit.python_backend import Backend
from splitbrain.checkers.linearizability.search.backends import memory_class
from splitbrain.checkers.linearizability.search.kernels.frontier_state_layout import (
    GROUP_AND_ROW,
    GROUPS,
    SCALAR_NAMES,
    SEARCH_NAMES,
    Sizes,
    compute_lengths,
    count_words,
)

SIZES = Sizes(kinds=2, operations=3, all_events=5, keys=1, max_classes=2, slots=4, capacity=8)


def test_the_fields_of_a_search_are_in_the_order_in_which_they_lie_in_memory() -> None:
    assert SEARCH_NAMES[-len(GROUP_AND_ROW) :] == tuple(GROUP_AND_ROW)
    assert SCALAR_NAMES[: len(Sizes._fields)] == Sizes._fields


def test_no_two_arrays_share_an_element_and_growing_loses_none(loops: Backend) -> None:
    memory = memory_class(loops)(SIZES)
    long = dict(zip(GROUPS, compute_lengths(SIZES), strict=True))
    expected = {}
    for names, length in long.items():
        for name in names:
            assert len(memory.array(name)) == length, name
            expected[name] = [len(expected) + 1] * length
            memory.array(name)[:] = loops.array(expected[name])
    memory.scalars.steps = 7
    memory.resize(SIZES._replace(capacity=16))
    for name, elements in expected.items():
        assert loops.to_list(memory.array(name))[: len(elements)] == elements, name
    assert (memory.scalars.steps, memory.scalars.capacity) == (7, 16)
    assert memory.words == count_words(SIZES._replace(capacity=16))


def test_the_compiled_search_finds_each_array_where_python_does() -> None:
    numba = pytest.importorskip("numba", reason="it compiles")
    from splitbrain.checkers.linearizability.search.kernels.compiled_entry_points import array_addresses
    from splitbrain.checkers.linearizability.search.kernels.numba_flat_memory import FlatMemory

    @numba.njit
    def firsts(memory, long):  # type: ignore[no-untyped-def]
        return [address[0] for address in array_addresses(memory, long)]

    memory = FlatMemory(SIZES)
    for number, name in enumerate(GROUP_AND_ROW):
        memory.array(name)[:] = number
    assert firsts(memory._flat, compute_lengths(SIZES)) == [*range(len(GROUP_AND_ROW))]
