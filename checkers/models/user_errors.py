"""Common mistakes in users' models, and what to do instead.

Python would accept most of these as states, and the verdict would be wrong.
"""

from collections.abc import Hashable, Iterable, Iterator, Mapping, ValuesView
from enum import Enum
from fractions import Fraction
from inspect import isasyncgen, isawaitable, iscoroutine, isfunction, ismethod, ismodule
from typing import NamedTuple

from splitbrain.checkers.history.values import PLAIN
from splitbrain.checkers.models.model import Illegal, ModelError

INSTEAD = "return the next state, or ILLEGAL if the operation cannot take place"
HASHABLE = {
    list: "a tuple",
    set: "a frozenset",
    dict: "a tuple of pairs or a frozenset of them",
    bytearray: "bytes",
}
FIXED = PLAIN | {bool, float, complex, bytes, Fraction}
DEEPEST = 12


class MisuseError(ModelError):
    """A value that cannot be a state, before it is known which operation it was returned for."""


class Misuse(NamedTuple):
    """What was returned, and what to return instead."""

    returned: str
    instead: str


def misuse(after: object, initial: Iterable[object]) -> Misuse | None:
    """Return what is wrong with `after` as a state of a model with these initial states, or None."""
    first = list(initial)
    if after is None and None not in first:
        return Misuse("None", "return ILLEGAL if the operation cannot take place, the same state if nothing changes")
    if after is Illegal:
        return Misuse("the class Illegal", "return ILLEGAL if the operation cannot take place")
    if _is_bool(after) and not any(map(_is_bool, first)):
        return Misuse(repr(after), f"{INSTEAD}; if its states are booleans, the initial state must be one too")
    if _is_pair(after) and not any(_may_lead_to(one, after) for one in first):
        return Misuse(_short(after), "return the state alone, or ILLEGAL if the operation cannot take place")
    if after is NotImplemented or after is ... or isinstance(after, BaseException):
        return Misuse(_short(after), INSTEAD)
    if isinstance(after, type) and not any(isinstance(one, type) for one in first):
        return Misuse(f"the class {after.__name__}", INSTEAD)
    return _unevaluated(after, first)


def _unevaluated(after: object, first: list[object]) -> Misuse | None:
    """Return what is wrong with something that should have been called, awaited or iterated, or None."""
    if any(type(one) is type(after) for one in first):
        return None
    if isawaitable(after) or isasyncgen(after):
        if iscoroutine(after):
            after.close()  # or Python warns that it was never awaited
        return Misuse("an awaitable", f"a step is a plain function, not an `async def`: {INSTEAD}")
    if isinstance(after, Iterator | ValuesView):
        return Misuse(f"an iterator ({type(after).__name__})", "use `return`, not `yield`, and return a tuple")
    if isfunction(after) or ismethod(after) or ismodule(after):
        return Misuse(f"a {type(after).__name__}", f"should it have been called? {INSTEAD}")
    return None


def hashable_instead(value: object) -> str:
    """Return what to use instead of an unhashable value, or ""."""
    for kind, instead in HASHABLE.items():
        if isinstance(value, kind):
            return f"use {instead}"
    if isinstance(value, tuple | frozenset):
        found = next((item for item in value if not _has_hash(item)), None)
        return hashable_instead(found) if found is not None else ""
    if hasattr(type(value), "__dataclass_fields__"):
        return "use @dataclass(frozen=True) with hashable fields"
    return "define __hash__ and __eq__, or use a tuple"


def _has_hash(value: object) -> bool:
    if not isinstance(value, Hashable):
        return False
    return all(map(_has_hash, value)) if isinstance(value, tuple) else True


def _is_bool(value: object) -> bool:
    kind = type(value)
    return kind is bool or (kind.__module__ == "numpy" and kind.__name__.startswith("bool"))


def _is_pair(value: object) -> bool:
    """Return whether it looks like what a step in Porcupine returns: (whether it is legal, state)."""
    return type(value) is tuple and len(value) == 2 and _is_bool(value[0])


def _may_lead_to(initial: object, pair: object) -> bool:
    """Return whether a model with that initial state may have such a pair as its state."""
    if type(initial) is not tuple or type(pair) is not tuple:
        return False
    inner = pair[1]
    return _is_pair(initial[1]) or not _is_pair(inner) if _is_pair(initial) else type(inner) is not tuple


def _short(value: object) -> str:
    text = repr(value)
    return text if len(text) <= 80 else f"{text[:77]}..."


def may_change(value: object) -> bool:
    """Return whether the value, or anything in it, is mutable."""
    kind = type(value)
    if kind in FIXED or isinstance(value, Enum | type):
        return False
    return any(map(may_change, value)) if isinstance(value, tuple | frozenset) else True


def snapshot(value: object, depth: int = 0) -> object:
    """Return the contents of a value, to detect later whether it was changed in place."""
    if depth > DEEPEST or not may_change(value):
        return value
    kind = type(value)
    if isinstance(value, Mapping):
        return kind, [(name, snapshot(item, depth + 1)) for name, item in value.items()]
    if isinstance(value, list | tuple):
        return kind, [snapshot(item, depth + 1) for item in value]
    if isinstance(value, set | frozenset):
        return kind, sorted(repr(snapshot(item, depth + 1)) for item in value)
    names = [*getattr(value, "__dict__", ()), *_slots(kind)]
    return kind, [(name, snapshot(getattr(value, name, None), depth + 1)) for name in names]


def _slots(kind: type) -> list[str]:
    """Return the names of the slots of a class and its bases."""
    found = [getattr(one, "__slots__", ()) for one in kind.__mro__]
    return [name for names in found for name in ([names] if isinstance(names, str) else names) if name != "__weakref__"]
