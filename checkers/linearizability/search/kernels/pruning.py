"""Prune the frontier: drop dominated configurations, and in a beam search also the least promising.

Of two configurations with the same state, the configuration that discharged more operations and used fewer
indeterminate operations dominates the other. Configurations that could dominate each other share a hash bucket, which
is valid only in the generation in which it was filled.
"""

from splitbrain.checkers.kernels import shims as cython
from splitbrain.checkers.kernels.c_types import Bool, Word
from splitbrain.checkers.linearizability.search.kernels.layout import Search
from splitbrain.checkers.linearizability.search.kernels.vector_set import LOW_BITS, mix_bits


@cython.cfunc
def is_dominated(search: Search, config: Word) -> Bool:
    """Return whether another configuration of this generation allows every continuation that `config` allows."""
    scalars = search.scalars
    bucket_index = find_bucket(search, config)
    if search.bucket_generation[bucket_index] != scalars.generation:
        return False
    other = search.bucket_head[bucket_index]
    while other >= 0:
        if (
            search.state[other] == search.state[config]
            and has_discharged_more(search, other, config)
            and uses_no_more_crashed(search, other, config)
        ):
            return True
        other = search.next_in_bucket[other]
    return False


@cython.cfunc
def has_discharged_more(search: Search, first: Word, second: Word) -> Bool:
    """Return whether the configurations differ only in operations that the first has discharged at no cost."""
    words = search.scalars.mask_words
    for word in range(words):
        discharged, visible = search.discharged[first * words + word], search.visible[first * words + word]
        difference = (discharged ^ search.discharged[second * words + word]) | (
            visible ^ search.visible[second * words + word]
        )
        if difference & ~(discharged & (search.observers[word] | (search.hideable[word] & ~visible))):
            return False
    return True


@cython.cfunc
def uses_no_more_crashed(search: Search, first: Word, second: Word) -> Bool:
    """Return whether the first configuration used no class of indeterminate operations more often than the second."""
    classes = search.scalars.class_count
    for crash_class in range(classes):
        if search.used[first * classes + crash_class] > search.used[second * classes + crash_class]:
            return False
    return True


@cython.cfunc
def add_to_bucket(search: Search, config: Word) -> None:
    """Add a configuration to its bucket."""
    bucket_index = find_bucket(search, config)
    is_empty: Bool = search.bucket_generation[bucket_index] != search.scalars.generation
    search.next_in_bucket[config] = -1 if is_empty else search.bucket_head[bucket_index]
    search.bucket_generation[bucket_index] = search.scalars.generation
    search.bucket_head[bucket_index] = config


@cython.cfunc
def find_bucket(search: Search, config: Word) -> Word:
    """Return the bucket of the configurations with this state and the same updates that cannot be hidden."""
    scalars = search.scalars
    mixed = mix_bits(search.state[config])
    for word in range(scalars.mask_words):
        mixed = mix_bits(
            mixed
            ^ search.discharged[config * scalars.mask_words + word] & ~(search.observers[word] | search.hideable[word])
        )
    return mix_bits(mixed) & 2 * scalars.capacity - 1


@cython.cfunc
def compute_cost(search: Search, config: Word) -> Word:
    """Return how unpromising a configuration is, for the beam search.

    Used indeterminate operations weigh most, then pending operations that are not discharged and overwrites that cannot
    be used again. A pass that `saves_writes` ignores pending operations: under high concurrency, discharging them early
    may use up the only write of a value that is read later.
    """
    scalars, total = search.scalars, 0
    for crash_class in range(scalars.class_count):
        total += search.used[config * scalars.class_count + crash_class] * (scalars.max_pending + 1)
    for word in range(scalars.mask_words):
        row = config * scalars.mask_words + word
        costly = (
            search.visible[row]
            if scalars.saves_writes
            else search.pending[word] & ~search.discharged[row] | search.visible[row]
        )
        while costly:
            costly &= costly - 1
            total += 1
    return total


@cython.cfunc
def trim_to_beam_width(search: Search) -> None:
    """Keep the `width` configurations of the frontier that cost least."""
    scalars, costs = search.scalars, search.next_in_bucket  # the buckets are not in use between returns
    for index in range(scalars.frontier_size):
        costs[index] = compute_cost(search, search.frontier[index])
    kept = current_cost = 0
    while kept < scalars.width:
        next_cost = LOW_BITS
        for index in range(scalars.frontier_size):
            if costs[index] > current_cost:
                next_cost = min(next_cost, costs[index])
            elif costs[index] == current_cost and kept < scalars.width:
                search.survivors[kept] = search.frontier[index]
                kept += 1
        current_cost = next_cost
    for index in range(kept):
        search.frontier[index] = search.survivors[index]
    scalars.frontier_size = kept
    scalars.was_trimmed = 1
