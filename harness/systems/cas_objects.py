"""Sets, queues, counters, locks and banks made of registers: what workloads ask of a system that has only these.

An object is the value of one register, and a recipe is a pure function from that value and the arguments to the next
value and the result. To carry one out, a client reads the register and replaces its value by compare-and-set, until
nobody else was faster. So every system with registers serves these workloads, as applications on top of it would.

A register may hold a corrupt value, of a type that no recipe writes. Reads return it unchanged, so that the checker
sees it. Updates fail without writing, so that it is still there for the next read.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from numbers import Number
from typing import Any

from splitbrain.harness.escape import short
from splitbrain.harness.systems.client import Definite, Indefinite, Mismatch, Versioned

ATTEMPTS = 10
CONTENDED = "others were faster"
CORRUPT = "the stored value is corrupt"
NO_KEY = "object"
"""The register of an operation without a key."""

Recipe = Callable[..., tuple[Any, object]]
"""Returns the next value and the result. A value that stays as it is need not be written."""
Call = Callable[..., Awaitable[object]]


async def carry_out(call: Call, operation: str, *arguments: object) -> object:
    """Return the result of an operation of RECIPES, given a client's `call` of `read` and `cas`.

    Raises what the client raises, and `Definite` if others were faster each time or an update finds a corrupt value.
    """
    key, rest = (arguments[0], arguments[1:]) if operation in KEYED else (NO_KEY, arguments)
    value = _bare(await call("read", key))
    for _ in range(ATTEMPTS):
        after, result = RECIPES[operation](value, *rest)
        if after == value:
            return result
        outcome = await call("cas", key, value, after)
        if outcome is True or isinstance(outcome, Versioned):
            return result
        if outcome is not False and not isinstance(outcome, Mismatch):
            raise Indefinite(f"cas returned {short(repr(outcome))}; expected True, False or Mismatch")
        value = outcome.actual if isinstance(outcome, Mismatch) else _bare(await call("read", key))
    raise Definite(CONTENDED)


def _bare(found: object) -> object:
    return found.value if isinstance(found, Versioned) else found


def _checked(value: object, empty: object, is_valid: Callable[[Any], bool]) -> Any:  # noqa: ANN401 - as `is_valid` says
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
    match value:
        case [None | str(), token]:
            return _is_number(token)
    return False


def _is_bank(value: object) -> bool:
    return isinstance(value, Mapping) and all(map(_is_number, value.values()))


def appended(values: object, value: object) -> list[object]:
    """Return a stored list with one more element. Raises `Definite` if it is not a list."""
    return [*_checked(values, (), _is_list), value]


def _enqueue(values: object, value: object) -> tuple[object, None]:
    return appended(values, value), None


def _dequeue(values: object) -> tuple[object, object]:
    if not values:
        return values, None
    return (values[1:], values[0]) if isinstance(values, list | tuple) else (values, values)


def _generate(last: object) -> tuple[object, object]:
    identifier = _checked(last, 0, _is_number) + 1
    return identifier, identifier


def _acquire(state: object, owner: str) -> tuple[object, object]:
    """Step the holder and the newest token. The lock has no lease."""
    holder, token = _checked(state, (None, 0), _is_lock)
    return (state, False) if holder is not None else ([owner, token + 1], token + 1)


def _release(state: object, owner: str) -> tuple[object, object]:
    holder, token = _checked(state, (None, 0), _is_lock)
    return ([None, token], True) if holder == owner else (state, False)


def _transfer(balances: object, source: str, target: str, amount: int) -> tuple[object, None]:
    held = dict(_checked(balances, {}, _is_bank))
    held[source] = held.get(source, 0) - amount
    held[target] = held.get(target, 0) + amount
    return held, None


KEYED: Mapping[str, Recipe] = {
    "add": _enqueue,
    "members": lambda members: (members, members or []),
    "enqueue": _enqueue,
    "dequeue": _dequeue,
    "increase": lambda total, amount: (_checked(total, 0, _is_number) + amount, None),
    "total": lambda total: (total, total or 0),
    "acquire": _acquire,
    "release": _release,
}
RECIPES: Mapping[str, Recipe] = {
    **KEYED,
    "generate": _generate,
    "transfer": _transfer,
    "balances": lambda balances: (balances, balances or {}),
}
WORKLOADS = ("set", "set-full", "queue", "total-queue", "counter", "unique-ids", "lock", "bank")
"""The workloads that a system with `read` and `cas` serves by these recipes."""
