"""Failure signatures, which identify two failing runs as the same bug. This module does no I/O.

A signature consists of the failed check, the violated rule and the shape of the counterexample. It omits everything
that varies by chance: keys, values, times, processes, log lines and paths. Two bugs that look alike to clients, such as
two causes of stale reads, have the same signature. Baselines store signatures, so changing their text makes accepted
failures look new.

Earlier releases gave each failed check one signature, computed by different rules. Their baselines and artefacts are
matched against this legacy signature.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from typing import Protocol

import msgspec

from splitbrain.harness.legacy_failure_signatures import parse_rule_and_shape

_QUOTED_OR_BRACKETED = r"\([^()]*\)|\[[^\[\]]*\]|\{[^{}]*\}|(?<!\w)b?'[^']*'|\"[^\"]*\"|`[^`]*`|\bkey \S+"
_MAX_MESSAGE_LENGTH = 2000
_PREFIX_LENGTH = 50
_MAX_WORDS = 20


class Signature(msgspec.Struct, frozen=True, order=True):
    """The check that failed, the rule that was violated, and the shape of the counterexample."""

    checker: str
    rule: str
    shape: str = ""

    def __str__(self) -> str:
        return f"{self.checker}: {self.rule}" + (f" ({self.shape})" if self.shape else "")


class Identity(msgspec.Struct, frozen=True):
    """The part of a violation that goes into its signature: the rule and, optionally, the shape."""

    rule: str
    shape: str = ""


class StoredFailure(Protocol):
    """A violation in the results of any version. Old results describe it only in text, and have no `identity`."""

    @property
    def identity(self) -> Identity | None: ...
    @property
    def reason(self) -> str: ...
    @property
    def detail(self) -> str:
        """The long text of the violation, such as its counterexample."""


class FailedCheck(StoredFailure, Protocol):
    """The first violation that a check found, and the `others`. Results of earlier releases have no `legacy`."""

    @property
    def others(self) -> Sequence[StoredFailure]: ...
    @property
    def legacy(self) -> Identity | None: ...


def signature_of(checker: str, failure: StoredFailure) -> Signature:
    """Return the signature of a violation, or of the first violation of a failed check."""
    identity = failure.identity
    if identity is None:
        return Signature(checker, *parse_rule_and_shape(failure.reason, failure.detail))
    return Signature(checker, identity.rule, identity.shape)


def all_signatures(checker: str, check: FailedCheck) -> list[Signature]:
    """Return the signatures of all violations that a check found."""
    return [signature_of(checker, failure) for failure in (check, *check.others)]


def legacy_signature(checker: str, check: FailedCheck) -> Signature:
    """Return the signature that earlier releases gave a failed check."""
    legacy = check.legacy
    return signature_of(checker, check) if legacy is None else Signature(checker, legacy.rule, legacy.shape)


def plain_words(message: str, values: Collection[str] = ()) -> str:
    """Derive a rule from a user's message by keeping only the ordinary words of its first line.

    Drops quoted and bracketed text, the given `values`, and every word with a digit or a symbol, such as a path.
    """
    text, count = _mask_values(message.strip(), values).partition("\n")[0][:_MAX_MESSAGE_LENGTH], 1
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
