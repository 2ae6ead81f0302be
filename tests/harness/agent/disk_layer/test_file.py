"""`ByteRanges` behaves like a set of offsets."""

from hypothesis import given, settings
from hypothesis import strategies as st

from splitbrain.harness.agent.disk_layer.file import ByteRanges

RANGES = st.tuples(st.integers(0, 12), st.integers(1, 6)).map(lambda pair: (pair[0], sum(pair)))


@settings(derandomize=True, database=None)
@given(st.lists(st.tuples(st.booleans(), RANGES), max_size=8), RANGES)
def test_gaps_are_the_offsets_that_a_set_lacks(changes, query):
    ranges, offsets = ByteRanges(), set()
    for is_added, bounds in changes:
        (ranges.add if is_added else ranges.remove)(*bounds)
        (offsets.update if is_added else offsets.difference_update)(range(*bounds))
    gaps = ranges.find_gaps(*query)
    assert [offset for gap in gaps for offset in range(*gap)] == sorted(set(range(*query)) - offsets)
    assert all(start < end for start, end in gaps)
