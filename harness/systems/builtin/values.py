"""Decode the values that the built-in clients store as JSON, and work on the steps of their transactions.

A step is ["r", key, None], ["append", key, element] or ["w", key, value].
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any

from msgspec import DecodeError, json

from splitbrain.harness.clients.base import Definite, Indefinite
from splitbrain.harness.clients.cas_objects import append_element

WORKLOADS = ("list-append", "rw-register")
MAX_VALUE_BYTES = 20_000
"""More than two pages of each built-in database. Larger values would mostly test how fast the machine is."""
Steps = Sequence[Sequence[Any]]


def apply_steps(steps: Steps, snapshot: Mapping[Any, Any]) -> tuple[Steps, dict[Any, Any]]:
    """Apply the steps to a snapshot. Return them with their read results, and the new value of each written key.

    Raises `Definite` if a step appends to a value that is not a list.
    """
    completed: list[Sequence[Any]] = []
    changed: dict[Any, Any] = {}
    for action, key, value in steps:
        current = changed.get(key, snapshot.get(key))
        if action != "r":
            changed[key] = append_element(current, value) if action == "append" else value
        completed.append((action, key, current if action == "r" else value))
    return completed, changed


def decode_value(text: bytes | None) -> object:
    """Return a stored value: JSON, or a list to which each element was appended as a comma and JSON."""
    if text and text.startswith(b",") and isinstance(elements := decode_stored(b"[%s]" % text[1:]), list):
        return elements
    return decode_stored(text)


async def transact_with_cas(transaction: Callable[[Steps], Awaitable[list[Any] | None]], steps: Steps) -> Steps | bool:
    """Execute the steps with a `transaction` of reads, writes and cas.

    Return the steps with their read results, or False if a list changed concurrently. With appends, a first transaction
    reads the lists. Appending to a value that is not a list raises `Definite`, or `Indefinite` if that shows only after
    the commit.
    """
    keys = list(dict.fromkeys(key for _, key, _ in steps))
    reads = [("read", str(key)) for key in keys]
    appends = any(action == "append" for action, _, _ in steps)
    old = dict(zip(keys, await transaction(reads) or (), strict=True)) if appends else {}
    updates = [
        ("cas", str(key), old[key], new) if appends else ("write", str(key), new)
        for key, new in apply_steps(steps, old)[1].items()
    ]
    values = await transaction([*reads, *updates])
    try:
        return values is not None and apply_steps(steps, dict(zip(keys, values, strict=False)))[0]
    except Definite as error:  # the updates have already been committed
        raise Indefinite(str(error)) from error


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
