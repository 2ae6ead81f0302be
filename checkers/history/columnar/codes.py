"""How the columns of a recording encode events and values as integers."""

TYPE_BITS, TYPE = 2, 3  # an event's code is the number of its name, with its type in the low bits
INVOKE, OK, FAIL, INFO = range(4)

KIND_BITS, KIND = 2, 3  # a value's code is a number, with a tag in the low bits
INTERNED, INTEGER, PAIR = 0, 1, 2  # the tags: an index into the table, the integer itself, or the index of a pair
NONE_CODE = 0  # the code of None
UNSET_CODE = 1 << KIND_BITS  # the code of UNSET
MAX_INLINE_INTEGER = 1 << 61
