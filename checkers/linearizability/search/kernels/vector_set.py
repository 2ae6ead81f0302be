"""A hash set of integer vectors, stored in one array.

The array holds a header, the vectors, free space, and finally the hash buckets. A vector is identified by the offset of
its first word, which is preceded by the next vector in its bucket and by its length. A new vector, the draft, is
written at `pool[DRAFT]`, and stays there unless an equal vector exists.
"""

from splitbrain.checkers.kernels import shims as cython
from splitbrain.checkers.kernels.c_types import Bool, Word, Words

DRAFT, BUCKETS, BUCKET_MASK, MAX_LENGTH = range(4)  # the header
LINK, LENGTH = -2, -1
FIRST = 6
WORDS_PER_BUCKET = 8
LOW_BITS = (1 << 62) - 1
MULTIPLIER = 0x2545F4914F6CDD1D


@cython.cfunc
def mix_bits(number: Word) -> Word:
    """Return a hash of an integer. Only low bits count, so that Python and machine integers agree."""
    number = number * MULTIPLIER & LOW_BITS
    return number ^ number >> 29


@cython.cfunc
def find_vector_bucket(pool: Words, vector: Word) -> Word:
    """Return the offset of the hash bucket of a vector."""
    mixed = pool[vector + LENGTH]
    for offset in range(vector, vector + pool[vector + LENGTH]):
        mixed = mix_bits(mixed ^ pool[offset])
    return pool[BUCKETS] + (mix_bits(mixed) & pool[BUCKET_MASK])


@cython.ccall
def has_space(pool: Words) -> Bool:
    """Return whether a vector with one word more than the longest can be kept, and another be drafted after it."""
    return pool[DRAFT] + 2 * (pool[MAX_LENGTH] + 2 - LINK) <= pool[BUCKETS]


@cython.cfunc
def intern_draft(pool: Words) -> Word:
    """Return the offset of the stored vector equal to the draft, storing it if it is new; 0 if there is no space."""
    draft = pool[DRAFT]
    length, head = pool[draft + LENGTH], find_vector_bucket(pool, draft)
    other = pool[head]
    while other:
        offset = LENGTH
        while offset < length and pool[other + offset] == pool[draft + offset]:
            offset += 1
        if offset == length:
            return other
        other = pool[other + LINK]
    if not has_space(pool):
        return 0
    pool[draft + LINK], pool[head] = pool[head], draft
    pool[DRAFT], pool[MAX_LENGTH] = draft + length - LINK, max(pool[MAX_LENGTH], length)
    return draft


@cython.ccall
def rehash_vectors(old: Words, pool: Words, vector: Word, words: Word) -> Word:
    """Copy about `words` words from `old`, starting at `vector`, and return the next vector to copy.

    `pool` is initially all zeros, and its length is a power of two.
    """
    buckets, end = len(pool) // WORDS_PER_BUCKET, min(old[DRAFT], vector + words)
    pool[DRAFT], pool[MAX_LENGTH] = old[DRAFT], old[MAX_LENGTH]
    pool[BUCKETS], pool[BUCKET_MASK] = len(pool) - buckets, buckets - 1
    while vector < end:
        for offset in range(vector + LENGTH, vector + old[vector + LENGTH]):
            pool[offset] = old[offset]
        head = find_vector_bucket(pool, vector)
        pool[vector + LINK], pool[head] = pool[head], vector
        vector += pool[vector + LENGTH] - LINK
    return vector
