"""What the clients of transactions share. A step is ["r", key, None], ["append", key, element] or ["w", key, value]."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any

from splitbrain.harness.systems.cas_objects import appended
from splitbrain.harness.systems.client import Definite, Indefinite
from splitbrain.harness.systems.stored_values import decode_stored

WORKLOADS = ("list-append", "rw-register")
Steps = Sequence[Sequence[Any]]


def executed(steps: Steps, snapshot: Mapping[Any, Any]) -> tuple[Steps, dict[Any, Any]]:
    """Return the steps with what they read in a snapshot, and the new value of each key that they write.

    Raises `Definite` if a step appends to a value that is not a list.
    """
    done: list[Sequence[Any]] = []
    changed: dict[Any, Any] = {}
    for action, key, value in steps:
        held = changed.get(key, snapshot.get(key))
        if action != "r":
            changed[key] = appended(held, value) if action == "append" else value
        done.append((action, key, held if action == "r" else value))
    return done, changed


def decoded(text: bytes | None) -> object:
    """Return a stored value: JSON, or a list to which each element was appended as a comma and JSON."""
    if text and text.startswith(b",") and isinstance(elements := decode_stored(b"[%s]" % text[1:]), list):
        return elements
    return decode_stored(text)


async def on_raft(transaction: Callable[[Steps], Awaitable[list[Any] | None]], steps: Steps) -> Steps | bool:
    """Carry out the steps with Raft's reads, writes and cas. Return False if a list was changed meanwhile."""
    keys = list(dict.fromkeys(key for _, key, _ in steps))
    reads = [("read", str(key)) for key in keys]
    appends = any(action == "append" for action, _, _ in steps)
    old = dict(zip(keys, await transaction(reads) or (), strict=True)) if appends else {}
    updates = [
        ("cas", str(key), old[key], new) if appends else ("write", str(key), new)
        for key, new in executed(steps, old)[1].items()
    ]
    found = await transaction([*reads, *updates])
    try:
        return found is not None and executed(steps, dict(zip(keys, found, strict=False)))[0]
    except Definite as error:  # the updates have already been committed
        raise Indefinite(str(error)) from error
