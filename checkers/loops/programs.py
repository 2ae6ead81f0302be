"""The steps of built-in models as short programs on a vector of integers, so that a search need not call Python.

`code[kind]` is where the program of a kind of operation begins, and the one before it ends. An instruction is four
words: what to do, a place in the vector, a mask, and a number. States are vectors in a pool (`loops.vectors`).
"""

from splitbrain.checkers.loops.search_arrays import Integers
from splitbrain.checkers.loops.vectors import DRAFT, LENGTH, intern

UNKNOWN_STATE, ILLEGAL_STATE = -2, -1
INSTRUCTION_WORDS = 4
EQUAL, UNEQUAL = 0, 1  # require the masked word to be the number, or not to be
STORE, ADD = 2, 3  # the number, under the mask or to the word
APPEND, INSERT = 4, 5  # the number, at the end or in descending order
POP, POP_FIRST = 6, 7  # remove a word, 0 if there is none, and require it to be the number under the mask


def execute(code: Integers, pool: Integers, kind: int, state: int) -> int:
    """Return the state after an operation of that kind, ILLEGAL_STATE, or UNKNOWN_STATE if the pool is full."""
    draft = pool[DRAFT]
    for at in range(code[kind], code[kind + 1], INSTRUCTION_WORDS):
        action, place, mask, number = code[at], code[at + 1], code[at + 2], code[at + 3]
        length = pool[state + LENGTH]
        if action <= UNEQUAL:
            if (pool[state + place] & mask == number) != (action == EQUAL):
                return ILLEGAL_STATE
            continue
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


def change(pool: Integers, action: int, word: int, mask: int, number: int) -> None:
    """Carry out an instruction that writes to the draft."""
    if action == STORE:
        pool[word] = pool[word] & ~mask | number
    elif action == ADD:
        pool[word] += number
    elif action <= INSERT:
        draft = pool[DRAFT]
        word = draft + pool[draft + LENGTH]
        while action == INSERT and word > draft and pool[word - 1] < number:
            pool[word] = pool[word - 1]
            word -= 1
        pool[word] = number
        pool[draft + LENGTH] += 1
