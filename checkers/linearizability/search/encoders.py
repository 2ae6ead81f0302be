"""Compile a built-in model for one history: states become vectors of integers, and operations become bytecode.

Values are numbered so that equal values have equal numbers. `kernels.bytecode` executes the result.
"""

from bisect import bisect_left
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple

from msgspec import UNSET
from msgspec.structs import replace

from splitbrain.checkers.budget import interruptible
from splitbrain.checkers.history.columnar.events import Interner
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
from splitbrain.checkers.models.hints import INSERTIONS, as_elements, find_duplicate
from splitbrain.checkers.models.kv import initial_string_of_key, visible_appends
from splitbrain.checkers.models.lock import owner_of, reported_token
from splitbrain.checkers.models.multi_register import parse_micro_ops
from splitbrain.checkers.models.queue import Bag, priority_key, require_not_null
from splitbrain.checkers.models.register import (
    ERASED_VERSIONED_REGISTER,
    NO_VERSION,
    VersionRange,
    binding_version,
    is_erase,
    is_update,
    resets_revision,
    value_after,
    values_by_version,
)
from splitbrain.checkers.models.set import parse_contains_result

Program = Sequence[int]
ALL_BITS = -1
BITS = 62  # used of each word
IMPOSSIBLE = (UNEQUAL, 0, 0, 0)
# Beyond these two limits, each state would take hundreds of words.
MAX_SET_ELEMENTS = 1 << 14
MAX_VECTOR_WORDS = 1 << 8
MAX_CHARACTERS = 1 << 25  # in all prefixes of the strings that were read
MAX_AMOUNT = 1 << 31  # small enough that no sum overflows


class Encoding(NamedTuple):
    """The initial vector, a program for each kind of operation, a decoder of vectors, and the lookup table."""

    initial: Sequence[int]
    programs: Sequence[Program]
    state: Callable[[list[int]], State]
    table: Mapping[int, int] = {}


def encode_model(model: Model, kinds: Sequence[Operation]) -> Encoding | None:
    """Return the encoding for these kinds of operations, or None if there is none. Raises ModelError."""
    if model.datatype == "kv-unsplit":  # whose initial state does not say what a new key holds
        return _encode_key_value_store(model.initial, initial_string_of_key(model), kinds)
    return ENCODERS[model.datatype](model.initial, kinds) if model.datatype in ENCODERS else None


def _encode_register(initial: State, kinds: Sequence[Operation], number: Interner | None = None) -> Encoding:
    """Encode a register as one word: the number of its value.

    `number` is a numbering of values to use and extend, in which `initial` is 0.
    """
    number = number or Interner({initial: 0})

    def compile_operation(op: Operation) -> Program:
        if op.f == "read":
            return EQUAL, 0, ALL_BITS, number[op.result]
        if op.f == "write":
            return STORE, 0, ALL_BITS, number[op.value]
        old, new = cas_argument(op)
        if op.status != "fail":
            return EQUAL, 0, ALL_BITS, number[old], STORE, 0, ALL_BITS, number[new]
        saw = () if op.actual is UNSET else (EQUAL, 0, ALL_BITS, number[op.actual])
        return UNEQUAL, 0, ALL_BITS, number[old], *saw

    programs = [*map(compile_operation, interruptible(kinds))]
    values = [*number]
    return Encoding([0], programs, lambda vector: values[vector[0]])


def _encode_versioned_register(initial: tuple[State, int], kinds: Sequence[Operation]) -> Encoding | None:
    """Encode a register and its version. No update may give a version another value than a reply reported.

    Returns None if a version is not an integer that fits into a word.
    """
    if type(initial[1]) is not int or any(
        abs(version or 0) >> BITS for version in (initial[1], *(op.version for op in kinds))
    ):
        return None
    number = Interner({initial[0]: 0})
    plain = _encode_register(initial[0], kinds, number)

    def compile_operation(op: Operation, value_program: Program) -> Program:
        counts = (ADD, 1, ALL_BITS, 1, AGREES, 1, ALL_BITS, number[value_after(op)]) if is_update(op) else ()
        reports = () if op.status == "info" or op.version is None else (EQUAL, 1, ALL_BITS, op.version)
        return *value_program, *counts, *reports

    programs = [*map(compile_operation, interruptible(kinds), plain.programs)]
    table = {version: number[value] for version, value in values_by_version(kinds).items()}
    return Encoding([0, initial[1]], programs, lambda vector: (plain.state(vector), vector[1]), table)


