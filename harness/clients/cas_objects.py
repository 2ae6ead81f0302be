"""Implement sets, queues, counters, locks, banks and logs on top of registers with compare-and-set.

An object is the value of one register. Each operation is a transition: a pure function from that value and the
arguments to the next value and the result. A client reads the register, applies the transition and writes with
compare-and-set, retrying on conflict. Every system with such registers therefore supports these workloads, the way an
application would use it.

A register may hold a corrupt value, of a type that no transition writes. Reads return it unchanged, so that the checker
sees it. Updates fail without writing, so that it is still there for the next read.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from numbers import Number
from typing import Any

from splitbrain.harness.clients.base import Definite, Indefinite, Mismatch, Versioned, is_mismatch
from splitbrain.harness.safety.escape import short

MAX_CAS_ATTEMPTS = 10
CONTENDED = "others were faster"
CORRUPT = "the stored value is corrupt"
NO_KEY = "object"
"""The register of an operation without a key."""

Transition = Callable[..., tuple[Any, object]]
"""Returns the next value and the result. An unchanged value is not written."""
Call = Callable[..., Awaitable[object]]


async def execute_with_cas(call: Call, operation: str, *arguments: object) -> object:
    """Execute an operation from `TRANSITIONS` through a client's `read` and `cas`, and return its result.

    Client errors propagate. Raises `Definite` if every attempt conflicts, or if an update finds a corrupt value, and
    `Indefinite` if `cas` returns something unexpected.
    """
    key, rest = (arguments[0], arguments[1:]) if operation in KEYED_TRANSITIONS else (NO_KEY, arguments)
    value = _without_version(await call("read", key))
    for _ in range(MAX_CAS_ATTEMPTS):
        new_value, result = TRANSITIONS[operation](value, *rest)
        if new_value == value:
            return result
        outcome = await call("cas", key, value, new_value)
        if is_mismatch(outcome):
            value = outcome.actual if isinstance(outcome, Mismatch) else _without_version(await call("read", key))
        elif outcome is True or isinstance(outcome, Versioned):
            return result
        else:
            raise Indefinite(f"cas returned {short(repr(outcome))}; expected True, False or Mismatch")
    raise Definite(CONTENDED)


def _without_version(reply: object) -> object:
    """Return the value inside a `Versioned` reply, and any other reply unchanged."""
    return reply.value if isinstance(reply, Versioned) else reply


def _require_valid(value: object, empty: object, is_valid: Callable[[Any], bool]) -> Any:  # noqa: ANN401 - as `is_valid` says
    """Return the value that an update starts from: `empty` if there is none. Raises `Definite` if it is corrupt."""
    if not value:  # a user's client may read a missing key as 0 or ""
        return empty
    if not is_valid(value):
        raise Definite(CORRUPT)
    return value


def _is_list(value: object) -> bool:
    return isinstance(value, list | tuple)


def _is_number(value: object) -> bool:
    return isinstance(value, Number) and not isinstance(value, bool)


def _is_lock(value: object) -> bool:
    """Return whether the value is a valid lock state: [holder or None, fencing token]."""
    match value:
        case [None | str(), token]:
            return _is_number(token)
    return False


def _is_bank(value: object) -> bool:
    """Return whether the value is a valid bank state: a map whose values are all numbers."""
    return isinstance(value, Mapping) and all(map(_is_number, value.values()))


def append_element(values: object, value: object) -> list[object]:
    """Return a stored list with one more element. Raises `Definite` if it is not a list."""
    return [*_require_valid(values, (), _is_list), value]


def _enqueue(values: object, value: object) -> tuple[object, None]:
    """Return (the queue with `value` appended, None as the result)."""
    return append_element(values, value), None


def _remove(values: object, value: object) -> tuple[object, None]:
    """Return (the set without `value`, None). Raises `Definite` if it is not there, since the read may be stale."""
    remaining = list(_require_valid(values, (), _is_list))
    if value not in remaining:
        raise Definite("the element was not found")
    remaining.remove(value)
    return remaining, None


def _dequeue(values: object) -> tuple[object, object]:
    """Return (the remaining queue, its first value or None). A corrupt queue is returned as both."""
    if not values:
        return values, None
    return (values[1:], values[0]) if isinstance(values, list | tuple) else (values, values)


def _append(values: object, value: object) -> tuple[object, int]:
    """Return (the log with `value` appended, its offset)."""
    appended = append_element(values, value)
    return appended, len(appended) - 1


def _poll(values: object, offset: int) -> tuple[object, object]:
    """Return (the unchanged log, its records from that offset on). A corrupt log is returned as its only record."""
    if isinstance(values, list | tuple):
        stored = values
    elif values:
        stored = [values]
    else:
        stored = []
    return values, [[index, value] for index, value in enumerate(stored[offset:], offset)]


def _generate(last: object) -> tuple[object, object]:
    """Return the identifier after `last`, as both the new state and the result."""
    identifier = _require_valid(last, 0, _is_number) + 1
    return identifier, identifier


def _acquire(state: object, owner: str) -> tuple[object, object]:
    """Return (new state, result) of acquiring a lock without a lease, whose state is [holder, latest fencing token].

    The result is the new token, or False if the lock is held.
    """
    holder, token = _require_valid(state, (None, 0), _is_lock)
    return (state, False) if holder is not None else ([owner, token + 1], token + 1)


def _release(state: object, owner: str) -> tuple[object, object]:
    """Return (the freed lock, True) if `owner` holds it, and otherwise (the unchanged state, False)."""
    holder, token = _require_valid(state, (None, 0), _is_lock)
    return ([None, token], True) if holder == owner else (state, False)


def _transfer(balances: object, source: str, target: str, amount: int) -> tuple[object, None]:
    """Return (the balances with `amount` moved from `source` to `target`, None). Overdrafts are allowed."""
    updated = dict(_require_valid(balances, {}, _is_bank))
    updated[source] = updated.get(source, 0) - amount
    updated[target] = updated.get(target, 0) + amount
    return updated, None


KEYED_TRANSITIONS: Mapping[str, Transition] = {
    "add": _enqueue,
    "remove": _remove,
    "members": lambda members: (members, members or []),
    "enqueue": _enqueue,
    "dequeue": _dequeue,
    "increase": lambda total, amount: (_require_valid(total, 0, _is_number) + amount, None),
    "total": lambda total: (total, total or 0),
    "acquire": _acquire,
    "release": _release,
    "append": _append,
    "poll": _poll,
}
TRANSITIONS: Mapping[str, Transition] = {
    **KEYED_TRANSITIONS,
    "generate": _generate,
    "transfer": _transfer,
    "balances": lambda balances: (balances, balances or {}),
}
WORKLOADS = (
    "set",
    "set-full",
    "queue",
    "total-queue",
    "at-least-once-queue",
    "counter",
    "unique-ids",
    "lock",
    "bank",
    "log",
)
"""The workloads that these transitions provide for a system with `read` and `cas`."""
