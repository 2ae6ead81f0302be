"""An interpreter for the steps of built-in models, as bytecode over a vector of integers.

With it, the search never has to call a model. The program for a kind of operation runs from `code[kind]` to
`code[kind + 1]`. An instruction is four words: an opcode, an offset in the vector, a mask and an operand. States are
vectors in a pool (see `vector_set`).

A lookup table follows the last program: its size, its keys in ascending order, and their values.
"""

from splitbrain.checkers.kernels import shims as cython
from splitbrain.checkers.kernels.c_types import Word, Words
from splitbrain.checkers.linearizability.search.kernels.vector_set import DRAFT, LENGTH, intern_draft

UNKNOWN_STATE, ILLEGAL_STATE = -2, -3  # after a call that returns -1, Cython asks Python whether it raised an exception
INSTRUCTION_WORDS = 4
EQUAL, UNEQUAL = 0, 1  # require the masked word to equal the operand, or to differ from it
BELOW = 2  # require the word to be less than the operand
AGREES = 3  # require table[word] to equal the operand, if the table has that key
STORE, ADD = 4, 5  # store the operand under the mask, or add it to the word
TRANSLATE = 6  # replace the word by table[word + operand], or by ABSENT
CLEAR = 7  # set all words to zero if this one is less than the operand
APPEND, INSERT = 8, 9  # add the operand at the end, or in descending order
POP, POP_FIRST = 10, 11  # remove a word (0 if there is none), and require it to equal the operand under the mask
ABSENT = -1


@cython.cfunc
def execute_program(code: Words, pool: Words, kind: Word, state: Word) -> Word:
    """Return the state after an operation of that kind, ILLEGAL_STATE, or UNKNOWN_STATE if the pool is full."""
    draft = pool[DRAFT]
    for instruction in range((code[kind + 1] - code[kind]) // INSTRUCTION_WORDS):
        position = code[kind] + INSTRUCTION_WORDS * instruction
        opcode, offset, mask, operand = code[position], code[position + 1], code[position + 2], code[position + 3]
        length = pool[state + LENGTH]
        if opcode <= BELOW:
            masked = pool[state + offset] & mask
            if masked >= operand if opcode == BELOW else (masked == operand) != (opcode == EQUAL):
                return ILLEGAL_STATE
            continue
        if opcode == AGREES:
            if look_up(code, pool[state + offset], operand) != operand:
                return ILLEGAL_STATE
            continue
        if opcode == TRANSLATE:
            opcode, operand = STORE, look_up(code, pool[state + offset] + operand, ABSENT)
        if opcode >= POP and length:
            length -= 1
            if pool[state + (length if opcode == POP else 0)] & mask != operand:
                return ILLEGAL_STATE
            state += 1 if opcode == POP_FIRST else 0
        elif opcode >= POP and operand:
            return ILLEGAL_STATE
        if state != draft:
            for word in range(length):
                pool[draft + word] = pool[state + word]
        state, pool[draft + LENGTH] = draft, length
        modify_draft(pool, opcode, draft + offset, mask, operand)
    return (intern_draft(pool) or UNKNOWN_STATE) if state == draft else state


@cython.cfunc
def look_up(code: Words, key: Word, default: Word) -> Word:
    """Return the table's value for a key. O(log n)."""
    table = code[code[0] - 1]
    low: Word = table + 1
    high: Word = low + code[table]
    while low < high:
        middle = (low + high) >> 1
        if code[middle] == key:
            return code[middle + code[table]]
        low, high = (middle + 1, high) if code[middle] < key else (low, middle)
    return default


@cython.cfunc
def modify_draft(pool: Words, opcode: Word, word: Word, mask: Word, operand: Word) -> None:
    """Execute an instruction that modifies the draft vector."""
    draft = pool[DRAFT]
    if opcode == STORE:
        pool[word] = pool[word] & ~mask | operand
    elif opcode == ADD:
        pool[word] += operand
    elif opcode == CLEAR:
        for index in range(pool[draft + LENGTH] if pool[word] < operand else 0):
            pool[draft + index] = 0
    elif opcode <= INSERT:
        word = draft + pool[draft + LENGTH]
        while opcode == INSERT and word > draft and pool[word - 1] < operand:
            pool[word] = pool[word - 1]
            word -= 1
        pool[word] = operand
        pool[draft + LENGTH] += 1
