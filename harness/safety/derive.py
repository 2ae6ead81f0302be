"""Derive a part or an escaped form of a value: `printf %s "$URL" | python3 derive.py credential:0 json`.

A bug report leaves such texts out, and has a copy of this file to restore them. It needs only the standard library.
"""

from __future__ import annotations

import base64
import html
import json
import os
import re
import sys
from collections.abc import Callable, Iterable
from typing import NamedTuple
from urllib.parse import quote, quote_plus, unquote, unquote_plus

CREDENTIAL_KEY = (
    r"(?P<key>pass(?:word|wd|phrase)|(?<![a-z])(?:pass|pwd)|requirepass|masterauth|secret"
    r"|(?<!cluster[-_])token|(?:api|access|account|secret|private|master|encryption)[-_.]?key)"
)
"""The end of an option's name, as in `--db-password` or `apiKey`. A cluster token is only the cluster's name."""

_QUOTED = r"""(?P<quote>["'])(?P<value>(?:\\.|(?P=quote){2}|(?!(?P=quote))[^\\\n])+)(?P=quote)"""
_NEXT_KEY = r"[;,&][a-z][\w.-]*=|;[a-z]+(?: [a-z]+)+="
"""What follows a value in a list without spaces: `&user=` or `;User Id=`."""
_CREDENTIALS = (
    # kv://app:VALUE@host, even with an unescaped `/` or `@`, but not kv://host:80/me@home
    r"""://[^\s:/"'\[]*:(?!\d+[/,"'])(?P<value>(?:(?!://|",)\S){1,2000}?)"""
    r"""@(?=[\w.:%${}\[\]-]*(?:[/?,;"'][^\s@]*)?(?:\s|$|://))""",
    r"""://[^\s:/"']*:(?P<value>[^\s/"@]+)@""",  # the same, with another `@` later in the word
    r"://(?P<value>[\w-]{16,})@",  # https://VALUE@host
    r"\w:(?P<value>[^\s:]+)@(?:tcp|unix)\(",  # app:VALUE@tcp(host)
    r"""(?<!\S)(?:-u|--user|--auth)[ =]['"]?[a-z][\w.-]*:(?P<value>[^\s'"]+)""",  # --user app:VALUE
    # A single letter means a password only to some programs: mysql -pVALUE, redis-cli -a VALUE
    r"""\b(?:(?:mysql|mariadb)[\w-]* (?:\S+ ){0,30}?(?-i:-p)|-cli (?:\S+ ){0,30}?-a )['"]?(?P<value>[^\s'"]+)""",
    r"\b(?-i:Bearer|Basic) (?P<value>(?![a-z]+(?:\s|$))[\w.~+/-]{8,}=*)",  # Bearer VALUE
    rf"""{CREDENTIAL_KEY}[= ]'(?P<value>(?:'"'"'|'\\''|[^'\n])+)'(?!\S)""",  # --password 'VAL'"'"'UE'
    rf"""{CREDENTIAL_KEY}["']?[ \t]*[=:][ \t]*{_QUOTED}""",  # "password": "VALUE"
    rf"(?:{CREDENTIAL_KEY}|identified by)[ \t]+{_QUOTED}",  # PASSWORD 'VALUE'
    rf"""["']--[\w.-]*{CREDENTIAL_KEY}["'],\s*{_QUOTED}""",  # "--password", "VALUE"
    rf"""[?&][\w.-]*{CREDENTIAL_KEY}=(?P<value>[^\s&#"']+)""",  # ?password=VALUE&
    rf"""{CREDENTIAL_KEY}=(?P<value>[^\s"'=]\S*?)(?={_NEXT_KEY}|["';,]*(?:\s|$))""",  # password=VALUE;user=app
    rf"""(?<![\w-])--?[\w.-]*{CREDENTIAL_KEY} +(?P<value>[^\s"'-][^\s"']*)""",  # --password VALUE
    rf"""^[ \t]*[\w.-]*{CREDENTIAL_KEY}(?: *[=:] +|[ \t]+)(?P<value>[^\s"']\S*)(?=\s*$| +#)""",  # password: VALUE
    rf"{CREDENTIAL_KEY}>(?P<value>[^<\n]+)</",  # <password>VALUE</password>
    rf"{CREDENTIAL_KEY}</name>\s*<value>(?P<value>[^<\n]+)</",  # <name>db.password</name><value>VALUE</value>
    rf"{CREDENTIAL_KEY}: *[|>][+-]?\r?\n +(?P<value>\S+)",  # `secret: |`, and VALUE in the next line
    r"\b(?:set)?user \S+ (?:on|off|reset) (?:\S+ ){0,8}?>(?P<value>[^\s\"'>/&][^\s\"']*)",  # user app on >VALUE
    rf"""auth ?=? ?\([^,()\n]{{1,80}}, *{_QUOTED}\)""",  # auth=("app", "VALUE")
)


class Credential(NamedTuple):
    """A password or the like at `start` in a text. `key` is what the text calls it."""

    start: int
    text: str
    key: str


def find_credentials(text: str) -> list[Credential]:
    """Return the credentials in URLs, options and configuration files, from left to right."""
    by_start: dict[int, Credential] = {}
    for pattern in _CREDENTIALS:
        for match in re.finditer(pattern, text, re.IGNORECASE | re.MULTILINE):
            start = match.start("value")
            key = match.groupdict().get("key") or "password"
            by_start.setdefault(start, Credential(start, match["value"], key))
    return sorted(by_start.values())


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
