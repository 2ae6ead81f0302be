"""How values and operations are printed in windows, reasons and messages.

Values are printed as in JSON where possible (null, true, "x", [1, 2]), sets as {1, 2}, and long ones are shortened.
"""

from collections.abc import Iterable, Mapping
from json import dumps
from typing import Any

from msgspec import UNSET

from splitbrain.checkers.history.values import Items

LONGEST_TEXT = 60
MOST_ITEMS = 8
DEEPEST = 4


def shown(value: object, depth: int = 0) -> str:
    """Return the value as text, shortened if it is long: `[1, 2, 3, ... 97 more]`."""
    kind = type(value)
    if value is None or value is UNSET:
        return "null"
    if kind is int:
        return _cut(repr(value))
    if kind is bool:
        return "true" if value else "false"
    if isinstance(value, str) and kind.__module__ in ("builtins", "splitbrain.checkers.formats.edn"):
        return _text(value)
    if depth > DEEPEST:
        return "..."
    if kind in (tuple, list, Items):
        return f"[{_items((shown(item, depth + 1) for item in _first(value)), len(value))}]"  # type: ignore[arg-type]
    if isinstance(value, frozenset | set):
        return f"{{{_items(_of_set(value, depth), len(value))}}}"
    if isinstance(value, Mapping):
        pairs = (f"{shown(name, depth + 1)}: {shown(item, depth + 1)}" for name, item in value.items())
        return f"{{{_items(pairs, len(value))}}}"
    return _cut(" ".join(repr(value).split()))


def _of_set(values: Iterable[object], depth: int) -> list[str]:
    """Return the elements of a set: numbers in order, then all others in order of their texts."""
    numbers = sorted(value for value in values if type(value) is int)
    return [*map(str, numbers), *sorted(shown(value, depth + 1) for value in values if type(value) is not int)]


def _first(values: Iterable[object]) -> list[object]:
    return [value for _, value in zip(range(MOST_ITEMS), values, strict=False)]


def _items(texts: Iterable[str], count: int) -> str:
    some = [text for _, text in zip(range(MOST_ITEMS), texts, strict=False)]
    return ", ".join([*some, *([f"... {count - MOST_ITEMS} more"] if count > MOST_ITEMS else [])])


def _text(value: str) -> str:
    """Return a text in quotes. A long one keeps its beginning and its end."""
    if len(value) <= LONGEST_TEXT:
        return dumps(str(value), ensure_ascii=False)
    half = LONGEST_TEXT // 2
    return f"{dumps(value[:half], ensure_ascii=False)[:-1]}...{dumps(value[-half:], ensure_ascii=False)[1:]}"


def _cut(text: str) -> str:
    return text if len(text) <= LONGEST_TEXT else f"{text[: LONGEST_TEXT - 3]}..."


def listed(values: Iterable[object], most: int = 5) -> str:
    """Return the first values and how many more there are."""
    every = [*values]
    return ", ".join(map(shown, every[:most])) + (f" and {len(every) - most} more" if len(every) > most else "")


def shown_key(key: object) -> str:
    """Return a key as it is printed in brackets or after a word: without quotes unless it would look like a number."""
    return _cut(key) if type(key) is str and not key.lstrip("-").isdigit() else shown(key)


def argument(f: str, key: object, value: object) -> str:
    """Return the key and the argument of an operation, each with a space before it if there is one."""
    name = "" if key is None else f" [{shown_key(key)}]"
    return name if value is None and str(f) not in UPDATES else f"{name} {shown(value)}"


def outcome(operation: Any) -> str:  # noqa: ANN401 - an Operation, whose module imports this one
    """Return the outcome of an operation: its result, `ok` if it had none, or `?` if it is unknown."""
    one = operation
    if one.status == "info":
        return " -> ?"
    version = "" if one.version is None else f" @{one.version}"
    if one.status == "fail":
        saw = "" if one.actual is UNSET else f", saw {shown(one.actual)}"
        return f" -> {one.error or 'failed'}{saw}{version}"
    return f" -> {shown(one.result) if has_result(one) else 'ok'}{version}"


def has_result(operation: Any) -> bool:  # noqa: ANN401 - as above
    """Return whether the reply to a successful operation says more than that it was successful."""
    f = str(operation.f)
    return f in LOOKS or (operation.result is not None and not (operation.echoed and f in REPEATS))


UPDATES = frozenset({"write", "put", "add", "remove", "enqueue", "push", "append"})
"""Operations for which null is an argument."""

LOOKS = frozenset({"read", "get", "dequeue", "pop", "contains", "peek", "txn"})
"""Operations for which null is a result."""

REPEATS = UPDATES - {"add"} | {"cas", "acquire", "release"}
"""Operations that may repeat their argument as the result. The result of an `add` may be the total instead."""


def one_line(text: str) -> str:
    """Return the text with line breaks, control characters and the like as escape sequences."""
    if text.isprintable():
        return text
    return "".join(one if one.isprintable() else ascii(one)[1:-1] for one in text)
