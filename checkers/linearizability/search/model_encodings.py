"""Built-in models translated for one history: states as vectors of integers, operations as programs on them.

Values are numbered, so that equal ones have equal numbers. `kernels.bytecode` runs the result.
"""

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple

from msgspec import UNSET
from msgspec.structs import replace

from splitbrain.checkers.budget import paced
from splitbrain.checkers.history.columnar.events import Numbers
from splitbrain.checkers.history.operation import Operation
from splitbrain.checkers.history.values import UNSEEN
from splitbrain.checkers.linearizability.search.kernels.bytecode import (
    ABSENT,
    ADD,
    AGREES,
    APPEND,
    BELOW,
    CLEAR,
    EQUAL,
    INSERT,
    POP,
    POP_FIRST,
    STORE,
    TRANSLATE,
    UNEQUAL,
)
from splitbrain.checkers.models import Model, State, cas_argument
from splitbrain.checkers.models.counter import reports_total
from splitbrain.checkers.models.hints import PUTS, elements, repeated
from splitbrain.checkers.models.kv import text_of_a_new_key, visible_appends
from splitbrain.checkers.models.locks import NAMELESS, owner_of, reported_token
from splitbrain.checkers.models.multi_register import steps
from splitbrain.checkers.models.queues import Bag, not_null, priority
from splitbrain.checkers.models.registers import updates, value_after, values_by_version
from splitbrain.checkers.models.revisions import NO_VERSION, binding_version
from splitbrain.checkers.models.set_membership import found_it

Program = Sequence[int]
WHOLE = -1  # the mask of all bits
BITS = 62  # that are used of a word
IMPOSSIBLE = (UNEQUAL, 0, 0, 0)
MOST_ELEMENTS, MOST_COUNTED = 1 << 14, 1 << 8  # with more, each state would take hundreds of words
MOST_CHARACTERS = 1 << 25  # of all texts on the way to those that were read
LARGEST_AMOUNT = 1 << 31  # with which no sum overflows


class Encoding(NamedTuple):
    """The initial vector, a program for each kind of operation, the way back to a state, and what programs look up."""

    initial: Sequence[int]
    programs: Sequence[Program]
    state: Callable[[list[int]], State]
    table: Mapping[int, int] = {}


def encoded(model: Model, kinds: Sequence[Operation]) -> Encoding | None:
    """Return the encoding for the relevant kinds, or None if there is none. Raises ModelError for a malformed one."""
    if model.datatype == "kv-unsplit":  # whose initial state does not say what a new key holds
        return _texts(model.initial, text_of_a_new_key(model), kinds)
    return ENCODERS[model.datatype](model.initial, kinds) if model.datatype in ENCODERS else None


def _register(initial: State, kinds: Sequence[Operation], number: Numbers | None = None) -> Encoding:
    number = number or Numbers({initial: 0})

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

    programs, values = [*map(program, paced(kinds))], [*number]
    return Encoding([0], programs, lambda vector: values[vector[0]])


def _versioned_register(initial: tuple[State, int], kinds: Sequence[Operation]) -> Encoding | None:
    """A register, and a second word for its version. No update may give a version another value than a reply has."""
    if type(initial[1]) is not int or any(
        abs(its or 0) >> BITS for its in (initial[1], *(one.version for one in kinds))
    ):
        return None
    number = Numbers({initial[0]: 0})
    plain = _register(initial[0], kinds, number)

    def program(one: Operation, of_value: Program) -> Program:
        counts = (ADD, 1, WHOLE, 1, AGREES, 1, WHOLE, number[value_after(one)]) if updates(one) else ()
        reports = () if one.status == "info" or one.version is None else (EQUAL, 1, WHOLE, one.version)
        return *of_value, *counts, *reports

    programs = [*map(program, paced(kinds), plain.programs)]
    table = {version: number[value] for version, value in values_by_version(kinds).items()}
    return Encoding([0, initial[1]], programs, lambda vector: (plain.state(vector), vector[1]), table)


def _revision_register(initial: tuple[State, int], kinds: Sequence[Operation]) -> Encoding | None:
    """A register, and a second word for its version."""
    is_replaced = initial[1] != NO_VERSION  # the step still has the initial value that it was made with
    if is_replaced or any(abs(one.version or 0) >> BITS for one in kinds):
        return None
    start, plain = initial[0], _register(initial[0], kinds)

    def program(one: Operation, of_value: Program) -> Program:
        if updates(one) and value_after(one) == start:
            return *of_value, STORE, 1, WHOLE, NO_VERSION
        if (seen := binding_version(one, start)) is None:
            return *of_value, ADD, 1, WHOLE, updates(one)
        return *of_value, BELOW, 1, WHOLE, seen + 1 - updates(one), STORE, 1, WHOLE, seen

    programs = [*map(program, paced(kinds), plain.programs)]
    return Encoding([0, initial[1]], programs, lambda vector: (plain.state(vector), vector[1]))


def _mutex(initial: State, kinds: Sequence[Operation]) -> Encoding:
    """A register that holds whether it is locked."""
    swaps = [replace(one, f="cas", value=(one.f != "acquire", one.f == "acquire")) for one in paced(kinds)]
    return _register(bool(initial), swaps)


