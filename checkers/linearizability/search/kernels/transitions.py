"""What an operation does to a state: a program, or a lookup in a trie of texts or in a table filled on demand.

On integers, interpreted or compiled, like the kernel. The table is a hash with open addressing in one array (key,
value, ...).
"""

from splitbrain.checkers.history.columnar.strings import BEGIN, END, ROW
from splitbrain.checkers.linearizability.search.kernels.arrays import Integers, Search
from splitbrain.checkers.linearizability.search.kernels.bytecode import ILLEGAL_STATE, UNKNOWN_STATE, execute
from splitbrain.checkers.linearizability.search.kernels.string_trie import UNSEEN_NODE, walk

EMPTY, STATE_BITS = -1, 31
OBSERVER, OVERWRITE, IRRELEVANT = 1, 2, 4  # flags of kinds


def after(s: Search, kind: int, state: int) -> int:
    """Return the state after an operation of that kind, ILLEGAL_STATE, or UNKNOWN_STATE if the caller has to help."""
    if s.now.vectors:
        return execute(s.rows, s.table, kind, state)
    if s.now.texts:
        return text_after(s, kind, state)
    table = s.table
    key = kind << STATE_BITS | state
    last = s.now.table_cells - 1
    place = hashed(kind, state) & last
    while table[2 * place] != EMPTY:
        if table[2 * place] == key:
            found: int = table[2 * place + 1]
            return found
        place = place + 1 & last
    return UNKNOWN_STATE


def text_after(s: Search, kind: int, node: int) -> int:
    """Return the node of the text after a get, put or append, or ILLEGAL_STATE."""
    flag = s.flags[kind]
    text: int = s.text[kind]
    if flag == OBSERVER:
        return node if node == text else ILLEGAL_STATE
    if flag == OVERWRITE:
        return text
    if node == UNSEEN_NODE:
        return UNSEEN_NODE
    return walk(s, node, s.rows[ROW * kind + BEGIN], s.rows[ROW * kind + END])


def insert(table: Integers, keys: Integers, values: Integers) -> None:
    """Add new cells to the table, which they fill by half at most."""
    last = len(table) // 2 - 1
    for cell in range(len(keys)):
        key = keys[cell]
        place = hashed(key >> STATE_BITS, key & (1 << STATE_BITS) - 1) & last
        while table[2 * place] != EMPTY:
            place = place + 1 & last
        table[2 * place] = key
        table[2 * place + 1] = values[cell]


def hashed(kind: int, state: int) -> int:
    """Return where to look for a cell first. Only low bits count, so that Python and machine integers agree."""
    return ((kind * 40503) ^ (state * 26544357)) & 0x7FFFFFFF
