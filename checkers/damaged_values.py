"""The mark that a history has in place of a value which did not come back intact.

Large values are not recorded, so only the client can compare them with what was written. It records what it found.
"""

from collections.abc import Mapping

_FIELD = "damaged"
MAX_DESCRIPTION_LENGTH = 300


def mark_damaged(description: str) -> object:
    """Return the JSON value to record for a reply, given a clause such as "the value 7 has 8 of its 9 bytes"."""
    return {_FIELD: description}


def describe_damage(value: object) -> str | None:
    """Return the description in a value from `mark_damaged`, or None for any other value."""
    if not isinstance(value, Mapping) or len(value) != 1:
        return None
    description = value.get(_FIELD)
    return description[:MAX_DESCRIPTION_LENGTH] if isinstance(description, str) else None