def _encode_erased_versioned_register(initial: tuple[State, int], kinds: Sequence[Operation]) -> Encoding | None:
    """Encode a register, its lowest possible version, and its highest, which is negated so that BELOW can test it.

    Returns None if a version does not fit into a word.
    """
    if any(abs(op.version or 0) >> BITS for op in kinds):
        return None
    plain = _encode_register(initial[0], kinds)

    def compile_operation(op: Operation, value_program: Program) -> Program:
        program = [*value_program]
        if is_update(op):
            program += (ADD, 1, ALL_BITS, 1, ADD, 2, ALL_BITS, -1)
        if is_erase(op):
            program += (STORE, 1, ALL_BITS, 0)
        if op.status != "info" and op.version is not None:
            program += (BELOW, 1, ALL_BITS, op.version + 1, STORE, 1, ALL_BITS, op.version)
            program += (BELOW, 2, ALL_BITS, -op.version + 1, STORE, 2, ALL_BITS, -op.version)
        return program

    def decode(vector: list[int]) -> State:
        versions = VersionRange(vector[1], -vector[2])
        return plain.state(vector), versions.lowest if versions.lowest == versions.highest else versions

    programs = [*map(compile_operation, interruptible(kinds), plain.programs)]
    return Encoding([0, initial[1], -initial[1]], programs, decode)


def _encode_revision_register(initial: tuple[State, int], kinds: Sequence[Operation]) -> Encoding | None:
    """Encode a register, with a second word for its version.

    Returns None if the initial state has a version, or a version does not fit into a word.
    """
    is_replaced = initial[1] != NO_VERSION  # the step still has the initial value that it was made with
    if is_replaced or any(abs(op.version or 0) >> BITS for op in kinds):
        return None
    start = initial[0]
    plain = _encode_register(initial[0], kinds)

    def compile_operation(op: Operation, value_program: Program) -> Program:
        if resets_revision(op, start):
            return *value_program, STORE, 1, ALL_BITS, NO_VERSION
        if (seen := binding_version(op, start)) is None:
            return *value_program, ADD, 1, ALL_BITS, is_update(op)
        version_limit = seen if is_update(op) else seen + 1
        return *value_program, BELOW, 1, ALL_BITS, version_limit, STORE, 1, ALL_BITS, seen

    programs = [*map(compile_operation, interruptible(kinds), plain.programs)]
    return Encoding([0, initial[1]], programs, lambda vector: (plain.state(vector), vector[1]))


def _encode_mutex(initial: State, kinds: Sequence[Operation]) -> Encoding:
    """Encode a mutex as a register that holds whether it is locked."""
    swaps = [replace(op, f="cas", value=(op.f != "acquire", op.f == "acquire")) for op in interruptible(kinds)]
    return _encode_register(bool(initial), swaps)


def _encode_lock(initial: State, kinds: Sequence[Operation]) -> Encoding:
    """Encode a lock as a register that holds the owner."""
    swaps = [
        replace(op, f="cas", value=(None, owner_of(op)) if op.f == "acquire" else (owner_of(op), None))
        for op in interruptible(kinds)
    ]
    return _encode_register(initial, swaps)