def _lock(initial: State, kinds: Sequence[Operation]) -> Encoding:
    """A register that holds the owner."""
    swaps = [
        replace(one, f="cas", value=(None, owner_of(one)) if one.f == "acquire" else (owner_of(one), None))
        for one in paced(kinds)
    ]
    return _register(initial, swaps)


def _fenced_lock(initial: tuple[State, State], kinds: Sequence[Operation]) -> Encoding | None:
    """The holder, and the place of the newest token among all tokens."""
    holder, newest = initial
    if not isinstance(newest, int | None):
        return None
    tokens = [None, *sorted(token for token in {newest, *map(reported_token, paced(kinds))} if token is not None)]
    number, place = Numbers({None: 0}), {token: place for place, token in enumerate(tokens)}

    def program(one: Operation) -> Program:
        owner = number[NAMELESS if one.value is None else one.value]
        if one.f == "release":
            return EQUAL, 0, WHOLE, owner, STORE, 0, WHOLE, 0
        token = place[reported_token(one)]
        return *((BELOW, 1, WHOLE, token, STORE, 1, WHOLE, token) if token else ()), STORE, 0, WHOLE, owner

    start, programs, owners = [number[holder], place[newest]], [*map(program, paced(kinds))], [*number]
    return Encoding(start, programs, lambda vector: (owners[vector[0]], tokens[vector[1]]))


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

    programs = [*map(program, paced(kinds))]
    start, values = [number[first.get(name)] for name in place], [*number]
    return Encoding(start, programs, state)


def _texts(initial: State, start: str | None, kinds: Sequence[Operation]) -> Encoding | None:
    """A word for each key: the number of its text, or ABSENT for all those that no get can see."""
    said = [one.result if one.f == "get" else one.value for one in paced(kinds)]
    is_wide = len({one.key for one in kinds}) > MOST_COUNTED
    if initial or is_wide or start is None or not {str}.issuperset(map(type, said)):
        return None
    place, number, table, size = Numbers(), Numbers({start: 0}), {}, 0
    ending = Numbers()  # an appended text with its key; above the bits of any text's number, it selects from the table
    for key, before, appended, after in visible_appends(start, kinds):
        table[(ending[key, appended] << BITS // 2) + number[before]] = number[after]
        if (size := size + len(after)) > MOST_CHARACTERS:
            return None
    seen = {*number, *(one.result for one in kinds if one.f == "get")}

    def program(one: Operation, text: str) -> Program:
        if one.f == "append":
            return (TRANSLATE, place[one.key], WHOLE, ending[one.key, text] << BITS // 2) if text else ()
        return EQUAL if one.f == "get" else STORE, place[one.key], WHOLE, number[text] if text in seen else ABSENT

    def state(vector: list[int]) -> State:
        return frozenset((key, texts[word]) for key, word in zip(place, vector, strict=True) if word)

    programs, texts = [*map(program, paced(kinds), said)], {ABSENT: UNSEEN, **dict(enumerate(number))}
    return Encoding([0] * len(place), programs, state, table)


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

    return Encoding(packed(initial), [*map(program, paced(kinds))], state)


def _counter(initial: int, kinds: Sequence[Operation]) -> Encoding | None:
    """One word: how much was added."""
    programs = []
    for one in paced(kinds):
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
    return Encoding(
        start, [*map(program, paced(kinds))], lambda vector: tuple(values[word] for word in vector[::direction])
    )


def _unordered_queue(initial: tuple[Bag, int], kinds: Sequence[Operation]) -> Encoding | None:
    """How many values are leaving, how many are staying, and a count for each value."""
    leaving, staying, counts = 0, 1, Counter(value for value, _ in initial[0])
    values = dict.fromkeys([*counts, *(not_null(one.value) for one in kinds if one.f in PUTS)])
    if len(values) > MOST_COUNTED:
        return None
    place, at_rest = {value: place for place, value in enumerate(values, 2)}, (EQUAL, leaving, WHOLE, 0)

    def program(one: Operation) -> Program:
        if one.f in PUTS:
            return *at_rest, ADD, staying, WHOLE, 1, ADD, place[one.value], WHOLE, 1
        if one.status == "info":
            return ADD, leaving, WHOLE, 1, ADD, staying, WHOLE, -1, CLEAR, staying, WHOLE, 1
        if (its := place.get(one.result)) is None:
            return (EQUAL, staying, WHOLE, 0) if one.result is None else IMPOSSIBLE
        return *at_rest, UNEQUAL, its, WHOLE, 0, ADD, staying, WHOLE, -1, ADD, its, WHOLE, -1

    def state(vector: list[int]) -> State:
        return frozenset((value, copy) for value in values for copy in range(vector[place[value]])), vector[leaving]

    return Encoding([0, counts.total(), *(counts[value] for value in values)], [*map(program, paced(kinds))], state)


ENCODERS: Mapping[str, Callable[[Any, Sequence[Operation]], Encoding | None]] = {
    "register": _register,
    "versioned-register": _versioned_register,
    "revision-register": _revision_register,
    "mutex": _mutex,
    "lock": _lock,
    "fenced-lock": _fenced_lock,
    "multi-register": _multi_register,
    "set": _set,
    "counter": _counter,
    "queue": partial(_queue, APPEND, POP_FIRST),
    "stack": partial(_queue, APPEND, POP),
    "priority-queue": partial(_queue, INSERT, POP),
    "unordered-queue": _unordered_queue,
}
