"""Compare the names and the words in a file, which each program spells in its own way."""

import re
from functools import lru_cache
from typing import Any

from splitbrain.checkers.history.values import Word


@lru_cache(maxsize=256)
def matches_name(name: str, pattern: str) -> bool:
    """Return whether a field name matches the pattern, ignoring case and punctuation."""
    return re.fullmatch(pattern, re.sub(r"[\W_]", "", name).lower()) is not None


def strip_colon(value: Any) -> Any:  # noqa: ANN401 - any value in a history
    """Return a keyword or string as a string without a leading colon, and any other value unchanged."""
    return str(value).removeprefix(":") if type(value) in (str, Word) else value
