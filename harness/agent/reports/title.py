"""Build the title of a report. Baselines store titles, so a change here makes accepted failures look new."""

from __future__ import annotations

import re

from .report import Report

_VALUE = "_"
_MAX_LENGTH = 120
_MIN_WORDS_OF_SENTENCE = 3

_QUOTATION = r"""(?<!\w)b?(?:"((?:[^"\\]|\\.)*)"|'((?:[^'\\]|\\.)*)')"""
_STRUCTURE = r"\{[^{}]*\}|\[[^\[\]]*\]"
"""An innermost structure or list, such as `{ id: 4 }` or `[1, 2]`."""
_SENTENCE = r"\x02([^\x03]*)\x03"
"""A quoted sentence while a message is being masked."""
_VALUES = (
    r"\$[A-Z_][A-Z\d_]+",  # the name that stands for a secret, which depends on the shell
    r"(?<![\w.])(?:\w+:/|\.{0,2})/[^\s:,;()]+",  # a path or a URL
    r"(?<=\w=)(?![=\x02])[^\s,;()]+",  # the value in `name=value`
    r"(?<![\w.#@+/-])[\w.#@+/-]*\d(?:[\w.#@+/-]*\w)?",  # a number, or a word with a digit, such as `n3`
    r"\b[0-9a-f]{8,}\b",  # an id that happens to have no digit
    r"(?<!\w)_(?:[ ,:/>-]+_(?!\w))+",  # several values in a row, such as an address or a list of any length
)


def format_title(report: Report) -> str:
    """Return the kind of the report, its place, and its source code or else its message without values."""
    text = _shorten(" ".join(report.source.split()) or mask_values(report.message))
    heading = f"{report.kind} in {report.place}" if report.place else report.kind
    return f"{heading}: {text}" if text else heading


def mask_values(message: str) -> str:
    """Return the message with `_` in place of whatever may differ between two runs with the same bug.

    For example, `open "/n1/log": Os { code: 2, message: "no such file" }` becomes `open _: Os no such file`.
    """
    text = re.sub(_QUOTATION, _mask_quotation, message)
    count = 1
    while count:  # structures nest
        text, count = re.subn(_STRUCTURE, _mask_structure, text)
    for pattern in _VALUES:
        text = re.sub(pattern, _VALUE, text)
    words = re.sub(r"[\x02\x03]", "", text).split()
    return re.sub(r"^(?:_(?!\w)|[ :|#*-])+", "", " ".join(words)).rstrip(" .:")


def _mask_quotation(quotation: re.Match[str]) -> str:
    """A quoted sentence is no value, but the message of an inner error."""
    text = (quotation[1] or quotation[2] or "").replace('\\"', '"')
    is_sentence = len(text.split()) >= _MIN_WORDS_OF_SENTENCE and "\\n" not in text
    return f"\x02{mask_values(text)}\x03" if is_sentence else _VALUE


def _mask_structure(structure: re.Match[str]) -> str:
    sentences = [sentence[0] for sentence in re.finditer(_SENTENCE, structure[0])]
    return " ".join(sentences) or _VALUE


def _shorten(text: str) -> str:
    """Keep both ends, since a chain of errors ends with its root."""
    if len(text) <= _MAX_LENGTH:
        return text
    start = text[: _MAX_LENGTH // 2].rpartition(" ")[0]
    end = text[-_MAX_LENGTH // 2 :].partition(" ")[2]
    return f"{start} ... {end}"
