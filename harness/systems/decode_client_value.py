"""Decoding of the values that clients have stored as JSON."""

from __future__ import annotations

from msgspec import DecodeError, json


def decode_stored(raw: bytes | None) -> object:
    """Return a stored value, or None for a missing key. Anything that is not JSON, even if empty, is returned as text.

    An exception would be recorded as a failed read, which hides the corruption from the checker. Since that text may
    equal a string that was written, a cas must compare the bytes and not the result of this function.
    """
    if raw is None:
        return None
    try:
        return json.decode(raw)
    except (DecodeError, UnicodeDecodeError, RecursionError):
        return raw.decode(errors="replace")
