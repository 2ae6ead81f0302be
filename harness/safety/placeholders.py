"""Compare a text in which secrets were replaced by placeholders, such as `$DB_PASSWORD`, with another text."""

from __future__ import annotations

import re

from splitbrain.harness.safety.references import REFERENCE, fits_around_gaps

PLACEHOLDER = r"\$[A-Z_][A-Z\d_]+"
"""It has only capitals, unlike a word of the tested system such as MongoDB's `$inc`."""

FREE_TEXT_OPTIONS = ("client", "tuning")
"""The options of a test that may have secrets."""


def could_stand_for(hidden: str, text: str) -> bool:
    """Return whether the texts are equal, except that the second may have anything in place of a placeholder."""
    return fits_around_gaps(re.split(PLACEHOLDER, hidden), text)


def without_names(hidden: str) -> str:
    """Return the text with the same placeholder for every secret, since their names depend on the shell."""
    return re.sub(f"{PLACEHOLDER}|{REFERENCE}", "$SECRET", hidden)
