"""Failure signatures, which identify two failing runs as the same bug. This module does no I/O.

A signature consists of the failed check, the violated rule and the shape of the counterexample. It omits everything
that varies by chance: keys, values, times, processes and paths. The rule of a crash is its title (`titles`). Two bugs
that look alike to clients, such as two causes of stale reads, have the same signature. Baselines store signatures, so
changing their text makes accepted failures look new, unless `rewording` knows the earlier text.

For locks, custom models, and isolation levels that ignore real time, signatures do not distinguish lost writes from
stale reads. Before a lost write is accepted in a baseline, check whether the other nodes have the write: the final read
may have gone to a replica that was behind.

A stored result without a structured `violation` describes it only in printed text, which this module parses. It never
sees the text of any other result, so that text is free to change.

The list of a run's signatures can be incomplete, especially for a lock or a custom model, because
`checkers.further_violations` checks each key at most ten times.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from typing import Protocol

import msgspec

from splitbrain.harness.failures.rewording import reword_signatures
from splitbrain.harness.safety.placeholders import without_names

_QUOTED_OR_BRACKETED = r"\([^()]*\)|\[[^\[\]]*\]|\{[^{}]*\}|(?<!\w)b?'[^']*'|\"[^\"]*\"|`[^`]*`|\bkey \S+"
"""Matches innermost brackets such as `(1, 2)` or `[a]`, quotations such as `b'a'` or `"a"`, and `key stock`."""
_MAX_MESSAGE_LENGTH = 2000
_PREFIX_LENGTH = 50
_MAX_WORDS = 20

_VARIABLE_PARTS = r"\([^()]*\)|'[^']*'|\"[^\"]*\"|\b[a-z]*\d[\w.]*\b|\bkey \S+"
"""Matches `(2 of 5)`, `'stock'`, `n3`, `1.5` and `key stock`, for example."""
_ROW = (
    r"^  (?P<mark>[> ]) +-?[\d.]+ \.\. +(?:-?[\d.]+|open)  \S+: (?P<f>\S+)"
    r"(?: \[(?P<key>[^\]]*)\])?(?: (?P<argument>.*?))?"
    r" -> (?P<outcome>.*?)(?: @(?P<version>\d+))?$"
)
"""A row of a printed counterexample. If the operation has no key, a list argument matches as the key.

For example: `  > 1.20 .. 1.35  3: write [x] 5 -> ok @7`.
"""

ANY_RULE = "any failure"
"""The rule of a recorded crash whose title cannot be found out. Every failure of its check counts as a recurrence."""


class Signature(msgspec.Struct, frozen=True, order=True):
    """The name of a kind of failure. It has no keys, values or times, so that two runs with the same bug can share
    it.
    """

    checker: str
    """The check that failed, such as `linearizable`."""
    rule: str
    """The rule that was violated, such as `stale read`."""
    shape: str = ""
    """The signature's detail, which is printed in parentheses, such as an operation or a crash point. It may be
    empty.
    """

    def __str__(self) -> str:
        return reword_signatures(f"{self.checker}: {self.rule}") + (f" ({self.shape})" if self.shape else "")


class Identity(msgspec.Struct, frozen=True):
    """The part of a violation that goes into the signature of the failure."""

    rule: str
    """The rule that was violated, such as `stale read`."""
    shape: str = ""
    """The signature's detail, such as an operation or a crash point. It may be empty."""


class StoredFailure(Protocol):
    """A violation in stored results. It has no `identity` if the results describe it only in text."""

    @property
    def identity(self) -> Identity | None: ...
    @property
    def reason(self) -> str: ...
    @property
    def detail(self) -> str:
        """The long text of the violation, such as its counterexample."""


class FailedCheck(StoredFailure, Protocol):
    """The first violation that a check found, and the `others`."""

    @property
    def others(self) -> Sequence[StoredFailure]: ...


def signature_of(checker: str, failure: StoredFailure) -> Signature:
    """Return the signature of a violation, or of the first violation of a failed check."""
    identity = failure.identity
    if identity is None:
        return Signature(checker, *parse_rule_and_shape(failure.reason, failure.detail))
    return Signature(checker, identity.rule, identity.shape)


