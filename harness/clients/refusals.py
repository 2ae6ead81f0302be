"""Recognize a refused connection by the text of its error, which is all that a history or a client process keeps."""

from __future__ import annotations

import re

_REFUSED = r"(?i)connection ?refused|ECONNREFUSED|\[Errno 111\]"
"""Each language and library has its own words for it."""


def is_refused_connection(error: object) -> bool:
    return re.search(_REFUSED, str(error)) is not None
