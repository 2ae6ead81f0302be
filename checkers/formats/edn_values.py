"""Parse many EDN values at once, by translating them to JSON and running the JSON decoder of the standard library.

The fast paths use `VALUE` to find where a value ends, and `parse_values` for a whole column of them. What has no
translation, such as a symbol or a ratio, makes the JSON malformed. `edn_parser` then reads that value.
"""

import json
import re
from collections.abc import Sequence
from typing import Any

from splitbrain.checkers.formats import edn_parser
from splitbrain.checkers.formats.edn_atoms import MAX_DIGITS, EdnError, Float, parse_atom

MAX_DEPTH = 4  # as in [key [[:r 1 [2 3]]]]
SOME = "{0,2000}"  # in place of *, since `re` needs hundreds of bytes for each repetition of a group
INTEGER = r"-?(?:0|[1-9][0-9]{0,18})"
NAME = r"[A-Za-z0-9_*+!?/.-]++"
ATOM = r"[A-Za-z0-9_*+!?/.:-]++"
STRING = rf'(?>"[^"\\\x00-\x1f]*+(?:\\["\\nrtbf][^"\\\x00-\x1f]*+){SOME}")'  # means the same in EDN and in JSON
ATOMS = r'[^\[\](){}";\\<\x00-\x1f]++'  # without comments, characters and #<objects>, since they can hide brackets


def _collection_pattern(depth: int) -> str:
    """Return the pattern of a collection that is nested at most this deeply. Any bracket may close any other."""
    nested = f"|{_collection_pattern(depth - 1)}" if depth > 1 else ""
    return rf"(?>[\[({{](?:{ATOMS}|{STRING}{nested}){SOME}[\])}}])"


VALUE = rf"(?:{ATOM}|\#?{_collection_pattern(MAX_DEPTH)}|{STRING})"
PLACEHOLDER = "\0"
BRACKETS_IN_JSON = (
    ("}", "]}"),
    ("{", '{"map":['),
    ('#{"map"', '{"set"'),
    ("(", '{"list":['),
    (")", '],"end":0}'),  # differs from the translation of }, so that (1 2} is rejected
)


def parse_values(texts: Sequence[str]) -> list[Any]:
    """Return the values of texts that match `VALUE`, as `edn_parser` would. Raises EdnError if any is malformed."""
    try:
        values: list[Any] = _DECODER.decode(_translate(texts))
    except ValueError:
        if len(texts) > 1:
            return parse_values(texts[: len(texts) // 2]) + parse_values(texts[len(texts) // 2 :])
        values = edn_parser.read_all(texts[0])
    if len(values) != len(texts):
        raise EdnError("not exactly one value")
    return values


def _translate(texts: Sequence[str]) -> str:
    """Return a JSON array of the values, with objects for the types that JSON lacks. It may be malformed.

    Raises ValueError for what would be valid JSON with another meaning.
    """
    parts = re.split(rf"({STRING}|:{NAME})", ",".join(texts))
    text = f"[{PLACEHOLDER.join(parts[::2])}]"
    if "null" in text or "NaN" in text or "Infinity" in text:
        raise ValueError("a symbol in EDN, but a literal in JSON")
    if ":" in text:
        raise ValueError("malformed in EDN, but part of an object in JSON")
    if max(map(len, texts), default=0) > MAX_DIGITS and re.search(rf"[ ,\[({{][\w.+-]{{{MAX_DIGITS + 1}}}", text):
        raise ValueError("a number that is too long")
    text = text.replace("nil", "null").replace(" ", ",")
    while ",," in text:
        text = text.replace(",,", ",")
    for bracket, translation in BRACKETS_IN_JSON:
        text = text.replace(bracket, translation)
    parts[::2] = text.replace("[,", "[").replace(",]", "]").split(PLACEHOLDER)
    parts[1::2] = [f'{{"keyword":"{token}"}}' if token[0] == ":" else token for token in parts[1::2]]
    return "".join(parts)


def _decode_object(members: list[tuple[str, Any]]) -> object:
    """Return the value that `_translate` wrote as this object. Raises ValueError."""
    match members:
        case [("keyword", text)]:
            return parse_atom(text)
        case [("map", items)]:
            return edn_parser.build_map(items)
        case [("set", items)]:
            return edn_parser.build_set(items)
        case [("list", items), ("end", _)]:
            return items
    raise ValueError("brackets that do not match")


_DECODER = json.JSONDecoder(object_pairs_hook=_decode_object, parse_float=Float)
