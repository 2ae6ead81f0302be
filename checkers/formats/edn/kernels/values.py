"""Read the EDN values that Clojure usually prints: atoms, strings and collections, within one line.

The results are the same as from `edn.parser`. For anything else, such as a tag, a comment or a mistake, the functions
raise ValueError. The caller then leaves that line to the general parser, which reports all errors.
"""

from dataclasses import dataclass

from splitbrain.checkers.formats.edn.atoms import parse_atom, parse_string
from splitbrain.checkers.formats.edn.parser import build_map, build_set
from splitbrain.checkers.kernels import shims as cython
from splitbrain.checkers.kernels.c_types import Bool, Bytes, Object, Word, Words, make_array

TAB, NEWLINE, RETURN, SPACE, COMMA, QUOTE, BACKSLASH, HASH, COLON, MINUS, ZERO, NINE = b'\t\n\r ,"\\#:-09'
OPEN_VECTOR, CLOSE_VECTOR, OPEN_LIST, CLOSE_LIST, OPEN_MAP, CLOSE_MAP = b"[](){}"
MAX_DEPTH = 8
MAX_INTEGER_DIGITS = 18  # of an integer that certainly fits into 64 bits
MAX_SHORT_TOKEN = 9  # characters of seven bits in a word
TOKEN_SLOTS = 1021  # a prime


@cython.cclass
@dataclass(repr=False, eq=False)
class Scanner:
    """A position in a text.

    `data` has a byte for each character of the text, with ? for characters that are not ASCII, and then a line break,
    at which every loop ends. `is_in_atom` is indexed by such a byte. `atoms`, `names` and `tokens` cache the results of
    `read_atom`, `read_name` and `read_token`.
    """

    text: str
    data: Bytes
    is_in_atom: Bytes
    atoms: dict[str, object]
    names: dict[str, object]
    tokens: list[str]
    packed_tokens: Words
    offset: Word


@cython.ccall
def create_scanner(text: str) -> Scanner:
    """Return a scanner at the start of the text."""
    is_in_atom = bytearray(33) + b"\1" * (127 - 33) + bytearray(256 - 127)
    for delimiter in b',;"[](){}\\^':
        is_in_atom[delimiter] = 0
    data = text.encode("ascii", "replace") + b"\n"
    return Scanner(text, data, is_in_atom, {}, {}, [""] * TOKEN_SLOTS, make_array(TOKEN_SLOTS), 0)


@cython.cfunc
def require(is_regular: Bool) -> Word:
    """Raise ValueError unless the text is regular."""
    if not is_regular:
        raise ValueError("for the general parser")
    return 0


@cython.cfunc
def skip_gap(scanner: Scanner) -> Word:
    """Skip spaces and commas, and return the next byte."""
    while scanner.data[scanner.offset] in (SPACE, COMMA):
        scanner.offset += 1
    return scanner.data[scanner.offset]


@cython.cfunc
def read_value(scanner: Scanner, depth: Word) -> Object:
    """Read a value that is inside `depth` collections."""
    byte: Word = scanner.data[scanner.offset]
    if byte == QUOTE:
        return read_string(scanner)
    if byte in (OPEN_VECTOR, OPEN_LIST):
        return read_items(scanner, CLOSE_VECTOR if byte == OPEN_VECTOR else CLOSE_LIST, depth + 1)
    if byte == OPEN_MAP:
        return build_map(read_items(scanner, CLOSE_MAP, depth + 1))
    if byte == HASH:
        scanner.offset += 1
        require(scanner.data[scanner.offset] == OPEN_MAP)
        return build_set(read_items(scanner, CLOSE_MAP, depth + 1))
    return read_atom(scanner)


@cython.cfunc
def read_items(scanner: Scanner, closing: Word, depth: Word) -> Object:
    """Read a collection, including its brackets, as a list."""
    require(depth <= MAX_DEPTH)
    items = []
    scanner.offset += 1
    while skip_gap(scanner) != closing:
        items.append(read_value(scanner, depth))
    scanner.offset += 1
    return items


@cython.cfunc
def read_string(scanner: Scanner) -> Object:
    """Read a string without control characters."""
    start, end = scanner.offset, scanner.offset + 1
    has_escapes: Bool = False
    while scanner.data[end] != QUOTE:
        if scanner.data[end] == BACKSLASH:
            has_escapes, end = True, end + 1
        require(scanner.data[end] >= SPACE)
        end += 1
    scanner.offset = end + 1
    return parse_string(scanner.text[start : end + 1]) if has_escapes else scanner.text[start + 1 : end]


@cython.cfunc
def read_atom(scanner: Scanner) -> Object:
    """Read a number, a keyword, a symbol, nil, true or false."""
    number = read_natural(scanner)
    if number >= 0:
        return number
    token = read_token(scanner)
    atom = scanner.atoms.get(token, token)
    if atom is token:
        require(token.isascii())  # `data` does not show whether another character is white space
        atom = scanner.atoms[token] = parse_atom(token)
    return atom


@cython.cfunc
def read_natural(scanner: Scanner) -> Word:
    """Read a small decimal integer without a sign. If there is none, stay and return -1."""
    start = end = scanner.offset
    number: Word = 0
    while ZERO <= scanner.data[end] <= NINE and end - start < MAX_INTEGER_DIGITS:
        number, end = 10 * number + (scanner.data[end] - ZERO), end + 1
    if end == start or scanner.is_in_atom[scanner.data[end]] or (scanner.data[start] == ZERO and end > start + 1):
        return -1
    scanner.offset = end
    return number


@cython.cfunc
def read_name(scanner: Scanner) -> Object:
    """Read a keyword, and return it as a string without its colon."""
    start = scanner.offset
    token = read_token(scanner)
    name = scanner.names.get(token)
    if name is None:
        require(scanner.data[start] == COLON)
        scanner.offset = start
        read_atom(scanner)  # rejects a malformed keyword
        name = scanner.names[token] = token[1:]
    return name


@cython.cfunc
def read_token(scanner: Scanner) -> str:
    """Read the text of an atom. Reusing the string of a short one saves creating and hashing it on every line."""
    start = scanner.offset
    end = skip_token(scanner)
    require(end > start)
    if end - start > MAX_SHORT_TOKEN:
        return scanner.text[start:end]
    packed: Word = 0
    for offset in range(start, end):
        packed = packed << 7 | scanner.data[offset]
    slot = packed % TOKEN_SLOTS
    if scanner.packed_tokens[slot] != packed:
        token = scanner.tokens[slot] = scanner.text[start:end]
        scanner.packed_tokens[slot] = packed if token.isascii() and "?" not in token else 0
    return scanner.tokens[slot]


@cython.cfunc
def skip_token(scanner: Scanner) -> Word:
    """Skip the text of an atom, and return the offset after it."""
    end = scanner.offset
    while scanner.is_in_atom[scanner.data[end]]:
        end += 1
    scanner.offset = end
    return end
