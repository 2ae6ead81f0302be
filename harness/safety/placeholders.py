"""Compare a text in which secrets were replaced by placeholders, such as `$DB_PASSWORD`, with another text."""

from __future__ import annotations

import re

PLACEHOLDER = r"\$[A-Za-z_]\w*"

FREE_TEXT_OPTIONS = ("client", "tuning")
"""The options of a test that may have secrets, and are therefore shown with placeholders."""


def could_stand_for(hidden: str, text: str) -> bool:
    """Return whether the texts are equal, except that the second may have anything in place of a placeholder."""
    first, *rest = re.split(PLACEHOLDER, hidden)
    if not rest or not text.startswith(first):
        return hidden == text
    *middle, last = rest
    position = len(first)
    for part in middle:
        position = text.find(part, position + 1)
        if position < 0:
            return False
        position += len(part)
    return text.endswith(last, position + 1)
