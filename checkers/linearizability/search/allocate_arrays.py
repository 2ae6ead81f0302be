"""Allocate and enlarge the arrays of a frontier search."""

from splitbrain.checkers.budget import check_deadline
from splitbrain.checkers.kernels.c_types import Words, make_array
from splitbrain.checkers.linearizability.search.kernels.frontier_state_layout import GROUPS, Sizes, compute_lengths

CHUNK_WORDS = 1 << 20  # clearing gigabytes at once would take seconds


def allocate_arrays(sizes: Sizes) -> dict[str, Words]:
    """Return the arrays that a search of these sizes writes, by name. They are all zero."""
    return {name: make_array(length) for name, length in _list_lengths(sizes)}


def enlarge_arrays(arrays: dict[str, Words], sizes: Sizes) -> None:
    """Pad the arrays with zeros to these sizes, in place. No kernel may hold a view. Raises BudgetExceededError."""
    for name, length in _list_lengths(sizes):
        while (missing := min(length - len(arrays[name]), CHUNK_WORDS)) > 0:
            check_deadline(missing)
            arrays[name] += make_array(missing)


def _list_lengths(sizes: Sizes) -> list[tuple[str, int]]:
    """Return the name and the length of each array."""
    return [(name, length) for names, length in zip(GROUPS, compute_lengths(sizes), strict=True) for name in names]
