"""The transition function of the frontier search: bytecode, a trie of strings, or a table filled on demand.

The table is a hash table with open addressing in one array (key, value, key, value, ...).
"""

from splitbrain.checkers.history.columnar.string_buffer import BEGIN, END, ROW
from splitbrain.checkers.jit.python_backend import Integers
from splitbrain.checkers.linearizability.search.kernels.bytecode import ILLEGAL_STATE, UNKNOWN_STATE, execute_program
from splitbrain.checkers.linearizability.search.kernels.frontier_state_layout import Search
from splitbrain.checkers.linearizability.search.kernels.string_trie import UNSEEN_NODE, follow_string

EMPTY, STATE_BITS = -1, 31
OBSERVER, OVERWRITE, IRRELEVANT = 1, 2, 4  # flags of kinds


def next_state(search: Search, kind: int, state: int) -> int:
    """Return the state after an operation of that kind, ILLEGAL_STATE, or UNKNOWN_STATE if it is not computed yet."""
    if search.scalars.has_vector_states:
        return execute_program(search.rows, search.table, kind, state)
    if search.scalars.has_string_states:
        return next_string_node(search, kind, state)
    table = search.table
    key = kind << STATE_BITS | state
    last = search.scalars.table_cells - 1
    bucket = hash_transition(kind, state) & last
    while table[2 * bucket] != EMPTY:
        if table[2 * bucket] == key:
            state_after: int = table[2 * bucket + 1]
            return state_after
        bucket = bucket + 1 & last
    return UNKNOWN_STATE


def next_string_node(search: Search, kind: int, node: int) -> int:
    """Return the trie node of the string after a get, put or append, or ILLEGAL_STATE."""
    flag = search.flags[kind]
    string: int = search.string[kind]
    if flag == OBSERVER:
        return node if node == string else ILLEGAL_STATE
    if flag == OVERWRITE:
        return string
    if node == UNSEEN_NODE:
        return UNSEEN_NODE
    return follow_string(search, node, search.rows[ROW * kind + BEGIN], search.rows[ROW * kind + END])


def insert_transitions(table: Integers, keys: Integers, values: Integers) -> None:
    """Add new transitions to the hash table, which must remain at most half full."""
    last = len(table) // 2 - 1
    for cell in range(len(keys)):
        key = keys[cell]
        bucket = hash_transition(key >> STATE_BITS, key & (1 << STATE_BITS) - 1) & last
        while table[2 * bucket] != EMPTY:
            bucket = bucket + 1 & last
        table[2 * bucket] = key
        table[2 * bucket + 1] = values[cell]


def hash_transition(kind: int, state: int) -> int:
    """Return the hash of a table key. Only the low bits are used, so that Python and machine integers agree."""
    return ((kind * 40503) ^ (state * 26544357)) & 0x7FFFFFFF
