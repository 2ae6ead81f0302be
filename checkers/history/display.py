"""Format values and operations for counterexamples and messages.

Values are printed as in JSON where possible (null, true, "x", [1, 2]), and sets as {1, 2}. Long values are shortened.
"""

from collections.abc import Iterable, Mapping
from json import dumps
from typing import Any

from msgspec import UNSET

from splitbrain.checkers.history.steps import has_log_steps
from splitbrain.checkers.history.values import FrozenList

MAX_STRING_LENGTH = 60
MAX_ITEMS = 8
MAX_DEPTH = 4


def format_value(value: object, depth: int = 0) -> str:
    """Format a value, shortening it if it is long: `[1, 2, 3, ... 97 more]`."""
    cls = type(value)
    if value is None or value is UNSET:
        return "null"
    if cls is int:
        return _truncate(repr(value))
    if cls is bool:
        return "true" if value else "false"
    if type(value) is str:
        return _format_string(value)
    if depth > MAX_DEPTH:
        return "..."
    if cls in (tuple, list, FrozenList):
        return f"[{_join_items((format_value(item, depth + 1) for item in _first_items(value)), len(value))}]"  # type: ignore[arg-type]
    if isinstance(value, frozenset | set):
        return f"{{{_join_items(_format_set_elements(value, depth), len(value))}}}"
    if isinstance(value, Mapping):
        pairs = (f"{format_value(name, depth + 1)}: {format_value(item, depth + 1)}" for name, item in value.items())
        return f"{{{_join_items(pairs, len(value))}}}"
    return _truncate(" ".join(repr(value).split()))


def _format_set_elements(values: Iterable[object], depth: int) -> list[str]:
    """Format the elements of a set: integers in numeric order, then all others sorted by their formatted form."""
    numbers = sorted(value for value in values if type(value) is int)
    return [*map(str, numbers), *sorted(format_value(value, depth + 1) for value in values if type(value) is not int)]


def _first_items(values: Iterable[object]) -> list[object]:
    """Return the first MAX_ITEMS values."""
    return [value for _, value in zip(range(MAX_ITEMS), values, strict=False)]


def pluralize(noun: str, count: int) -> str:
    """Return the noun with an "s", unless the count is 1."""
    return noun if count == 1 else f"{noun}s"


def _join_items(formatted: Iterable[str], count: int) -> str:
    """Join the first MAX_ITEMS formatted items of a collection of size `count`, and say how many are omitted."""
    shown = [item for _, item in zip(range(MAX_ITEMS), formatted, strict=False)]
    if count > MAX_ITEMS:
        shown.append(f"... {count - MAX_ITEMS} more")
    return ", ".join(shown)


def _format_string(value: str) -> str:
    """Quote a string. A long string is shortened in the middle."""
    if len(value) <= MAX_STRING_LENGTH:
        return dumps(str(value), ensure_ascii=False)
    half = MAX_STRING_LENGTH // 2
    return f"{dumps(value[:half], ensure_ascii=False)[:-1]}...{dumps(value[-half:], ensure_ascii=False)[1:]}"


def _truncate(text: str) -> str:
    """Cut the text to MAX_STRING_LENGTH characters, ending it with "..." if it was longer."""
    return text if len(text) <= MAX_STRING_LENGTH else f"{text[: MAX_STRING_LENGTH - 3]}..."


def format_values(values: Iterable[object], limit: int = 5) -> str:
    """Format the first `limit` values, and say how many are omitted."""
    items = [*values]
    return ", ".join(map(format_value, items[:limit])) + (
        f" and {len(items) - limit} more" if len(items) > limit else ""
    )


def format_key(key: object) -> str:
    """Format a key. A string is not quoted, unless it would look like a number."""
    return _truncate(key) if type(key) is str and not key.lstrip("-").isdigit() else format_value(key)


def format_argument(f: str, key: object, value: object) -> str:
    """Format the key and the argument of an operation, each preceded by a space, omitting those that are absent."""
    name = "" if key is None else f" [{format_key(key)}]"
    return name if value is None and str(f) not in UPDATES else f"{name} {format_value(value)}"


def format_outcome(operation: Any) -> str:  # noqa: ANN401 - an Operation, whose module imports this one
    """Return " -> " and the outcome of an operation: its result or `ok`, its error, or `?` if it is unknown.

    A reported version, and the value that a failed operation saw, are included.
    """
    if operation.status == "info":
        return " -> ?" + _format_reported(operation.value, operation.reported)
    version = "" if operation.version is None else f" @{operation.version}"
    if operation.status == "fail":
        saw = "" if operation.actual is UNSET else f", saw {format_value(operation.actual)}"
        return f" -> {operation.error or 'failed'}{saw}{version}{_format_reported(operation.value, operation.result)}"
    return f" -> {format_value(operation.result) if has_result(operation) else 'ok'}{version}"


def _format_reported(steps: object, replies: object) -> str:
    """Return the replies that a transaction on logs got although it did not succeed, or ""."""
    return f", after {format_value(replies)}" if has_log_steps(replies) and replies != steps else ""


def has_result(operation: Any) -> bool:  # noqa: ANN401 - as above
    """Return whether the reply to a successful operation carries a result, rather than only acknowledging it."""
    f = str(operation.f)
    return f in READ_OPERATIONS or (operation.result is not None and not (operation.echoed and f in ECHOING_OPERATIONS))


ERASE = "erase"
"""The operation that makes a register absent. It is checked as a write of null, after which versions may restart."""

UPDATES = frozenset({"write", "put", "set", "add", "remove", "enqueue", "push", "append"})
"""Operations for which null is a meaningful argument."""

READ_OPERATIONS = frozenset({"read", "get", "dequeue", "pop", "contains", "peek", "txn"})
"""Operations for which null is a meaningful result."""

ECHOING_OPERATIONS = UPDATES - {"add"} | {"cas", "acquire", "release", "renew"}
"""Operations that may echo their argument as the result. `add` is excluded, since it may return the new total."""


def one_line(text: str) -> str:
    """Escape line breaks and other unprintable characters, so that the text fits on one line."""
    if text.isprintable():
        return text
    return "".join(char if char.isprintable() else ascii(char)[1:-1] for char in text)
