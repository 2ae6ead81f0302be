"""Common mistakes in custom models, and advice on fixing them.

Python would accept most of these values as states, and the verdict would be wrong.
"""

from collections.abc import Hashable, Iterable, Iterator, Mapping, ValuesView
from enum import Enum
from fractions import Fraction
from inspect import isasyncgen, isawaitable, iscoroutine, isfunction, ismethod, ismodule
from typing import NamedTuple

from splitbrain.checkers.history.values import PLAIN
from splitbrain.checkers.models.model import Illegal, ModelError

STEP_ADVICE = "return the next state, or ILLEGAL if the operation cannot take place"
HASHABLE_ALTERNATIVES = {
    list: "a tuple",
    set: "a frozenset",
    dict: "a tuple of pairs or a frozenset of them",
    bytearray: "bytes",
}
IMMUTABLE_TYPES = PLAIN | {bool, float, complex, bytes, Fraction}
MAX_SNAPSHOT_DEPTH = 12


class MisuseError(ModelError):
    """A step returned a value that cannot be a state. The caller adds the operation to the message."""


class Misuse(NamedTuple):
    """What was returned, and what to return instead."""

    returned: str
    advice: str


def find_misuse(after: object, initial: Iterable[object]) -> Misuse | None:
    """Return what is wrong with `after` as a state of a model with these initial states, or None."""
    initial_states = list(initial)
    if after is None and None not in initial_states:
        return Misuse("None", "return ILLEGAL if the operation cannot take place, the same state if nothing changes")
    if after is Illegal:
        return Misuse("the class Illegal", "return ILLEGAL if the operation cannot take place")
    if _is_bool(after) and not any(map(_is_bool, initial_states)):
        return Misuse(repr(after), f"{STEP_ADVICE}; if its states are booleans, the initial state must be one too")
    if _is_porcupine_pair(after) and not any(_can_be_state(state, after) for state in initial_states):
        return Misuse(_short_repr(after), "return the state alone, or ILLEGAL if the operation cannot take place")
    if after is NotImplemented or after is ... or isinstance(after, BaseException):
        return Misuse(_short_repr(after), STEP_ADVICE)
    if isinstance(after, type) and not any(isinstance(state, type) for state in initial_states):
        return Misuse(f"the class {after.__name__}", STEP_ADVICE)
    return _find_unevaluated(after, initial_states)


def _find_unevaluated(after: object, initial_states: list[object]) -> Misuse | None:
    """Return the mistake if `after` should have been called, awaited or iterated, and None otherwise.

    A coroutine is closed.
    """
    if any(type(state) is type(after) for state in initial_states):
        return None
    if isawaitable(after) or isasyncgen(after):
        if iscoroutine(after):
            after.close()  # or Python warns that it was never awaited
        return Misuse("an awaitable", f"a step is a plain function, not an `async def`: {STEP_ADVICE}")
    if isinstance(after, Iterator | ValuesView):
        return Misuse(f"an iterator ({type(after).__name__})", "use `return`, not `yield`, and return a tuple")
    if isfunction(after) or ismethod(after) or ismodule(after):
        return Misuse(f"a {type(after).__name__}", f"should it have been called? {STEP_ADVICE}")
    return None


def suggest_hashable(value: object) -> str:
    """Return what to use instead of an unhashable value, or ""."""
    for cls, alternative in HASHABLE_ALTERNATIVES.items():
        if isinstance(value, cls):
            return f"use {alternative}"
    if isinstance(value, tuple | frozenset):
        unhashable = next((item for item in value if not _has_hash(item)), None)
        return suggest_hashable(unhashable) if unhashable is not None else ""
    if hasattr(type(value), "__dataclass_fields__"):
        return "use @dataclass(frozen=True) with hashable fields"
    return "define __hash__ and __eq__, or use a tuple"


def _has_hash(value: object) -> bool:
    """Return whether the value is `Hashable`, including the elements of a tuple, without computing a hash."""
    if not isinstance(value, Hashable):
        return False
    return all(map(_has_hash, value)) if isinstance(value, tuple) else True


def _is_bool(value: object) -> bool:
    """Return whether the value is a Python or numpy boolean."""
    cls = type(value)
    return cls is bool or (cls.__module__ == "numpy" and cls.__name__.startswith("bool"))


def _is_porcupine_pair(value: object) -> bool:
    """Return whether the value looks like the result of a Porcupine step function: (is legal, state)."""
    return type(value) is tuple and len(value) == 2 and _is_bool(value[0])


def _can_be_state(initial: object, pair: object) -> bool:
    """Return whether a model with that initial state may have such a pair as its state."""
    if type(initial) is not tuple or type(pair) is not tuple:
        return False
    inner = pair[1]
    return (
        _is_porcupine_pair(initial[1]) or not _is_porcupine_pair(inner)
        if _is_porcupine_pair(initial)
        else type(inner) is not tuple
    )


def _short_repr(value: object) -> str:
    """Return the value's `repr`, cut to 80 characters."""
    text = repr(value)
    return text if len(text) <= 80 else f"{text[:77]}..."


def is_mutable(value: object) -> bool:
    """Return whether the value, or anything in it, is mutable."""
    cls = type(value)
    if cls in IMMUTABLE_TYPES or isinstance(value, Enum | type):
        return False
    return any(map(is_mutable, value)) if isinstance(value, tuple | frozenset) else True


def snapshot(value: object, depth: int = 0) -> object:
    """Return the contents of a value, to detect later whether it was changed in place."""
    if depth > MAX_SNAPSHOT_DEPTH or not is_mutable(value):
        return value
    cls = type(value)
    if isinstance(value, Mapping):
        return cls, [(name, snapshot(item, depth + 1)) for name, item in value.items()]
    if isinstance(value, list | tuple):
        return cls, [snapshot(item, depth + 1) for item in value]
    if isinstance(value, set | frozenset):
        return cls, sorted(repr(snapshot(item, depth + 1)) for item in value)
    names = [*getattr(value, "__dict__", ()), *_slots(cls)]
    return cls, [(name, snapshot(getattr(value, name, None), depth + 1)) for name in names]


def _slots(cls: type) -> list[str]:
    """Return the names of the slots of a class and its bases."""
    slots = [getattr(base, "__slots__", ()) for base in cls.__mro__]
    return [name for names in slots for name in ([names] if isinstance(names, str) else names) if name != "__weakref__"]
