"""Fill a table of list-append transactions directly from the JSON of their steps, which is known to be well-formed.

This fast path handles natural numbers and strings of up to seven bytes. It gives up on any other value and on any
malformed transaction. The caller then uses the slow path through Python objects, which accepts any value and reports
errors.
"""

from typing import NamedTuple

from splitbrain.checkers.history.columnar.events import INFO, OK, TYPE
from splitbrain.checkers.history.columnar.value_table import KIND_BITS
from splitbrain.checkers.jit.python_backend import Integers
from splitbrain.checkers.transactions.kernels.read_flaws_and_dependencies import NONE, READ, UNANSWERED, WRITE, Table

OPEN, CLOSE, COMMA, QUOTE, BACKSLASH, SPACE, ZERO, NINE, LETTER_N = b'[],"\\ 09n'
READS = tuple(~int.from_bytes(name) for name in (b"r", b":r", b"read"))
APPENDS = tuple(~int.from_bytes(name) for name in (b"append", b":append"))
MAX_DIGITS = 18
NULL, UNKNOWN = -1 << 60, -1 << 61


class RecordedColumns(NamedTuple):
    """The columns of a `Recording` whose values are in a `LazyJsonTable`, and the events of each operation."""

    text: Integers
    starts: Integers
    code: Integers
    process: Integers
    value: Integers
    calls: Integers
    ends: Integers


def scan_transactions(recorded: RecordedColumns, table: Table) -> int:
    """Fill the table, and return the number of steps, or NONE to give up. Keys and processes still need `renumber`."""
    requested, count = [0] * 0, 0
    for transaction in range(len(recorded.calls)):
        call, end, first = recorded.calls[transaction], recorded.ends[transaction], count
        status = recorded.code[end] & TYPE if end >= 0 else INFO
        for is_reply in range(2 if status == OK else 1):
            number = recorded.value[end if is_reply else call] >> KIND_BITS
            text = recorded.text[recorded.starts[number] : recorded.starts[number + 1]]
            count = scan_steps(text, first, is_reply, table.action, table.key, table.first_value, table.values)
            if count == NONE or (is_reply and len(requested) != 2 * (count - first)):
                return NONE
            for step in range(first, count):
                element = table.values[table.first_value[step]] if table.action[step] == WRITE else NULL
                if not is_reply:
                    table.transaction[step] = transaction
                    requested.append(table.key[step])
                    requested.append(element)
                elif requested[2 * (step - first)] != table.key[step] or requested[2 * (step - first) + 1] != element:
                    return NONE
        requested.clear()
        table.status[transaction], table.process[transaction] = status, recorded.process[call]
        table.first_step[transaction + 1] = count
    return count


def scan_steps(
    text: Integers, step: int, is_reply: int, action: Integers, key: Integers, first_value: Integers, values: Integers
) -> int:
    """Parse one transaction into the columns, starting at number `step`. Return the next step number, or NONE."""
    offset = depth = field = 0
    count = first_value[step]
    while offset < len(text):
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
            token, begin = 0, offset
            while offset < len(text) and ZERO <= text[offset] <= NINE:
                token, offset = 10 * token + (text[offset] - ZERO), offset + 1
            if offset == begin:
                token, offset = scan_word(text, offset)
            if token == UNKNOWN or offset - begin > MAX_DIGITS or depth < 2:
                return NONE
            if field == 2 and (depth == 3 or action[step] == WRITE) and token != NULL:
                values[count] = token
                count += 1
            elif field == 0 and (token in APPENDS or token in READS):
                action[step] = WRITE if token in APPENDS else READ if is_reply else UNANSWERED
            elif field == 1:
                key[step] = token
            elif field != 2 or depth == 3 or action[step] == WRITE or token != NULL:
                return NONE
            field += depth == 2
    return step


def renumber(column: Integers) -> int:
    """Replace the values by numbers from 0, in order of appearance, and return how many there are."""
    numbers = {UNKNOWN: NONE}
    for index, value in enumerate(column):
        column[index] = numbers.get(value, NONE)
        if column[index] == NONE:
            column[index] = numbers[value] = len(numbers) - 1
    return len(numbers) - 1


def scan_word(text: Integers, begin: int) -> tuple[int, int]:
    """Return a short string packed into a negative integer, or NULL or UNKNOWN; and the offset after the token."""
    if text[begin] != QUOTE:
        return NULL if text[begin] == LETTER_N else UNKNOWN, begin + 4
    packed, offset = 0, begin + 1
    while text[offset] != QUOTE and text[offset] != BACKSLASH and text[offset] < 128 and offset - begin <= 7:
        packed, offset = 256 * packed + text[offset], offset + 1
    return ~packed if text[offset] == QUOTE else UNKNOWN, offset + 1
