"""How the columns of a recording encode events and values as integers."""

# An event's code is the number of its name, with its type in the low bits.
TYPE_BITS = 2
TYPE = 3  # the mask of those bits
INVOKE, OK, FAIL, INFO = range(4)

# A value's code is a number, with a tag in the low bits.
KIND_BITS = 2
KIND = 3  # the mask of those bits
INTERNED = 0  # the tag of an index into the table
INTEGER = 1  # the tag of the integer itself
PAIR = 2  # the tag of the index of a pair

NONE_CODE = 0  # the code of None
UNSET_CODE = 1 << KIND_BITS  # the code of UNSET
MAX_INLINE_INTEGER = 1 << 61
