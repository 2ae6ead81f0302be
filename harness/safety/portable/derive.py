"""Derive a part or an escaped form of a value: `printf %s "$URL" | python3 -m support.derive credential:0 json`.

A bug report leaves such texts out, and has a copy of this file to restore them.
"""

from __future__ import annotations

import base64
import html
import json
import os
import re
import sys
from collections.abc import Callable, Iterable
from urllib.parse import quote, quote_plus, unquote, unquote_plus

from .credentials import find_credentials


def _escape_json(text: str) -> str:
    return json.dumps(text, ensure_ascii=False)[1:-1]


def _escape_go_json(text: str) -> str:
    return re.sub("[&<>\u2028\u2029]", lambda match: f"\\u{ord(match[0]):04x}", _escape_json(text))


ESCAPINGS: dict[str, Callable[[str], str]] = {
    "json": lambda text: json.dumps(text)[1:-1],
    "json-utf8": _escape_json,
    "json-go": _escape_go_json,
    "json-php": lambda text: json.dumps(text)[1:-1].replace("/", "\\/"),
    "url": lambda text: quote(os.fsencode(text), safe=""),
    "url-path": lambda text: quote(os.fsencode(text)),
    "url-query": lambda text: quote_plus(os.fsencode(text)),
    "html": html.escape,
    "xml": lambda text: html.escape(text, quote=False),
    "shell": lambda text: text.replace("'", "'\"'\"'"),
    "shell-backslash": lambda text: text.replace("'", "'\\''"),
    "shell-double": lambda text: re.sub(r'([$`"\\])', r"\\\1", text),
    "sql": lambda text: text.replace("'", "''"),
    "csv": lambda text: text.replace('"', '""'),
    "backslash": lambda text: re.sub(r"(['\\])", r"\\\1", text),
    "python": lambda text: repr(text)[1:-1],
    "python-bytes": lambda text: repr(os.fsencode(text))[2:-1],
}
"""These leave ASCII letters and digits as they are. None adds the surrounding quotes."""

ENCODINGS: dict[str, Callable[[str], str]] = {
    "base64": lambda text: base64.b64encode(os.fsencode(text)).decode(),
    "base64-url": lambda text: base64.urlsafe_b64encode(os.fsencode(text)).decode().rstrip("="),
    "hex": lambda text: os.fsencode(text).hex(),
    "hex-upper": lambda text: os.fsencode(text).hex().upper(),
    "lower": str.lower,
}


def _unescape(text: str) -> str:
    try:
        decoded: str = json.loads(f'"{text}"')
        return decoded.encode().decode()  # which refuses half of a surrogate pair
    except ValueError:
        return re.sub(r"\\(.)", r"\1", text)


def _read_basic_password(text: str) -> str:
    try:
        return base64.b64decode(text, validate=True).decode().partition(":")[2] or text
    except ValueError:
        return text


DECODINGS: dict[str, Callable[[str], str]] = {
    "from-url": unquote,
    "from-url-query": unquote_plus,
    "from-backslash": _unescape,
    "from-sql": lambda text: text.replace("''", "'"),
    "from-shell": lambda text: text.replace("'\"'\"'", "'").replace("'\\''", "'"),
    "from-html": html.unescape,
    "from-basic": _read_basic_password,
}
"""Each returns the text as it is if that is not in its form."""

_STEPS: dict[str, Callable[..., str]] = {
    **ESCAPINGS,
    **ENCODINGS,
    **DECODINGS,
    "strip": str.strip,
    "line": lambda text, index: text.splitlines()[index],
    "slice": lambda text, start, end: text[start:end],
    "credential": lambda text, index: find_credentials(text)[index].text,
    "after-user": lambda text: re.split("[:/]", text, maxsplit=1)[-1],
}


def derive(text: str, steps: Iterable[str]) -> str:
    """Apply steps such as `json` or `line:2` in turn. Raises IndexError if the text has no such part."""
    for step in steps:
        name, *numbers = step.split(":")
        text = _STEPS[name](text, *map(int, numbers))
    return text


if __name__ == "__main__":
    try:
        derived = derive(os.fsdecode(sys.stdin.buffer.read()), sys.argv[1:])
    except IndexError:
        sys.exit(f"an exported value lacks the part that the nodes need: {' '.join(sys.argv[1:])}")
    sys.stdout.buffer.write(os.fsencode(derived))
