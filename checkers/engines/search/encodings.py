"""Built-in models translated for one history: states as vectors of integers, operations as programs on them.

Values are numbered, so that equal ones have equal numbers. `loops.programs` runs the result.
"""

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple

from msgspec import UNSET

from splitbrain.checkers.history.operation import Operation
from splitbrain.checkers.history.recording import Numbers
from splitbrain.checkers.loops.programs import ADD, APPEND, EQUAL, INSERT, POP, POP_FIRST, STORE, UNEQUAL
from splitbrain.checkers.models import State, cas_argument
from splitbrain.checkers.models.counter import reports_total
from splitbrain.checkers.models.hints import PUTS, elements, repeated
from splitbrain.checkers.models.membership import found_it
from splitbrain.checkers.models.multi_register import steps
from splitbrain.checkers.models.queues import priority

Program = Sequence[int]
WHOLE = -1  # the mask of all bits
BITS = 62  # that are used of a word
IMPOSSIBLE = (UNEQUAL, 0, 0, 0)
MOST_ELEMENTS = 1 << 14
LARGEST_AMOUNT = 1 << 31  # with which no sum overflows


class Encoding(NamedTuple):
    """The initial vector, a program for each kind of operation, and the way back from a vector to a state."""

    initial: Sequence[int]
    programs: Sequence[Program]
    state: Callable[[list[int]], State]


def _register(initial: State, kinds: Sequence[Operation]) -> Encoding:
    number = Numbers({initial: 0})

    def program(one: Operation) -> Program:
        if one.f == "read":
            return EQUAL, 0, WHOLE, number[one.result]
        if one.f == "write":
            return STORE, 0, WHOLE, number[one.value]
        old, new = cas_argument(one)
        if one.status != "fail":
            return EQUAL, 0, WHOLE, number[old], STORE, 0, WHOLE, number[new]
        saw = () if one.actual is UNSET else (EQUAL, 0, WHOLE, number[one.actual])
        return UNEQUAL, 0, WHOLE, number[old], *saw

    programs, values = [*map(program, kinds)], [*number]
    return Encoding([0], programs, lambda vector: values[vector[0]])


def _multi_register(initial: frozenset[tuple[State, State]], kinds: Sequence[Operation]) -> Encoding:
    """A word for each register that is used."""
    place, number, first = Numbers(), Numbers({None: 0}), dict(initial)

    def program(one: Operation) -> Program:
        found: list[int] = []
        for writes, name, value in steps(one):
            if value is not UNSET:
                found += STORE if writes else EQUAL, place[name], WHOLE, number[value]
        return found

    def state(vector: list[int]) -> State:
        return frozenset((name, values[word]) for name, word in zip(place, vector, strict=True) if word)

    programs = [*map(program, kinds)]
    start, values = [number[first.get(name)] for name in place], [*number]
    return Encoding(start, programs, state)


def _set(initial: frozenset[State], kinds: Sequence[Operation]) -> Encoding | None:
    """A bit for each element."""
    known = initial | {one.value for one in kinds if one.f != "read"}
    if len(known) > MOST_ELEMENTS:
        return None
    bit = {element: 1 << number for number, element in enumerate(known)}

    def packed(held: frozenset[State]) -> list[int]:
        bits = sum(map(bit.__getitem__, held))
        return [bits >> shift & (1 << BITS) - 1 for shift in range(0, len(bit) + 1, BITS)]

    def program(one: Operation) -> Program:
        if one.f == "read":
            held = elements(one.result)
            if not held <= known or repeated(one.result):
                return IMPOSSIBLE
            return [part for place, word in enumerate(packed(held)) for part in (EQUAL, place, WHOLE, word)]
        place, shift = divmod(bit[one.value].bit_length() - 1, BITS)
        action, there = (EQUAL, found_it(one)) if one.f == "contains" else (STORE, one.f == "add")
        return action, place, 1 << shift, there << shift

    def state(vector: list[int]) -> State:
        return frozenset(one for number, one in enumerate(bit) if vector[number // BITS] >> number % BITS & 1)

    return Encoding(packed(initial), [*map(program, kinds)], state)


def _counter(initial: int, kinds: Sequence[Operation]) -> Encoding | None:
    """One word: how much was added."""
    programs = []
    for one in kinds:
        program = []
        if one.f == "add":
            if type(one.value) is not int or abs(one.value) > LARGEST_AMOUNT:
                return None
            program += [ADD, 0, WHOLE, one.value]
        if reports_total(one):
            if type(one.result) is not int or abs(one.result - initial) >> BITS:
                return None
            program += [EQUAL, 0, WHOLE, one.result - initial]
        programs.append(program)
    return Encoding([0], programs, lambda vector: initial + vector[0])


def _queue(put: int, take: int, initial: tuple[State, ...], kinds: Sequence[Operation]) -> Encoding:
    """A word for each value that is there. Null is 0, which is also what a take gets of an empty vector."""
    held = [*initial, *(one.value for one in kinds if one.f in PUTS)]
    values = [*dict.fromkeys([None, *(sorted(held, key=priority) if put == INSERT else held)])]
    number, direction = Numbers(zip(values, range(len(values)), strict=True)), -1 if put == INSERT else 1

    def program(one: Operation) -> Program:
        if one.f in PUTS:
            return put, 0, WHOLE, number[one.value]
        return (take, 0, WHOLE, number[one.result]) if one.status == "ok" else (take, 0, 0, 0)

    start = [number[value] for value in initial[::direction]]
    return Encoding(start, [*map(program, kinds)], lambda vector: tuple(values[word] for word in vector[::direction]))


ENCODERS: Mapping[str, Callable[[Any, Sequence[Operation]], Encoding | None]] = {
    "register": _register,
    "multi-register": _multi_register,
    "set": _set,
    "counter": _counter,
    "queue": partial(_queue, APPEND, POP_FIRST),
    "stack": partial(_queue, APPEND, POP),
    "priority-queue": partial(_queue, INSERT, POP),
}
"""By data type. Each takes the initial state and the relevant kinds, and raises ModelError for a malformed one."""
