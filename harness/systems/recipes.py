"""Sets, queues, counters, locks and banks made of registers: what workloads ask of a system that has only these.

An object is the value of one register, and a recipe is a pure function from that value and the arguments to the next
value and the result. To carry one out, a client reads the register and replaces its value by compare-and-set, until
nobody else was faster. So every system with registers serves these workloads, as applications on top of it would.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from typing import Any

from splitbrain.harness.escape import short
from splitbrain.harness.systems.client import Definite, Indefinite, Mismatch, Versioned

ATTEMPTS = 10
CONTENDED = "others were faster"
NO_KEY = "object"
"""The register of an operation without a key."""

Recipe = Callable[..., tuple[Any, object]]
"""Returns the next value and the result. A value that stays as it is need not be written."""
Call = Callable[..., Awaitable[object]]


async def carry_out(call: Call, operation: str, *arguments: object) -> object:
    """Return the result of an operation of RECIPES, given a client's `call` of `read` and `cas`.

    Raises what the client raises, and `Definite` if others were faster each time.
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


def _enqueue(values: list[object] | None, value: object) -> tuple[list[object], None]:
    return [*(values or ()), value], None


def _dequeue(values: list[object] | None) -> tuple[list[object] | None, object]:
    return (values[1:], values[0]) if values else (values, None)


def _acquire(state: tuple[str | None, int] | None, owner: str) -> tuple[object, object]:
    """Step the holder and the newest token. The lock has no lease."""
    holder, token = state or (None, 0)
    return (state, False) if holder is not None else ([owner, token + 1], token + 1)


def _release(state: tuple[str | None, int] | None, owner: str) -> tuple[object, object]:
    holder, token = state or (None, 0)
    return ([None, token], True) if holder == owner else (state, False)


def _transfer(balances: Mapping[str, int] | None, source: str, target: str, amount: int) -> tuple[object, None]:
    held = dict(balances or {})
    held[source] = held.get(source, 0) - amount
    held[target] = held.get(target, 0) + amount
    return held, None


KEYED: Mapping[str, Recipe] = {
    "add": _enqueue,
    "members": lambda members: (members, members or []),
    "enqueue": _enqueue,
    "dequeue": _dequeue,
    "increase": lambda total, amount: ((total or 0) + amount, None),
    "total": lambda total: (total, total or 0),
    "acquire": _acquire,
    "release": _release,
}
RECIPES: Mapping[str, Recipe] = {
    **KEYED,
    "generate": lambda last: ((last or 0) + 1, (last or 0) + 1),
    "transfer": _transfer,
    "balances": lambda balances: (balances, balances or {}),
}
WORKLOADS = ("set", "set-full", "queue", "total-queue", "counter", "unique-ids", "lock", "bank")
"""The workloads that a system with `read` and `cas` serves by these recipes."""
