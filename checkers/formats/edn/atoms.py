"""The atoms of EDN: numbers, characters, strings, keywords and symbols, as in Clojure.

Keywords, symbols and characters equal no string, and 1 equals neither 1.0 nor 1M.
"""

import re
from decimal import Decimal, InvalidOperation
from fractions import Fraction
from functools import lru_cache

import msgspec

from splitbrain.checkers.history.values import Word

# An escape in a string, such as \u00e9, \101 or \n.
ESCAPE = r"(?s)\\(u[0-9a-fA-F]{4}|[0-7]{1,3}|.)"
ESCAPES = {"n": "\n", "t": "\t", "r": "\r", "b": "\b", "f": "\f", '"': '"', "\\": "\\"}
CHARACTERS = {"newline": "\n", "space": " ", "tab": "\t", "return": "\r", "backspace": "\b", "formfeed": "\f"}
# A character's name, such as u00e9 or o101.
CHARACTER_CODE = r"u([0-9a-fA-F]{4})|o([0-7]{1,3})"
LITERALS: dict[str, object] = {"nil": None, "true": True, "false": False}
NUMBER_START = r"(?a)[+-]?\d"
# For example 0xFF, 2r1010, 017 (octal), -42 or 42N.
INTEGER = (
    r"(?a)([+-]?)(?:0[xX](?P<x>[0-9a-fA-F]+)|(?P<radix>[1-9]\d?)[rR](?P<digits>[0-9A-Za-z]+)|0(?P<o>[0-7]+)"
    r"|(?P<d>0|[1-9]\d*))N?"
)
# For example -1.5e3 or 2.50M.
FLOAT = r"(?a)([+-]?\d+(?:\.\d*)?(?:[eE][+-]?\d+)?)(M?)"
RATIO = r"(?a)([+-]?\d+)/(\d+)"
SYMBOLIC: dict[str, str] = {"##Inf": "inf", "##-Inf": "-inf"}
MAX_DIGITS = 2500  # per number; Python refuses to print integers of more than 4,300 decimal digits
MAX_OCTAL = 0o377


class EdnError(ValueError):
    """An error for malformed EDN. The message is one line, without the file and line number."""


class Float(float):
    """A floating-point number, which equals no integer."""

    def __eq__(self, other: object) -> bool:
        return isinstance(other, float) and float(self) == float(other)

    def __ne__(self, other: object) -> bool:
        return not self == other

    __hash__ = float.__hash__


class Number(msgspec.Struct, frozen=True):
    """A decimal (0.1M) or a ratio (1/2), which equals no number of another kind."""

    kind: str
    value: Decimal | Fraction

    def __repr__(self) -> str:
        return f"{self.value}{self.kind}"


@lru_cache(maxsize=1 << 12)
def parse_atom(word: str) -> object:
    """Return the value of a token without brackets or quotes. Raises EdnError."""
    if word in LITERALS:
        return LITERALS[word]
    if re.match(NUMBER_START, word):
        return _parse_number(word)
    if word.startswith("##"):
        if word in SYMBOLIC:
            return Float(SYMBOLIC[word])
        if word != "##NaN":
            raise EdnError(f"unexpected {word!r}")
    if word in (":", "/:") or word.startswith("::") or word.endswith(":"):
        raise EdnError(f"{word!r} is neither a keyword nor a symbol")
    return Word(word)


def _parse_number(word: str) -> object:
    """Parse an EDN integer, float, decimal or ratio. Raises EdnError if it is malformed or has too many digits."""
    if len(word) > MAX_DIGITS:
        raise EdnError(f"a number of {len(word)} digits; the limit is {MAX_DIGITS}")
    integer = re.fullmatch(INTEGER, word)
    if integer:
        return _parse_integer(word, integer)
    floating = re.fullmatch(FLOAT, word)
    ratio = re.fullmatch(RATIO, word)
    if floating and not (word.lstrip("+-").isdecimal()):  # 08 is neither octal nor decimal
        return _parse_float(*floating.groups())
    if ratio and int(ratio[2]):
        fraction = Fraction(int(ratio[1]), int(ratio[2]))
        return fraction.numerator if fraction.denominator == 1 else Number("", fraction)
    raise EdnError(f"{word!r} is not a number")


def _parse_integer(word: str, match: re.Match[str]) -> int:
    """Return the decimal, hexadecimal, octal or radix integer that matched `INTEGER`. Raises EdnError."""
    digits = match["d"]
    base = 10
    for name, group_base in (("x", 16), ("o", 8), ("digits", int(match["radix"] or 0))):
        if match[name] is not None:
            digits = match[name]
            base = group_base
    try:
        return int(match[1] + digits, base)
    except ValueError:
        raise EdnError(f"{word!r} is not a number") from None


def _parse_float(digits: str, decimal_suffix: str) -> object:
    """Return a `Float`, or an exact decimal `Number` if the literal has the suffix M. Raises EdnError."""
    if not decimal_suffix:
        return Float(digits)
    try:
        return Number("M", Decimal(digits))
    except InvalidOperation:
        raise EdnError(f"{digits}M is out of range") from None


def parse_character(token: str) -> Word:
    """Parse a character literal into its canonical spelling: a backslash and the character. Raises EdnError."""
    name = token[1:]
    coded = re.fullmatch(CHARACTER_CODE, name)
    if name in CHARACTERS:
        name = CHARACTERS[name]
    elif coded:
        code = int(coded[1], 16) if coded[1] else int(coded[2], 8)
        if 0xD800 <= code <= 0xDFFF or (coded[2] and code > MAX_OCTAL):
            raise EdnError(f"{token} is not a character")
        name = chr(code)
    if len(name) != 1:
        raise EdnError(f"{token} is not a character")
    return Word(f"\\{name}")


def parse_string(quoted: str) -> str:
    """Parse a quoted string and decode its escapes. Raises EdnError."""
    content = quoted[1:-1]
    if "\\" not in content:
        return content
    # Java strings are UTF-16, so two escapes may form one surrogate pair.
    return re.sub(ESCAPE, _decode_escape, content).encode("utf-16", "surrogatepass").decode("utf-16", "surrogatepass")


def _decode_escape(match: re.Match[str]) -> str:
    """Return the character for a named, Unicode or octal backslash escape. Raises EdnError for any other."""
    escape = match[1]
    if escape in ESCAPES:
        return ESCAPES[escape]
    if len(escape) == 5:
        return chr(int(escape[1:], 16))
    if escape[0] in "01234567" and int(escape, 8) <= MAX_OCTAL:
        return chr(int(escape, 8))
    raise EdnError(f"a string with the unknown escape \\{escape}")
