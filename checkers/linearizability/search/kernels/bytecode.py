"""The steps of built-in models as short programs on a vector of integers, so that a search need not call Python.

`code[kind]` is where the program of a kind of operation begins, and the one before it ends. An instruction is four
words: what to do, a place in the vector, a mask, and a number. States are vectors in a pool (`kernels.vector_set`).

After the last program comes a table: its size, its keys in ascending order, and their values.
"""

from splitbrain.checkers.linearizability.search.kernels.arrays import Integers
from splitbrain.checkers.linearizability.search.kernels.vector_set import DRAFT, LENGTH, intern

UNKNOWN_STATE, ILLEGAL_STATE = -2, -1
INSTRUCTION_WORDS = 4
EQUAL, UNEQUAL = 0, 1  # require the masked word to be the number, or not to be
BELOW = 2  # require the word to be less than the number
AGREES = 3  # require the table's value for the word to be the number, if it has one
STORE, ADD = 4, 5  # the number, under the mask or to the word
TRANSLATE = 6  # the word to table[word + number], or to ABSENT
CLEAR = 7  # all words, if this one is less than the number
APPEND, INSERT = 8, 9  # the number, at the end or in descending order
POP, POP_FIRST = 10, 11  # remove a word, 0 if there is none, and require it to be the number under the mask
ABSENT = -1


def execute(code: Integers, pool: Integers, kind: int, state: int) -> int:
    """Return the state after an operation of that kind, ILLEGAL_STATE, or UNKNOWN_STATE if the pool is full."""
    draft = pool[DRAFT]
    for at in range(code[kind], code[kind + 1], INSTRUCTION_WORDS):
        action, place, mask, number = code[at], code[at + 1], code[at + 2], code[at + 3]
        length = pool[state + LENGTH]
        if action <= BELOW:
            found = pool[state + place] & mask
            if found >= number if action == BELOW else (found == number) != (action == EQUAL):
                return ILLEGAL_STATE
            continue
        if action == AGREES:
            if looked_up(code, pool[state + place], number) != number:
                return ILLEGAL_STATE
            continue
        if action == TRANSLATE:
            action, number = STORE, looked_up(code, pool[state + place] + number, ABSENT)
        if action >= POP and length:
            length -= 1
            if pool[state + (length if action == POP else 0)] & mask != number:
                return ILLEGAL_STATE
            state += 1 if action == POP_FIRST else 0
        elif action >= POP and number:
            return ILLEGAL_STATE
        if state != draft:
            for word in range(length):
                pool[draft + word] = pool[state + word]
        state, pool[draft + LENGTH] = draft, length
        change(pool, action, draft + place, mask, number)
    return (intern(pool) or UNKNOWN_STATE) if state == draft else state


def looked_up(code: Integers, key: int, default: int) -> int:
    """Return the table's value for a key. O(log n)."""
    table = code[code[0] - 1]
    low, high = table + 1, table + 1 + code[table]
    while low < high:
        middle = (low + high) >> 1
        if code[middle] == key:
            found: int = code[middle + code[table]]
            return found
        low, high = (middle + 1, high) if code[middle] < key else (low, middle)
    return default


def change(pool: Integers, action: int, word: int, mask: int, number: int) -> None:
    """Carry out an instruction that writes to the draft."""
    draft = pool[DRAFT]
    if action == STORE:
        pool[word] = pool[word] & ~mask | number
    elif action == ADD:
        pool[word] += number
    elif action == CLEAR:
        for place in range(pool[draft + LENGTH] if pool[word] < number else 0):
            pool[draft + place] = 0
    elif action <= INSERT:
        word = draft + pool[draft + LENGTH]
        while action == INSERT and word > draft and pool[word - 1] < number:
            pool[word] = pool[word - 1]
            word -= 1
        pool[word] = number
        pool[draft + LENGTH] += 1
