"""Revisions as clients record them. JSON gateways quote 64-bit integers, and some languages have only floats."""

import re
from collections.abc import Mapping

_DECIMAL = r"[0-9]{1,76}"  # below 2**256
_MAX_EXACT_FLOAT = (1 << 53) - 1
_REVISION_FIELDS = ("revision", "through", "expired")
_REVISION_COLUMNS = {"events": 0, "items": 2}
"""The fields of a reply that hold lists, and where each entry has its revision."""


def normalize_revision(value: object) -> object:
    """Return "3" or 3.0 as 3. Any other value is unchanged, including a float that may have been rounded."""
    if isinstance(value, str) and re.fullmatch(_DECIMAL, value):
        return int(value)
    if isinstance(value, float) and value.is_integer() and abs(value) <= _MAX_EXACT_FLOAT:
        return int(value)
    return value


def normalize_revision_at(entry: object, index: int) -> object:
    """Return a list with the revision at this index normalized. A malformed one is left to its parser."""
    if not isinstance(entry, list | tuple) or len(entry) <= index:
        return entry
    items = list(entry)
    items[index] = normalize_revision(items[index])
    return items


def normalize_reply(reply: object) -> object:
    """Return the reply of a scan or a watch with all its revisions normalized. Names and values keep their types."""
    if not isinstance(reply, Mapping):
        return reply
    normalized = dict(reply)
    for field, value in reply.items():
        if field in _REVISION_FIELDS:
            normalized[field] = normalize_revision(value)
        elif field in _REVISION_COLUMNS and isinstance(value, list | tuple):
            normalized[field] = [normalize_revision_at(entry, _REVISION_COLUMNS[field]) for entry in value]
    return normalized
