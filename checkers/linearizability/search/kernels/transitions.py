"""The transition function of the frontier search: bytecode, a trie of strings, or a table filled on demand.

The table is a hash table with open addressing in one array (key, value, key, value, ...).
"""

from splitbrain.checkers.budget import interruptible
from splitbrain.checkers.history.columnar.strings import BEGIN, END, ROW
from splitbrain.checkers.kernels import shims as cython
from splitbrain.checkers.kernels.c_types import Word, Words
from splitbrain.checkers.linearizability.search.kernels.bytecode import ILLEGAL_STATE, UNKNOWN_STATE, execute_program
from splitbrain.checkers.linearizability.search.kernels.layout import Search
from splitbrain.checkers.linearizability.search.kernels.trie import UNSEEN_NODE, follow_string
from splitbrain.checkers.linearizability.search.kernels.vector_set import mix_bits

EMPTY, STATE_BITS = -1, 31
OBSERVER, OVERWRITE, IRRELEVANT = 1, 2, 4  # flags of kinds


@cython.cfunc
def next_state(search: Search, kind: Word, state: Word) -> Word:
    """Return the state after an operation of that kind, or ILLEGAL_STATE.

    Returns UNKNOWN_STATE if there is no room for a new state or transition, or no budget to compute it.
    """
    if search.scalars.has_vector_states:
        return execute_program(search.rows, search.table, kind, state)
    if search.scalars.has_string_states:
        return next_string_node(search, kind, state)
    cell = find_cell(search.table, kind << STATE_BITS | state)
    if search.table[cell] != EMPTY:
        return search.table[cell + 1]
    after: Word = search.compute_transition(kind, state)
    if after != UNKNOWN_STATE:
        search.table[cell], search.table[cell + 1] = kind << STATE_BITS | state, after
    return after


@cython.cfunc
def next_string_node(search: Search, kind: Word, node: Word) -> Word:
    """Return the trie node of the string after a get, put or append, or ILLEGAL_STATE."""
    flag = search.flags[kind]
    string = search.string[kind]
    if flag == OBSERVER:
        return node if node == string else ILLEGAL_STATE
    if flag == OVERWRITE:
        return string
    if node == UNSEEN_NODE:
        return UNSEEN_NODE
    return follow_string(search, node, search.rows[ROW * kind + BEGIN], search.rows[ROW * kind + END])


@cython.cfunc
def find_cell(table: Words, key: Word) -> Word:
    """Return the offset of the cell that holds the key, or of the empty cell for it."""
    last = len(table) // 2 - 1
    bucket = mix_bits(key) & last
    while table[2 * bucket] != EMPTY and table[2 * bucket] != key:
        bucket = bucket + 1 & last
    return 2 * bucket


@cython.ccall
def rehash_transitions(old: Words, table: Words) -> None:
    """Copy the transitions to a larger table, whose cells are all EMPTY."""
    for old_cell in interruptible(range(0, len(old), 2)):
        if old[old_cell] != EMPTY:
            cell = find_cell(table, old[old_cell])
            table[cell], table[cell + 1] = old[old_cell], old[old_cell + 1]
