"""Which configurations make others redundant. On integers, interpreted or compiled, like the kernel.

Of two configurations with the same state, the one that discharged more and used fewer crashed operations covers the
other. Configurations that could cover each other share a bucket: a chain, which is valid only in its generation.
"""

from splitbrain.checkers.linearizability.search.kernels.arrays import Search
from splitbrain.checkers.linearizability.search.kernels.vector_set import LOW_BITS, mix


def covered(s: Search, config: int) -> bool:
    """Return whether a configuration of this generation can do everything that this one can."""
    now = s.now
    place = bucket(s, config)
    if s.bucket_generation[place] != now.generation:
        return False
    other = s.bucket_head[place]
    while other >= 0:
        if s.state[other] == s.state[config] and ahead(s, other, config) and frugal(s, other, config):
            return True
        other = s.next_in_bucket[other]
    return False


def ahead(s: Search, first: int, second: int) -> bool:
    """Return whether the configurations differ only in operations that the first has discharged at no cost."""
    words = s.now.mask_words
    for word in range(words):
        discharged, visible = s.discharged[first * words + word], s.visible[first * words + word]
        unlike = (discharged ^ s.discharged[second * words + word]) | (visible ^ s.visible[second * words + word])
        if unlike & ~(discharged & (s.observers[word] | (s.hideable[word] & ~visible))):
            return False
    return True


def frugal(s: Search, first: int, second: int) -> bool:
    """Return whether the first configuration used no class of crashed operations more often than the second."""
    classes = s.now.class_count
    for crash_class in range(classes):
        if s.used[first * classes + crash_class] > s.used[second * classes + crash_class]:
            return False
    return True


def chain(s: Search, config: int) -> None:
    """Add a configuration to its bucket."""
    place = bucket(s, config)
    fresh = s.bucket_generation[place] != s.now.generation
    s.next_in_bucket[config] = -1 if fresh else s.bucket_head[place]
    s.bucket_generation[place] = s.now.generation
    s.bucket_head[place] = config


def bucket(s: Search, config: int) -> int:
    """Return the bucket of the configurations with this state and the same updates that cannot be hidden."""
    now = s.now
    mixed = mix(s.state[config])
    for word in range(now.mask_words):
        mixed = mix(mixed ^ s.discharged[config * now.mask_words + word] & ~(s.observers[word] | s.hideable[word]))
    return mix(mixed) & 2 * now.capacity - 1


def cost(s: Search, config: int) -> int:
    """Return how unpromising a configuration is.

    First count the crashed operations that it used, then the open ones that it has not discharged, and the overwrites
    that it cannot use again. A `thrifty` pass does not mind open ones: in a crowd, discharging them early may use up
    the only write of a value that is read later.
    """
    now, total = s.now, 0
    for crash_class in range(now.class_count):
        total += s.used[config * now.class_count + crash_class] * (now.most_open + 1)
    for word in range(now.mask_words):
        row = config * now.mask_words + word
        burdens = s.visible[row] if now.thrifty else s.open[word] & ~s.discharged[row] | s.visible[row]
        while burdens:
            burdens &= burdens - 1
            total += 1
    return total


def narrow(s: Search) -> None:
    """Keep the `width` configurations of the frontier that cost least."""
    now, costs = s.now, s.next_in_bucket  # the buckets are not in use between returns
    for place in range(now.frontier_size):
        costs[place] = cost(s, s.frontier[place])
    kept = least = 0
    while kept < now.width:
        following = LOW_BITS
        for place in range(now.frontier_size):
            if costs[place] > least:
                following = min(following, costs[place])
            elif costs[place] == least and kept < now.width:
                s.survivors[kept] = s.frontier[place]
                kept += 1
        least = following
    for place in range(kept):
        s.frontier[place] = s.survivors[place]
    now.frontier_size = kept
    now.cut = 1
