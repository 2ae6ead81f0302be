"""Texts as nodes of a trie. On integers, interpreted or compiled, like the kernel.

The trie has the texts that gets returned, byte by byte. A state is a node, so that texts are equal if and only if their
nodes are. Every text that is no beginning of these is UNSEEN_NODE: no operation can see what is appended to it.
"""

from splitbrain.checkers.linearizability.search.kernels.arrays import Search, Trie

NO_NODE, UNSEEN_NODE, ROOT = 0, 1, 2  # the root is the empty text


def clear(s: Search) -> None:
    """Reset the trie to the empty text."""
    s.now.trie_node_count = ROOT + 1
    s.trie.child[ROOT] = NO_NODE


def has_room(s: Search, length: int) -> bool:
    """Return whether a text of that many bytes can be added."""
    return s.now.trie_node_count + length <= s.now.trie_room


def plant(s: Search, begin: int, end: int) -> int:
    """Return the node of the text in the blob from begin to end, adding nodes where needed."""
    trie, node = s.trie, ROOT
    for place in range(begin, end):
        child = child_by(trie, node, s.blob[place])
        if child == NO_NODE:
            child = s.now.trie_node_count
            s.now.trie_node_count += 1
            trie.child[child], trie.sibling[child] = NO_NODE, trie.child[node]
            trie.byte[child], trie.parent[child] = s.blob[place], node
            trie.child[node] = child
        node = child
    return node


def walk(s: Search, node: int, begin: int, end: int) -> int:
    """Return the node reached by appending the text from begin to end, or UNSEEN_NODE."""
    for place in range(begin, end):
        node = child_by(s.trie, node, s.blob[place])
        if node == NO_NODE:
            return UNSEEN_NODE
    return node


def child_by(trie: Trie, node: int, byte: int) -> int:
    """Return the node of the text with one more byte, or NO_NODE."""
    child: int = trie.child[node]
    while child != NO_NODE and trie.byte[child] != byte:
        child = trie.sibling[child]
    return child