def all_signatures(checker: str, check: FailedCheck) -> list[Signature]:
    """Return the signatures of all violations that a check found."""
    return [signature_of(checker, failure) for failure in (check, *check.others)]


def is_same_failure(first: Signature, second: Signature) -> bool:
    """Return whether the signatures are equal in today's words, apart from the names that stand for secrets.

    Such a name is that of a variable, which depends on the shell.
    """
    return first == second or (
        first.checker == second.checker and without_names(str(first)) == without_names(str(second))
    )


def plain_words(message: str, values: Collection[str] = ()) -> str:
    """Derive a rule from a user's message by keeping only the ordinary words of its first line.

    Drops quoted and bracketed text, the given `values`, and every word with a digit or a symbol, such as a path.
    """
    text = _mask_values(message.strip(), values).partition("\n")[0][:_MAX_MESSAGE_LENGTH]
    count = 1
    while count:  # brackets nest
        text, count = re.subn(_QUOTED_OR_BRACKETED, " ", text)
    words = (word.strip(",;:.!?") for word in text.split())
    return " ".join([word for word in words if re.sub("['_-]", "", word).isalpha()][:_MAX_WORDS])


def _mask_values(message: str, values: Collection[str]) -> str:
    """Return the message with a digit in place of each value, which also disqualifies a word such as "alice's".

    Only whole values match, so that a value does not remove words that it merely shares with the message.
    """
    head = message[: _MAX_MESSAGE_LENGTH + _PREFIX_LENGTH]
    candidates = (value for value in map(str.strip, values) if value[:_PREFIX_LENGTH] in head and value in message)
    occurring = sorted((value for value in candidates if any(map(str.isalpha, value))), key=len, reverse=True)
    if not occurring:
        return message
    # Neither a part of a longer word, nor the "s" of "leader's", nor the "b" of b'bytes'.
    return re.sub(rf"(?<![^\W_])(?<!\w')(?!b')(?:{'|'.join(map(re.escape, occurring))})(?![^\W_])", "0", message)


class _PrintedOperation(msgspec.Struct, frozen=True):
    """A parsed row. `value` is the value read or written. The marked operation cannot be linearized."""

    kind: str
    value: str
    version: int | None
    is_marked: bool


def without_details(message: str) -> str:
    """Return the message without numbers, node names and quoted text."""
    return re.sub(r"[\s,;:]+", " ", re.sub(_VARIABLE_PARTS, "", message)).strip()


def parse_rule_and_shape(reason: str, detail: str) -> tuple[str, str]:
    """Return the rule and the shape of a failed check, given its reason and its printed counterexample."""
    ops = [_parse_row(match) for line in detail.splitlines() if (match := re.match(_ROW, line))]
    marked = next((op for op in ops if op.is_marked), None)
    if marked is None:
        return without_details(reason), ""
    others = [op for op in ops if not op.is_marked]
    if any(op.version == marked.version and op.value != marked.value for op in others if op.version is not None):
        return "two values under one version", marked.kind
    if marked.version is not None and len(others) == 1 and others[0].version is not None:
        direction = "back" if marked.version < others[0].version else "ahead"
        return f"a version goes {direction}", marked.kind
    kinds = sorted({op.kind for op in others})
    return "no order explains it", " after ".join([marked.kind, ", ".join(kinds)]).strip()


def _parse_row(match: re.Match[str]) -> _PrintedOperation:
    """Convert a matched row of a printed counterexample to an operation."""
    status, _, actual = match["outcome"].partition(", saw ")
    kind = match["f"] if status == "ok" or match["f"] == "read" else f"{match['f']} {status}"
    arguments = match["argument"] or (match["key"] if match["f"] == "cas" else None) or "null"
    argument = arguments.strip("()[]").rpartition(", ")[2]  # a cas has two; the second is the new value
    value = actual or (argument if status == "ok" else status)
    version = None if match["version"] is None else int(match["version"])
    return _PrintedOperation(kind, value, version, match["mark"] == ">")
