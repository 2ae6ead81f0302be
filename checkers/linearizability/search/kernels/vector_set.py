"""A set of vectors of integers in one array. On integers, interpreted or compiled, like the kernel.

The array has a header, then the vectors, then free room, and at its end the buckets of a hash. A vector is named by the
place of its first word. Before that are the next vector in its bucket, and its length. A new vector is written at
`pool[DRAFT]`, and stays there unless an equal one exists.
"""

from splitbrain.checkers.linearizability.search.kernels.arrays import Integers

DRAFT, BUCKETS, BUCKET_MASK, LONGEST = range(4)  # the header
LINK, LENGTH = -2, -1
FIRST = 6
WORDS_OF_A_BUCKET = 8
LOW_BITS = (1 << 62) - 1


def mix(number: int) -> int:
    """Return a hash. Only low bits count, so that Python and machine integers agree."""
    number = number * 0x2545F4914F6CDD1D & LOW_BITS
    return number ^ number >> 29


def bucket_of(pool: Integers, vector: int) -> int:
    mixed = pool[vector + LENGTH]
    for place in range(vector, vector + pool[vector + LENGTH]):
        mixed = mix(mixed ^ pool[place])
    found: int = pool[BUCKETS] + (mix(mixed) & pool[BUCKET_MASK])
    return found


def has_space(pool: Integers) -> bool:
    """Return whether a vector with one word more than the longest can be kept, and another be drafted after it."""
    return bool(pool[DRAFT] + 2 * (pool[LONGEST] + 2 - LINK) <= pool[BUCKETS])


def intern(pool: Integers) -> int:
    """Return the vector that equals the draft, which is kept if it is new. Return 0 if there is no space for that."""
    draft: int = pool[DRAFT]
    length, head = pool[draft + LENGTH], bucket_of(pool, draft)
    other: int = pool[head]
    while other:
        place = LENGTH
        while place < length and pool[other + place] == pool[draft + place]:
            place += 1
        if place == length:
            return other
        other = pool[other + LINK]
    if not has_space(pool):
        return 0
    pool[draft + LINK], pool[head] = pool[head], draft
    pool[DRAFT], pool[LONGEST] = draft + length - LINK, max(pool[LONGEST], length)
    return draft


def move(old: Integers, pool: Integers, vector: int, words: int) -> int:
    """Copy about that many words, from a vector on, to an array of zeros whose length is a power of two.

    Returns the next vector to copy.
    """
    buckets, end = len(pool) // WORDS_OF_A_BUCKET, min(old[DRAFT], vector + words)
    pool[DRAFT], pool[LONGEST] = old[DRAFT], old[LONGEST]
    pool[BUCKETS], pool[BUCKET_MASK] = len(pool) - buckets, buckets - 1
    while vector < end:
        for place in range(vector + LENGTH, vector + old[vector + LENGTH]):
            pool[place] = old[place]
        head = bucket_of(pool, vector)
        pool[vector + LINK], pool[head] = pool[head], vector
        vector += pool[vector + LENGTH] - LINK
    return vector