def _encode_fenced_lock(initial: tuple[State, State, int], kinds: Sequence[Operation]) -> Encoding | None:
    """Encode a fenced lock as its last owner and a word of three parts, since programs cannot branch.

    The parts are the rank of the newest grant (a token and its owner), a bit for a holder whose token is unknown, and
    the number of acquisitions not yet released. Returns None if the lock is held at first, or if the initial token is
    neither an integer nor null.
    """
    holder, newest, _ = initial
    if holder is not None or not isinstance(newest, int | None):
        return None

    # The masks of the three parts.
    count = MAX_AMOUNT - 1
    unknown = MAX_AMOUNT
    rank = -2 * MAX_AMOUNT

    number = Interner({None: 0})
    known = {(token, number[op.value]) for op in interruptible(kinds) if (token := reported_token(op)) is not None}
    grants = sorted(known if newest is None else {*known, (newest, 0)})
    tokens = [None, *(token for token, _ in grants)]
    position = {g: -rank * n for n, g in enumerate(grants, 1)}

    def compile_operation(op: Operation) -> Program:
        owner = number[owner_of(op)]
        token = reported_token(op)
        if op.f == "release":
            return EQUAL, 0, ALL_BITS, owner, UNEQUAL, 1, count, 0, ADD, 1, ALL_BITS, -1
        if token is None:
            return STORE, 1, ~rank, unknown + 1, STORE, 0, ALL_BITS, owner
        grant = position[token, owner]
        program = [BELOW, 1, ALL_BITS, grant + unknown, UNEQUAL, 1, ALL_BITS, grant]  # an older grant, or this one held
        for rival in grants[bisect_left(grants, (token, 0)) : bisect_left(grants, (token, owner))]:
            program += UNEQUAL, 1, rank, position[rival]
        program += CLEAR, 1, ALL_BITS, grant, STORE, 1, rank, grant, ADD, 1, ALL_BITS, 1
        return *program, STORE, 0, ALL_BITS, owner

    def decode(vector: list[int]) -> State:
        owner, word = vector
        holder = owners[owner] if word & count else None
        acquisitions = 0 if word & unknown else word & count
        return holder, tokens[word // -rank], acquisitions

    programs = [*map(compile_operation, interruptible(kinds))]
    owners = [*number]
    return Encoding([0, 0 if newest is None else position[newest, 0]], programs, decode)


def _encode_multi_register(initial: frozenset[tuple[State, State]], kinds: Sequence[Operation]) -> Encoding:
    """Encode several registers, with a word for each that is used."""
    position = Interner()
    number = Interner({None: 0})
    first = dict(initial)

    def compile_operation(op: Operation) -> Program:
        code: list[int] = []
        for writes, name, value in parse_micro_ops(op):
            if value is not UNSET:
                code += STORE if writes else EQUAL, position[name], ALL_BITS, number[value]
        return code

    def decode(vector: list[int]) -> State:
        return frozenset((name, values[word]) for name, word in zip(position, vector, strict=True) if word)

    programs = [*map(compile_operation, interruptible(kinds))]
    start = [number[first.get(name)] for name in position]
    values = [*number]
    return Encoding(start, programs, decode)


def _encode_key_value_store(initial: State, start: str | None, kinds: Sequence[Operation]) -> Encoding | None:
    """Encode a word for each key: the number of its string, or ABSENT for any string that no get can observe.

    `start` is the string of a new key. Returns None without it, for a non-empty `initial`, for a value that is not a
    string, or if there are too many keys or characters.
    """
    strings = [op.result if op.f == "get" else op.value for op in interruptible(kinds)]
    is_wide = len({op.key for op in kinds}) > MAX_VECTOR_WORDS
    if initial or is_wide or start is None or not {str}.issuperset(map(type, strings)):
        return None
    position = Interner()
    number = Interner({start: 0})
    table = {}
    size = 0
    ending = Interner()  # numbers each (key, appended string), which forms the high bits of a table key
    for key, before, appended, after in visible_appends(start, kinds):
        table[(ending[key, appended] << BITS // 2) + number[before]] = number[after]
        if (size := size + len(after)) > MAX_CHARACTERS:
            return None
    seen = {*number, *(op.result for op in kinds if op.f == "get")}

    def compile_operation(op: Operation, string: str) -> Program:
        if op.f == "append":
            return (TRANSLATE, position[op.key], ALL_BITS, ending[op.key, string] << BITS // 2) if string else ()
        opcode = EQUAL if op.f == "get" else STORE
        operand = number[string] if string in seen else ABSENT
        return opcode, position[op.key], ALL_BITS, operand

    def decode(vector: list[int]) -> State:
        return frozenset((key, string_of[word]) for key, word in zip(position, vector, strict=True) if word)

    programs = [*map(compile_operation, interruptible(kinds), strings)]
    string_of = {ABSENT: UNSEEN, **dict(enumerate(number))}
    return Encoding([0] * len(position), programs, decode, table)


def _encode_set(initial: frozenset[State], kinds: Sequence[Operation]) -> Encoding | None:
    """Encode a set with a bit for each element, or return None above MAX_SET_ELEMENTS."""
    known = initial | {op.value for op in kinds if op.f != "read"}
    if len(known) > MAX_SET_ELEMENTS:
        return None
    bit = {element: 1 << number for number, element in enumerate(known)}

    def pack_bits(members: frozenset[State]) -> list[int]:
        bits = sum(map(bit.__getitem__, members))
        return [bits >> shift & (1 << BITS) - 1 for shift in range(0, len(bit) + 1, BITS)]

    def compile_operation(op: Operation) -> Program:
        if op.f == "read":
            members = as_elements(op.result)
            if not members <= known or find_duplicate(op.result):
                return IMPOSSIBLE
            return [part for offset, word in enumerate(pack_bits(members)) for part in (EQUAL, offset, ALL_BITS, word)]
        offset, shift = divmod(bit[op.value].bit_length() - 1, BITS)
        if op.f == "contains":
            action = EQUAL
            is_member = parse_contains_result(op)
        else:
            action = STORE
            is_member = op.f == "add"
        return action, offset, 1 << shift, is_member << shift

    def decode(vector: list[int]) -> State:
        return frozenset(element for number, element in enumerate(bit) if vector[number // BITS] >> number % BITS & 1)

    return Encoding(pack_bits(initial), [*map(compile_operation, interruptible(kinds))], decode)


def _encode_counter(initial: int, kinds: Sequence[Operation]) -> Encoding | None:
    """Encode a counter as one word: the sum of the additions. None if a number is too large or not an integer."""
    programs = []
    for op in interruptible(kinds):
        program = []
        if op.f == "add":
            if type(op.value) is not int or abs(op.value) > MAX_AMOUNT:
                return None
            program += [ADD, 0, ALL_BITS, op.value]
        if reports_total(op):
            if type(op.result) is not int or abs(op.result - initial) >> BITS:
                return None
            program += [EQUAL, 0, ALL_BITS, op.result - initial]
        programs.append(program)
    return Encoding([0], programs, lambda vector: initial + vector[0])


def _encode_queue(
    add_opcode: int, remove_opcode: int, initial: tuple[State, ...], kinds: Sequence[Operation]
) -> Encoding:
    """Encode a queue or stack with a word for each element. Null is 0, which is also what an empty vector yields.

    The opcodes select the discipline; with INSERT, it is a priority queue.
    """
    held = [*initial, *(op.value for op in kinds if op.f in INSERTIONS)]
    if add_opcode == INSERT:
        held.sort(key=priority_key)
    values = [*dict.fromkeys([None, *held])]
    number = Interner(zip(values, range(len(values)), strict=True))
    direction = -1 if add_opcode == INSERT else 1

    def compile_operation(op: Operation) -> Program:
        if op.f in INSERTIONS:
            return add_opcode, 0, ALL_BITS, number[op.value]
        return (remove_opcode, 0, ALL_BITS, number[op.result]) if op.status == "ok" else (remove_opcode, 0, 0, 0)

    start = [number[value] for value in initial[::direction]]
    return Encoding(
        start,
        [*map(compile_operation, interruptible(kinds))],
        lambda vector: tuple(values[word] for word in vector[::direction]),
    )


def _encode_unordered_queue(initial: tuple[Bag, int], kinds: Sequence[Operation]) -> Encoding | None:
    """Encode an unordered queue as two totals, then a count for each value.

    The totals are the indeterminate dequeues of the current run (see `models.queue._unordered_step`), and
    the elements that remain after them. Returns None above MAX_VECTOR_WORDS values.
    """
    leaving = 0
    staying = 1
    counts = Counter(value for value, _ in initial[0])
    values = dict.fromkeys([*counts, *(require_not_null(op.value) for op in kinds if op.f in INSERTIONS)])
    if len(values) > MAX_VECTOR_WORDS:
        return None
    position = {value: position for position, value in enumerate(values, 2)}
    at_rest = (EQUAL, leaving, ALL_BITS, 0)

    def compile_operation(op: Operation) -> Program:
        if op.f in INSERTIONS:
            return *at_rest, ADD, staying, ALL_BITS, 1, ADD, position[op.value], ALL_BITS, 1
        if op.status == "info":
            return ADD, leaving, ALL_BITS, 1, ADD, staying, ALL_BITS, -1, CLEAR, staying, ALL_BITS, 1
        if (offset := position.get(op.result)) is None:
            return (EQUAL, staying, ALL_BITS, 0) if op.result is None else IMPOSSIBLE
        return *at_rest, UNEQUAL, offset, ALL_BITS, 0, ADD, staying, ALL_BITS, -1, ADD, offset, ALL_BITS, -1

    def decode(vector: list[int]) -> State:
        return frozenset((value, copy) for value in values for copy in range(vector[position[value]])), vector[leaving]

    return Encoding(
        [0, counts.total(), *(counts[value] for value in values)],
        [*map(compile_operation, interruptible(kinds))],
        decode,
    )


ENCODERS: Mapping[str, Callable[[Any, Sequence[Operation]], Encoding | None]] = {
    "register": _encode_register,
    "versioned-register": _encode_versioned_register,
    ERASED_VERSIONED_REGISTER: _encode_erased_versioned_register,
    "revision-register": _encode_revision_register,
    "mutex": _encode_mutex,
    "lock": _encode_lock,
    "fenced-lock": _encode_fenced_lock,
    "multi-register": _encode_multi_register,
    "set": _encode_set,
    "counter": _encode_counter,
    "queue": partial(_encode_queue, APPEND, POP_FIRST),
    "stack": partial(_encode_queue, APPEND, POP),
    "priority-queue": partial(_encode_queue, INSERT, POP),
    "unordered-queue": _encode_unordered_queue,
}
