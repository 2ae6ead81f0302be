"""Judge what a node says about a key, given what the clients had been told before the crash."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

DAMAGED = "a string that no client wrote"
_MAX_LISTED = 12
_MAX_LENGTH = 80


class Answer(NamedTuple):
    value: Any
    version: int | None = None

    def __str__(self) -> str:
        text = format_value(self.value)
        return text if self.version is None else f"{text} (version {self.version})"


class Expectation(NamedTuple):
    """What a correct system may answer. A field that is None allows anything.

    - A single value must be `one_of` some values, `none_of` some values, or `between` two numbers.
    - A collection has all `required` elements but `max_missing`, and only `allowed` elements. If it `is_unique`, it has
      none twice.
    - `strings` has the number that stands for each long string, by the string's `digest`.
    """

    one_of: Sequence[Any] | None = None
    none_of: Sequence[Any] = ()
    between: Sequence[int] | None = None
    min_version: int | None = None
    required: Sequence[Any] = ()
    max_missing: int = 0
    allowed: Sequence[Any] | None = None
    is_unique: bool = False
    strings: Mapping[str, int] | None = None

    def __str__(self) -> str:
        parts = []
        if self.one_of is not None:
            parts.append(format_list(self.one_of, " or "))
        if self.none_of:
            parts.append(f"anything but {format_list(self.none_of, ' or ')}")
        if self.between is not None:
            low, high = self.between
            parts.append(str(low) if low == high else f"a number from {low} to {high}")
        if self.min_version is not None:
            parts.append(f"a version of at least {self.min_version}")
        if self.required:
            exception = f"all but {self.max_missing} of " if self.max_missing else ""
            parts.append(f"{exception}the acknowledged elements [{format_list(self.required)}]")
        if self.allowed is not None:
            parts.append("no element that was removed or never added")
        return ", and ".join(parts) or "an answer"

    def abbreviate(self, answer: Answer) -> Answer:
        """Return the answer with its number in place of a long string, as the report shows it."""
        if self.strings is None or not isinstance(answer.value, str):
            return answer
        return answer._replace(value=self.strings.get(digest(answer.value), DAMAGED))

    def find_problems(self, answer: Answer) -> list[str]:
        """Return a phrase for each thing that is wrong. Answers that share a phrase are wrong in the same way."""
        value = answer.value
        problems = []
        if value in self.none_of or (self.one_of is not None and value not in self.one_of):
            problems.append(f"is {format_value(value)}")
        if self.min_version is not None and answer.version is not None and answer.version < self.min_version:
            problems.append(f"goes back to version {answer.version}")
        if self.between is not None:
            problems += _find_range_problems(value or 0, *self.between)
        if self.allowed is not None:
            problems += self._find_element_problems(value or [], self.allowed)
        return problems

    def _find_element_problems(self, elements: object, allowed: Sequence[Any]) -> list[str]:
        if not isinstance(elements, list):
            return ["is not a collection"]
        problems = [f"lacks {format_value(element)}" for element in self.required if element not in elements]
        if len(problems) <= self.max_missing:
            problems = []
        for element in elements:
            if element not in allowed:
                problems.append(f"has {format_value(element)}")
            elif self.is_unique and elements.count(element) > 1:
                problems.append(f"repeats {format_value(element)}")
        return list(dict.fromkeys(problems))


def _find_range_problems(value: object, low: int, high: int) -> list[str]:
    if not isinstance(value, (int, float)):
        return ["is not a number"]
    if value < low:
        return ["is too low"]
    if value > high:
        return ["is too high"]
    return []


def extract_content(form: str, reply: Any) -> Any:  # noqa: ANN401 - any JSON
    """Return the part of a reply that an `Expectation` is about. A malformed reply is returned as it is."""
    try:
        if form == "records":  # [[offset, value], ...]
            return [value for _, value in reply]
        if form == "items":  # {"items": [[name, value, revision], ...]}
            return [item[1] for item in reply["items"]]
        if form == "balances":
            return sum(dict(reply or {}).values())
    except (TypeError, ValueError, LookupError):
        return reply
    return reply


def digest(text: str) -> str:
    return hashlib.sha256(text.encode(errors="replace")).hexdigest()[:16]


def format_value(value: object) -> str:
    if value == DAMAGED:
        return DAMAGED
    if isinstance(value, list):
        return f"[{format_list(value)}]"
    text = json.dumps(value, default=repr)
    return text if len(text) <= _MAX_LENGTH else f"{text[:_MAX_LENGTH]}..."


def format_list(values: Sequence[object], separator: str = ", ") -> str:
    """Return the last of the values, since those are nearest to the crash."""
    texts = [format_value(value) for value in values[-_MAX_LISTED:]]
    if len(values) > _MAX_LISTED:
        texts.insert(0, f"{len(values) - _MAX_LISTED} others")
    return separator.join(texts)
