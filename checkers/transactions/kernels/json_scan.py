"""Fill a table of list-append transactions directly from the JSON of their steps, which is known to be well-formed.

This fast path handles natural numbers and strings of up to seven bytes. It gives up on any other value and on any
malformed transaction. The caller then uses the slow path through Python objects, which accepts any value and reports
errors.
"""

from dataclasses import dataclass

from splitbrain.checkers.history.columnar.codes import INFO, KIND_BITS, OK, TYPE
from splitbrain.checkers.kernels import shims as cython
from splitbrain.checkers.kernels.c_types import Bool, Bytes, HalfWords, Word, Words, make_array
from splitbrain.checkers.transactions.kernels.dependencies import NONE, READ, UNANSWERED, WRITE, Table

OPEN, CLOSE, COMMA, QUOTE, BACKSLASH, SPACE, ZERO, NINE, LETTER_N = b'[],"\\ 09n'
# the names of steps, as `scan_word` packs them
NAME_R, NAME_COLON_R, NAME_READ, NAME_APPEND, NAME_COLON_APPEND = (
    ~int.from_bytes(name) for name in (b"r", b":r", b"read", b"append", b":append")
)
MAX_DIGITS = 18
JSON_NULL, UNKNOWN = -1 << 60, -1 << 61


@cython.cclass
@dataclass(repr=False, eq=False)
class RecordedColumns:
    """The columns of a `Recording` whose values are in a `LazyJsonTable`, and the events of each operation."""

    text: Bytes
    starts: Words
    code: HalfWords
    process: HalfWords
    value: Words
    calls: HalfWords
    ends: HalfWords


@cython.ccall
def measure_transactions(recorded: RecordedColumns) -> tuple[Word, Word, Word]:
    """Return upper bounds for the steps and the values that `scan_transactions` writes, and for the steps of one."""
    steps = values = longest = 0
    for transaction in range(len(recorded.calls)):
        call, end = recorded.calls[transaction], recorded.ends[transaction]
        call_steps, call_values = measure_event(recorded, call)
        is_ok: Bool = end >= 0 and recorded.code[end] & TYPE == OK
        reply_steps, reply_values = measure_event(recorded, end if is_ok else call)
        steps += max(call_steps, reply_steps)
        values += max(call_values, reply_values)
        longest = max(longest, call_steps, reply_steps)
    return steps, values, longest


@cython.cfunc
def measure_event(recorded: RecordedColumns, event: Word) -> tuple[Word, Word]:
    """Return upper bounds for the steps and the values in the text of an event."""
    number = recorded.value[event] >> KIND_BITS
    offset, steps, commas, depth = recorded.starts[number], 0, 0, 0
    is_in_string: Bool = False
    while offset < recorded.starts[number + 1]:
        byte = recorded.text[offset]
        offset += 2 if byte == BACKSLASH else 1
        if byte == QUOTE:
            is_in_string = not is_in_string
        elif not is_in_string:
            depth += 1 if byte == OPEN else -1 if byte == CLOSE else 0
            steps += 1 if byte == OPEN and depth == 2 else 0
            commas += 1 if byte == COMMA and depth > 2 else 0
    return steps, steps + commas


@cython.ccall
def scan_transactions(recorded: RecordedColumns, table: Table, longest: Word) -> Word:
    """Fill the table, and return the number of steps, or NONE to give up. Keys and processes are not yet numbered."""
    keys, elements = make_array(longest), make_array(longest)  # of the steps of the current call
    count = requested_count = 0
    for transaction in range(len(recorded.calls)):
        call, end, first = recorded.calls[transaction], recorded.ends[transaction], count
        status = recorded.code[end] & TYPE if end >= 0 else INFO
        for is_reply in range(2 if status == OK else 1):
            number = recorded.value[end if is_reply else call] >> KIND_BITS
            count = scan_steps(
                recorded.text, recorded.starts[number], recorded.starts[number + 1], table, first, is_reply
            )
            if count == NONE or (is_reply and count != requested_count):
                return NONE
            requested_count = count
            for step in range(first, count):
                element = table.values[table.first_value[step]] if table.action[step] == WRITE else JSON_NULL
                if not is_reply:
                    table.transaction[step] = transaction
                    keys[step - first], elements[step - first] = table.key[step], element
                elif keys[step - first] != table.key[step] or elements[step - first] != element:
                    return NONE
        table.status[transaction], table.process[transaction] = status, recorded.process[call]
        table.first_step[transaction + 1] = count
    return count


@cython.cfunc
def scan_steps(text: Bytes, offset: Word, end: Word, table: Table, step: Word, is_reply: Word) -> Word:
    """Parse `text[offset:end]` into the table, starting at number `step`. Return the next step number, or NONE."""
    action, key, first_value, values = table.action, table.key, table.first_value, table.values
    depth: Word = 0
    field: Word = 0
    count = first_value[step]
    while offset < end:
        byte = text[offset]
        if byte <= SPACE or byte == COMMA:
            offset += 1
        elif byte == OPEN:
            offset, depth = offset + 1, depth + 1
            if depth > 2 and (depth > 3 or field != 2 or action[step] == WRITE):
                return NONE
        elif byte == CLOSE:
            offset, depth, field = offset + 1, depth - 1, field + (depth == 3)
            if depth == 1:
                if field != 3:
                    return NONE
                step, field = step + 1, 0
                first_value[step] = count
        else:
            token: Word = 0
            begin = offset
            while offset < end and ZERO <= text[offset] <= NINE:
                token, offset = 10 * token + (text[offset] - ZERO), offset + 1
            if offset == begin:
                token, offset = scan_word(text, offset)
            if token == UNKNOWN or offset - begin > MAX_DIGITS or depth < 2:
                return NONE
            if field == 2 and (depth == 3 or action[step] == WRITE) and token != JSON_NULL:
                values[count] = token
                count += 1
            elif field == 0 and token in (NAME_APPEND, NAME_COLON_APPEND):
                action[step] = WRITE
            elif field == 0 and token in (NAME_R, NAME_COLON_R, NAME_READ):
                action[step] = READ if is_reply else UNANSWERED
            elif field == 1:
                key[step] = token
            elif field != 2 or depth == 3 or action[step] == WRITE or token != JSON_NULL:
                return NONE
            field += depth == 2
    return step


@cython.cfunc
def scan_word(text: Bytes, begin: Word) -> tuple[Word, Word]:
    """Return a short string packed into a negative integer, or JSON_NULL or UNKNOWN; and the offset after the token."""
    if text[begin] != QUOTE:
        return JSON_NULL if text[begin] == LETTER_N else UNKNOWN, begin + 4
    packed: Word = 0
    offset = begin + 1
    while text[offset] != QUOTE and text[offset] != BACKSLASH and text[offset] < 128 and offset - begin <= 7:
        packed, offset = 256 * packed + text[offset], offset + 1
    return ~packed if text[offset] == QUOTE else UNKNOWN, offset + 1
