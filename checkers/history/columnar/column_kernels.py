"""The inner loops of `bulk_array_helpers`."""

from splitbrain.checkers.budget import interruptible
from splitbrain.checkers.kernels import cython_shims as cython
from splitbrain.checkers.kernels.c_types import HalfWords, Word, Words, make_array


@cython.ccall
def gather_words(column: Words, indexes: Words, output: Words) -> None:
    """Write the elements at these indexes to `output`. As in Python, index -1 is the last element."""
    for position in range(len(indexes)):
        index = indexes[position]
        output[position] = column[index if index >= 0 else index + len(column)]


@cython.ccall
def gather_half_words(column: HalfWords, indexes: Words, output: HalfWords) -> None:
    """Like `gather_words`, for a narrower column."""
    for position in range(len(indexes)):
        index = indexes[position]
        output[position] = column[index if index >= 0 else index + len(column)]


@cython.ccall
def widen(column: HalfWords, output: Words) -> None:
    """Copy a narrow column to a wide one."""
    for index in range(len(column)):
        output[index] = column[index]


@cython.ccall
def find_wanted(wanted: Words, column: Words, output: Words) -> Word:
    """Write the indexes of the elements n for which `wanted[n]` is not 0, and return how many there are."""
    count = 0
    for index in range(len(column)):
        if wanted[column[index]]:
            output[count] = index
            count += 1
    return count


@cython.ccall
def find_first_indexes(numbers: Words, output: Words) -> None:
    """Write the index of the first occurrence of each number."""
    for index in range(len(numbers) - 1, -1, -1):
        output[numbers[index]] = index


@cython.ccall
def find_pending(events: Words, operations: Word) -> list[int]:
    """Return the operations that have no return among the events."""
    returned = make_array(operations)
    for code in interruptible(events):
        if code < 0:
            returned[~code] = 1
    return [operation for operation in range(operations) if not returned[operation]]


@cython.ccall
def count_by_key(key: Words, events: Words, operation_counts: Words, event_counts: Words) -> None:
    """Count the operations and the events of each key."""
    for code in interruptible(events):
        number = key[max(code, ~code)]
        operation_counts[number] += code >= 0
        event_counts[number] += 1


@cython.ccall
def distribute_by_key(
    key: Words, events: Words, first_operation: Words, first_event: Words, operations: Words, key_events: Words
) -> None:
    """Write the operations and the events of each key from the given offsets on, renumbering the events from 0."""
    local_index, called, written = make_array(len(key)), make_array(len(first_event)), make_array(len(first_event))
    for code in interruptible(events):
        operation = max(code, ~code)
        number = key[operation]
        if code >= 0:
            operations[first_operation[number] + called[number]], local_index[operation] = operation, called[number]
            called[number] += 1
        key_events[first_event[number] + written[number]] = (
            local_index[operation] if code >= 0 else ~local_index[operation]
        )
        written[number] += 1


@cython.ccall
def select_events(events: Words, indexes: Words, operations: Word, output: Words) -> Word:
    """Write the events of the operations at these indexes, renumbered from 0, and return how many there are."""
    number, count = make_array(operations, -1), 0
    for position in range(len(indexes)):
        number[indexes[position]] = position
    for code in interruptible(events):
        new = number[max(code, ~code)]
        if new >= 0:
            output[count] = new if code >= 0 else ~new
            count += 1
    return count
