"""Random secrets, and the ways in which programs print them. None of this uses the code that finds them."""

import base64
import html
import json
import re
import shlex
from urllib.parse import quote, quote_plus
from xml.sax.saxutils import quoteattr

from hypothesis import strategies as st

from splitbrain.harness.safety import escape

MARK = "Zq7"
"""Every line of a secret begins and ends with this, which no escaping changes. So a test notices any remains."""

_PIECES = [*"&\"'`$\\/<>%+=@:;#?|*{}() \t\x07\x1b.,-aB3äß€😀", "$HOME", "@PW@", "%41", "\\n", "&amp;", "```"]
one_line_secrets = st.lists(st.sampled_from(_PIECES), min_size=2, max_size=10).map(
    lambda pieces: MARK + "".join(pieces) + MARK
)
secrets = st.builds(
    lambda lines, ending: "\n".join(lines) + ending,
    st.lists(one_line_secrets, min_size=1, max_size=2),
    st.sampled_from(["", "\n", "\n\n"]),
)


def _write_go_json(text):
    return json.dumps(text, ensure_ascii=False).replace("&", r"\u0026").replace("<", r"\u003c").replace(">", r"\u003e")


ESCAPINGS = {
    "plain": str,
    "json": json.dumps,
    "json of Go": _write_go_json,
    "json of PHP": lambda text: json.dumps(text).replace("/", r"\/"),
    "json twice": lambda text: json.dumps(_write_go_json(text)),
    "json in upper case": lambda text: re.sub(r"(?<=\\u)\w{4}", lambda code: code[0].upper(), json.dumps(text)),
    "%q": lambda text: json.dumps(text, ensure_ascii=False).replace(r"\u0007", r"\a").replace(r"\u001b", r"\x1b"),
    "percent": lambda text: quote(text, safe=""),
    "percent in lower case": lambda text: re.sub("%..", lambda code: code[0].lower(), quote(text)),
    "percent in part": lambda text: quote(text, safe="&$+=:"),
    "form": quote_plus,
    "html": html.escape,
    "xml": quoteattr,
    "shell": shlex.quote,
    "sql": lambda text: "'" + text.replace("'", "''") + "'",
    "repr": repr,
    "bytes": lambda text: repr(text.encode()),
    "terminal": escape.terminal,
    "timeline": lambda text: escape.terminal(text.expandtabs(4)),
    "markdown": escape.markdown,
}
ENCODINGS = {
    "base64": lambda text: base64.b64encode(text.encode()).decode(),
    "basic": lambda text: base64.b64encode(f"app:{text}".encode()).decode(),
    "basic with a longer name": lambda text: base64.b64encode(f"root:{text}".encode()).decode(),
    "hex": lambda text: text.encode().hex(),
}
SPELLINGS = ESCAPINGS | ENCODINGS


def assert_absent(secret, text):
    assert MARK not in text
    for encode in ENCODINGS.values():
        assert encode(secret)[7:15] not in text
