"""Represent string states as nodes of a trie.

The trie holds the strings that reads returned, byte by byte. A state is a node, so two strings are equal if and only if
their nodes are. A string that is not a prefix of any of them is UNSEEN_NODE: no operation can observe what is appended
to it.
"""

from splitbrain.checkers.kernels import shims as cython
from splitbrain.checkers.kernels.c_types import Bool, Word
from splitbrain.checkers.linearizability.search.kernels.layout import Search, Trie

NO_NODE, UNSEEN_NODE, ROOT = 0, 1, 2  # the root is the empty string


@cython.cfunc
def clear_trie(search: Search) -> None:
    """Reset the trie so that it holds only the empty string."""
    search.scalars.trie_node_count = ROOT + 1
    search.trie.child[ROOT] = NO_NODE


@cython.cfunc
def has_room(search: Search, length: Word) -> Bool:
    """Return whether a string of that many bytes can be added."""
    return search.scalars.trie_node_count + length <= len(search.trie.child)


@cython.cfunc
def insert_string(search: Search, begin: Word, end: Word) -> Word:
    """Add the string `blob[begin:end]` to the trie, and return its node."""
    trie, node = search.trie, ROOT
    for offset in range(begin, end):
        child = find_child(trie, node, search.blob[offset])
        if child == NO_NODE:
            child = search.scalars.trie_node_count
            search.scalars.trie_node_count += 1
            trie.child[child], trie.sibling[child] = NO_NODE, trie.child[node]
            trie.byte[child], trie.parent[child] = search.blob[offset], node
            trie.child[node] = child
        node = child
    return node


@cython.cfunc
def follow_string(search: Search, node: Word, begin: Word, end: Word) -> Word:
    """Return the node reached by appending `blob[begin:end]`, or UNSEEN_NODE."""
    for offset in range(begin, end):
        node = find_child(search.trie, node, search.blob[offset])
        if node == NO_NODE:
            return UNSEEN_NODE
    return node


@cython.cfunc
def find_child(trie: Trie, node: Word, byte: Word) -> Word:
    """Return the node of the string extended by one byte, or NO_NODE."""
    child = trie.child[node]
    while child != NO_NODE and trie.byte[child] != byte:
        child = trie.sibling[child]
    return child
