"""A binary min-heap of integers by key, in an array whose element 0 is its size."""

from splitbrain.checkers.kernels import shims as cython
from splitbrain.checkers.kernels.c_types import Word, Words

KEY_SHIFT = 32  # an item is a key and a number in one word
NUMBER = (1 << KEY_SHIFT) - 1


@cython.cfunc
def heap_push(heap: Words, key: Word, number: Word) -> None:
    """Insert `number` with priority `key` into a binary min-heap whose element 0 is its size."""
    heap[0] += 1
    item, node = key << KEY_SHIFT | number, heap[0]
    while node > 1 and heap[node >> 1] > item:
        heap[node] = heap[node >> 1]
        node >>= 1
    heap[node] = item


@cython.cfunc
def heap_pop(heap: Words) -> Word:
    """Remove the item with the smallest key, and return its number."""
    number = heap[1] & NUMBER
    item, node = heap[heap[0]], 1
    heap[0] -= 1
    while 2 * node <= heap[0]:
        child = 2 * node
        if child < heap[0] and heap[child + 1] < heap[child]:
            child += 1
        if item <= heap[child]:
            break
        heap[node] = heap[child]
        node = child
    heap[node] = item
    return number


@cython.cfunc
def count_below(heap: Words, key: Word) -> Word:
    """Return how many items have a smaller key, visiting only those and their children."""
    count, node = 0, 1
    while True:
        if node <= heap[0] and heap[node] >> KEY_SHIFT < key:
            count += 1
            node *= 2
        else:
            while node & 1:
                node >>= 1
            if node == 0:
                return count
            node += 1
