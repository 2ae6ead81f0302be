"""Escape untrusted text for a target syntax, so that it is never read as markup, a command or a control sequence."""

from __future__ import annotations

import re
import shlex

_CONTROL = (
    "[\x00-\x1f\x7f-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069"
    "\ufeff\ufff9-\ufffb\U000e0000-\U000e007f\ud800-\udfff]"
)
"""Characters that move the cursor, end a line, change the text direction, or have no UTF-8 encoding."""

SERVICE_MESSAGE = r"#(?=#\w*\[)"
"""The first character of `##[error]`, of Azure's `##vso[...]` and of `##teamcity[...]`, which count anywhere."""
_WORKFLOW_COMMAND = r"(?:\A|(?<=[\r\n]))[^\S\r\n]*(?=::)"
"""The indentation of GitHub's `::error::`, which counts only at the start of a line."""
SECTION_MARKER = r"section_(?:start|end)(?=:\d)"
"""The beginning of GitLab's `section_start:1700000000:name`, which folds the lines that follow."""

_MARKDOWN = r"([\\`*_{}\[\]<>|#~&]|(?<=:)/(?=/)|(?<=www)\.)"
"""Markup such as `*`, and what would make a link: the first slash of `http://a`, and the dot of `www.a`."""
_NOT_XML = "[^\t\n\r\x20-\x7e\x85\xa0-\ud7ff\ue000-\ufffd\U00010000-\U0010ffff]"
_PLAIN = r"[A-Za-z0-9 _.:,=%+/@()-]*"


def terminal(text: str) -> str:
    r"""Return the text as one line for a terminal: control characters as `\x1b`, and no CI commands."""
    return ci_log(_escape_control(text))


def ci_log(text: str) -> str:
    """Return the text, which may have several lines, with a backslash in each command of a CI system."""
    if "##" in text:
        text = re.sub(SERVICE_MESSAGE, r"#\\", text)
    if "::" in text:
        text = re.sub(_WORKFLOW_COMMAND, r"\g<0>\\", text)
    if "section_" in text:
        text = re.sub(SECTION_MARKER, r"\g<0>\\", text)
    return text


def lines(text: str) -> list[str]:
    """Return the lines of a text, each escaped for a terminal."""
    return [terminal(line) for line in text.splitlines()]


def short(text: str, max_length: int = 200) -> str:
    """Return the text as one line for a terminal, truncated if it is long."""
    escaped = terminal(text[: max_length + 1])
    return escaped if len(escaped) <= max_length else escaped[: max_length - 3] + "..."


def markdown(text: str) -> str:
    """Return the text as one line that Markdown renders literally: no markup, HTML, entities or links."""
    return re.sub(_MARKDOWN, r"\\\1", _escape_control(" ".join(text.split())))


def xml(text: str) -> str:
    """Replace the characters that XML 1.0 forbids or discourages with `?`. The writer still has to escape markup."""
    return re.sub(_NOT_XML, "?", text)


def github(text: str) -> str:
    """Return the text as the message of a GitHub workflow command."""
    return terminal(text.replace("%", "%25").replace("\r", "%0D").replace("\n", "%0A"))


def github_property(text: str) -> str:
    """Return the text as a property of a GitHub workflow command, such as its title."""
    return github(text).replace(":", "%3A").replace(",", "%2C")


def shell(text: str) -> str:
    """Return the text as one word of a shell command, in one line."""
    return shlex.quote(text) if re.search(_CONTROL, text) is None else _quote_ansi_c(text)


def python(value: str) -> str:
    """Return the text as a Python literal."""
    return f'"{value}"' if re.fullmatch(_PLAIN, value) else ascii(value)


def docstring(text: str) -> str:
    """Return the text as one line inside a triple-quoted Python string."""
    return terminal(text).replace("\\", "\\\\").replace('"', "'")


def _escape_control(text: str) -> str:
    """Replace control characters with escapes. Most strings have none, which `isprintable` detects without a regex."""
    return text if text.isprintable() else re.sub(_CONTROL, _escape_character, text)


def _escape_character(match: re.Match[str]) -> str:
    number = ord(match[0])
    if number < 0x100:
        return f"\\x{number:02x}"
    return f"\\u{number:04x}" if number < 0x10000 else f"\\U{number:08x}"


def _quote_ansi_c(text: str) -> str:
    """Return the text as `$'...'`, the only quoting that keeps a line break within one line (bash, zsh)."""
    inner = text.replace("\\", "\\\\").replace("'", "\\'")
    return f"$'{_escape_control(inner)}'"
