"""Fill a table of transactions on lists from the JSON texts of their steps, which are known to be well-formed.

It knows natural numbers and strings of up to seven bytes. At anything else it gives up, also at every mistake: the
plain way through Python objects takes any value, and has the messages.
"""

from typing import NamedTuple

from splitbrain.checkers.history.columnar.events import INFO, OK, TYPE
from splitbrain.checkers.history.columnar.value_table import KIND_BITS
from splitbrain.checkers.jit.backend import Integers
from splitbrain.checkers.transactions.kernels.dependencies import NONE, READ, UNANSWERED, WRITE, Table

OPEN, CLOSE, COMMA, QUOTE, BACKSLASH, SPACE, ZERO, NINE, LETTER_N = b'[],"\\ 09n'
READS = tuple(~int.from_bytes(name) for name in (b"r", b":r", b"read"))
APPENDS = tuple(~int.from_bytes(name) for name in (b"append", b":append"))
MOST_DIGITS = 18
NULL, UNKNOWN = -1 << 60, -1 << 61


class Recorded(NamedTuple):
    """The columns of a `Recording` whose values are in a `TextTable`, and the events of each operation."""

    text: Integers
    starts: Integers
    code: Integers
    process: Integers
    value: Integers
    calls: Integers
    ends: Integers


def scan(recorded: Recorded, table: Table) -> int:
    """Return the number of steps, or NONE. Keys and processes are not yet numbered from 0."""
    asked, count = [0] * 0, 0
    for transaction in range(len(recorded.calls)):
        call, end, first = recorded.calls[transaction], recorded.ends[transaction], count
        status = recorded.code[end] & TYPE if end >= 0 else INFO
        for is_reply in range(2 if status == OK else 1):
            number = recorded.value[end if is_reply else call] >> KIND_BITS
            text = recorded.text[recorded.starts[number] : recorded.starts[number + 1]]
            count = steps(text, first, is_reply, table.action, table.key, table.first_value, table.values)
            if count == NONE or (is_reply and len(asked) != 2 * (count - first)):
                return NONE
            for step in range(first, count):
                element = table.values[table.first_value[step]] if table.action[step] == WRITE else NULL
                if not is_reply:
                    table.transaction[step] = transaction
                    asked.append(table.key[step])
                    asked.append(element)
                elif asked[2 * (step - first)] != table.key[step] or asked[2 * (step - first) + 1] != element:
                    return NONE
        asked.clear()
        table.status[transaction], table.process[transaction] = status, recorded.process[call]
        table.first_step[transaction + 1] = count
    return count


def steps(
    text: Integers, step: int, is_reply: int, action: Integers, key: Integers, first_value: Integers, values: Integers
) -> int:
    """Write the steps in a text from number `step` on, and return the next number, or NONE."""
    at = depth = field = 0
    count = first_value[step]
    while at < len(text):
        byte = text[at]
        if byte <= SPACE or byte == COMMA:
            at += 1
        elif byte == OPEN:
            at, depth = at + 1, depth + 1
            if depth > 2 and (depth > 3 or field != 2 or action[step] == WRITE):
                return NONE
        elif byte == CLOSE:
            at, depth, field = at + 1, depth - 1, field + (depth == 3)
            if depth == 1:
                if field != 3:
                    return NONE
                step, field = step + 1, 0
                first_value[step] = count
        else:
            found, begin = 0, at
            while at < len(text) and ZERO <= text[at] <= NINE:
                found, at = 10 * found + (text[at] - ZERO), at + 1
            if at == begin:
                found, at = word(text, at)
            if found == UNKNOWN or at - begin > MOST_DIGITS or depth < 2:
                return NONE
            if field == 2 and (depth == 3 or action[step] == WRITE) and found != NULL:
                values[count] = found
                count += 1
            elif field == 0 and (found in APPENDS or found in READS):
                action[step] = WRITE if found in APPENDS else READ if is_reply else UNANSWERED
            elif field == 1:
                key[step] = found
            elif field != 2 or depth == 3 or action[step] == WRITE or found != NULL:
                return NONE
            field += depth == 2
    return step


def renumber(column: Integers) -> int:
    """Replace the values by numbers from 0, in order of appearance, and return how many there are."""
    numbers = {UNKNOWN: NONE}
    for place, value in enumerate(column):
        column[place] = numbers.get(value, NONE)
        if column[place] == NONE:
            column[place] = numbers[value] = len(numbers) - 1
    return len(numbers) - 1


def word(text: Integers, begin: int) -> tuple[int, int]:
    """Return a string as a negative number, NULL or UNKNOWN; and where it ends."""
    if text[begin] != QUOTE:
        return NULL if text[begin] == LETTER_N else UNKNOWN, begin + 4
    found, at = 0, begin + 1
    while text[at] != QUOTE and text[at] != BACKSLASH and text[at] < 128 and at - begin <= 7:
        found, at = 256 * found + text[at], at + 1
    return ~found if text[at] == QUOTE else UNKNOWN, at + 1
