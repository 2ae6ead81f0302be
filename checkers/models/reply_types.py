"""Replies of a type that a built-in model cannot have, such as the text "1" where the number 1 was written.

They show how a client recorded its replies, and nothing about the system. No order allows them, so they are looked for
only in the window of a violation.
"""

from collections.abc import Iterable, Iterator, Mapping
from numbers import Number

from msgspec import UNSET

from splitbrain.checkers.history import History, Operation
from splitbrain.checkers.history.phrases import did
from splitbrain.checkers.history.values import Boolean
from splitbrain.checkers.history.wording import UPDATES, shown
from splitbrain.checkers.models.hints import elements
from splitbrain.checkers.models.model import Model
from splitbrain.checkers.models.multi_register import steps

NULL, NUMBER, TEXT, BYTES, LIST, MAP = "null", "a number", "text", "bytes", "a list", "a map"
TYPES: tuple[tuple[tuple[type, ...], str], ...] = (
    ((type(None),), NULL),
    ((Number, Boolean), NUMBER),
    ((bytes,), BYTES),
    ((tuple, frozenset), LIST),
    ((Mapping,), MAP),
)
RESULTS = {
    ("counter", "read"): (NUMBER,),
    ("counter", "add"): (NUMBER, NULL),
    ("set", "read"): (LIST, NULL),
    ("set", "contains"): (NUMBER,),
    ("lock", "acquire"): (NUMBER, NULL, TEXT),
    ("bank", "read"): (MAP, LIST),
}
"""The results that do not depend on what was written, by model and operation."""
DATATYPES = {"remove": "set", "add": "counter", "transfer": "bank", "txn": "multi-register", "acquire": "lock"}
ADVICE = "convert it where it is recorded, and record errors as fail or info"


def type_of(value: object) -> str:
    """Return the type of a value, as far as clients cannot confuse it with another one and still be understood."""
    if isinstance(getattr(value, "value", None), Number):  # a decimal or a ratio of EDN
        return NUMBER
    return next((name for kinds, name in TYPES if isinstance(value, kinds)), TEXT)


def _datatype(model: Model) -> str:
    """Return what a built-in model is, even if a user has given it another name."""
    return next((name for f, name in DATATYPES.items() if f in model.operations), model.name)


def mistyped(window: Iterable[Operation], history: History, model: Model) -> str:
    """Return what is wrong with the type of a reply in the window, or ""."""
    for one in window:
        if one.returned and (problem := _unexpected(one, model) or _unlike_updates(one, history, model)):
            return f"{history.where(one)}: {did(one)}, but {problem}; {ADVICE}"
    return ""


def _unexpected(one: Operation, model: Model) -> str:
    allowed = RESULTS.get((_datatype(model), one.f))
    if one.status != "ok" or allowed is None or one.echoed or type_of(one.result) in allowed:
        return ""
    expected = "true or false" if one.f in ("contains", "acquire") else allowed[0]
    return f"that is {type_of(one.result)}, where model {model.name} has {expected}"


def _unlike_updates(one: Operation, history: History, model: Model) -> str:
    """Return how the operation saw a value of a type that no update has, or ""."""
    missing = (None, "") if one.f == "get" else (None,)
    odd = {type_of(value): value for value in _seen(one, model) if value not in missing}
    for value in _initial(model):
        odd.pop(type_of(value), None)
    written: object = None
    for value in (
        (value for other in history for value in _written(other, model) if value not in missing) if odd else ()
    ):
        odd.pop(type_of(value), None)
        if not odd:
            break
        if written is None or any(_spelled(value) == _spelled(seen) for seen in odd.values()):
            written = value
    if written is None or not odd:
        return ""
    kind, seen = odd.popitem()
    if _spelled(written) == _spelled(seen):
        return f"{shown(written)} was written as {type_of(written)} and read as {kind}"
    return f"{shown(seen)} is {kind}, unlike all that was written, such as {shown(written)}"


def _spelled(value: object) -> str:
    return value.decode(errors="replace") if isinstance(value, bytes) else str(value)


def _initial(model: Model) -> Iterable[object]:
    """Return the initial state and all values in it, other than what stands for none and counts."""
    state = model.initial
    if model.single_value or not isinstance(state, tuple | frozenset):
        return () if state == "" else (state,)
    if "cas" in model.operations:  # a value and its version
        return [*state][:1]
    if _datatype(model) == "multi-register":
        return dict(state).values()
    return state if _datatype(model) in ("set", "queue", "stack") else ()


def _seen(one: Operation, model: Model) -> Iterable[object]:
    """Return the values that an operation found, which others must have put there."""
    if one.status != "ok":
        return () if one.actual is UNSET else (one.actual,)
    if _datatype(model) == "multi-register":
        return [step.value for step in steps(one) if not step.writes and step.value is not UNSET]
    if one.f not in ("read", "get", "dequeue", "pop") or _datatype(model) in ("counter", "bank"):
        return ()
    return sorted(elements(one.result), key=repr) if _datatype(model) == "set" else (one.result,)


def _written(one: Operation, model: Model) -> Iterator[object]:
    if _datatype(model) == "multi-register":
        yield from (step.value for step in (steps(one) if one.status != "fail" else ()) if step.writes)
    elif one.f == "cas":
        yield one.value[1]
    elif one.f in UPDATES:
        yield str(one.value) if one.f == "append" else one.value
