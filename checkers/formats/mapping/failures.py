"""Find ignored fields that may say that an operation did not succeed.

An operation without a status counts as successful. That is wrong if the file has its outcomes in an ignored field. Two
things give such a field away:

- Its name or its value is familiar, as in `err_msg=reset` or `note=aborted`. See `FamiliarFailures`.
- All reads that returned data agree on its value, and some other operations have another value. See `ValueCounts`.

The second sign is weak: it fits `note=gave up`, but also `sync=true` on a few writes. So it only yields a `Suspect`,
and the user is asked about a suspect only if the verdict depends on it.
"""

import re
from collections import Counter
from collections.abc import Collection, Iterator, Mapping
from copy import deepcopy
from itertools import islice
from shlex import quote
from typing import NamedTuple

from splitbrain.checkers.formats.jepsen.independent import is_transaction
from splitbrain.checkers.formats.mapping.names import matches_name, strip_colon
from splitbrain.checkers.formats.mapping.outcomes import OUTCOMES, is_error, parse_status
from splitbrain.checkers.history.display import READ_OPERATIONS
from splitbrain.checkers.history.operation import Event, Status
from splitbrain.checkers.history.steps import normalize_action

OUTCOME_NAMES = (
    r"(op|operation|txn|request|response|commit|final)?(status|outcome|disposition|verdict)"
    r"|ok|success|succeeded|committed|stored|ack(ed)?|acknowledged|rc|(ret|return|result|exit)code|errno"
)
STATUS_NAMES = f"{OUTCOME_NAMES}|state"
"""With a standard word such as `timeout`, `state` is an outcome too. Other states may be those of a node."""
HTTP_CODE_NAMES = r"(http)?status(code)?|(http|response)?code"
ERROR_NAMES = r"exception|timedout|aborted|failed|err(or)?(message|msg|code)"
FAILURE_WORDS = frozenset({
    "fail", "failed", "failure", "mismatch", "timeout", "timed out",
    "aborted", "rolled back", "rejected", "refused", "denied",
})  # fmt: skip
"""Outcomes that are recognized in a field of any name. `info` and `error` are left out, because they are log levels."""

READS = READ_OPERATIONS - {"txn"} | {"drain"}
# These bound the work for each record, and the memory for each field.
MAX_FIELDS = 64
MAX_DEPTH = 3
MAX_VALUES = 64
MAX_VALUE_LENGTH = 200

Fields = Mapping[str, object]


def advise_on_outcomes(name: str, role: str) -> str:
    """Return the options that say whether a field has the outcomes. The `role` is "type" or "error"."""
    mapping = f"--field {quote(f'{role}={name}')} if it reports the outcome"
    if role == "error":
        mapping += " (with --rename VALUE=ok if some value means success)"
    return f"use {mapping}, or else --ignore {quote(name)}"


class FamiliarFailures:
    """A recognizer of the usual names and words for a failure, in the ignored fields of one file."""

    def __init__(self) -> None:
        self._first_outcomes: dict[str, object] = {}

    def guess_role(self, name: str, value: object) -> str | None:
        """Return "type" or "error" if the field suggests that some operation did not succeed; otherwise None."""
        word = str(strip_colon(value)).lower()
        if OUTCOMES.get(word, "ok") != "ok" and matches_name(name, STATUS_NAMES):
            return "type"
        if matches_name(name, OUTCOME_NAMES) and self._is_second_outcome(name, value):
            return "type"
        if matches_name(name, HTTP_CODE_NAMES) and re.fullmatch("(?!404)[45][0-9][0-9]", word):
            return "type"
        if matches_name(name, ERROR_NAMES):
            return "error" if is_error(value) else None
        if value is True and matches_name(name, "timeout"):  # a number would be the configured timeout
            return "error"
        return "type" if type(value) is str and word in FAILURE_WORDS else None

    def _is_second_outcome(self, name: str, value: object) -> bool:
        """Return whether the field has now had two values, as `rc` has with 0 and 7, that may not both mean success."""
        if value is None:
            return False
        first = self._first_outcomes.setdefault(name, value)
        # A read with 404 has found no key.
        return value != first and any(parse_status(code) != "ok" and str(code) != "404" for code in (first, value))


class Suspect(NamedTuple):
    """An ignored field that may hold outcomes, and a way to read it.

    `successes` has the value that means success for each name of an operation. With any other value, an operation of
    that name gets the `outcome`. The first such operation is in `line`, and has the `value`.
    """

    name: str
    successes: Mapping[str, str]
    outcome: Status
    line: int
    value: object

    def marks(self, f: str, fields: Fields) -> bool:
        """Return whether an operation with these ignored fields, as `flatten` returns them, gets the `outcome`."""
        return f in self.successes and _to_text(fields.get(self.name)) != self.successes[f]


class ValueCounts:
    """The values of each ignored field among the operations that count as successful."""

    def __init__(self) -> None:
        self._columns: dict[str, _Column] = {}
        self._empty = _Column()  # of a field that no operation has had so far

    def add(self, completion: Event, fields: Fields, line: int) -> None:
        """Count the ignored fields of an operation, as `flatten` returns them."""
        for name in fields:
            if name not in self._columns and len(self._columns) < MAX_FIELDS:
                self._columns[name] = deepcopy(self._empty)
        has_data = _has_read_data(completion)
        self._empty.add(completion.f, None, has_data, line)
        for name, column in self._columns.items():
            column.add(completion.f, fields.get(name), has_data, line)

    def list_suspects(self) -> Iterator[Suspect]:
        """Yield the readings in which some operations are indeterminate, and in which some updates have failed."""
        for name, column in self._columns.items():
            successes = column.guess_successes()
            yield from column.suspect(name, successes, "info")
            if column.of_reads:  # without a read, `region=us` on half of a lock's operations would look like a failure
                yield from column.suspect(name, {f: text for f, text in successes.items() if f not in READS}, "fail")


class _Column:
    """The values of one ignored field, as text, by the name of the operation."""

    def __init__(self) -> None:
        self.of_reads: set[str] = set()  # of the reads that returned data, and therefore succeeded
        self._counts: dict[str, Counter[str]] = {}
        self._first: dict[tuple[str, str], tuple[int, object]] = {}  # the first line, and the value as in the file

    def add(self, f: str, value: object, has_data: bool, line: int) -> None:
        if len(self.of_reads) > 1:  # the field is ruled out
            return
        text = _to_text(value)
        if has_data:
            self.of_reads.add(text)
        if f not in self._counts and len(self._counts) < MAX_VALUES:
            self._counts[f] = Counter()
        counts = self._counts.get(f)
        if counts is not None and (text in counts or text in self.of_reads or len(counts) < MAX_VALUES):
            counts[text] += 1
            self._first.setdefault((f, text), (line, value))

    def guess_successes(self) -> dict[str, str]:
        """Return the value that would mean success for each name of an operation, if the field has outcomes at all.

        Successful reads differ in a field such as the client's region, and all operations differ in a request's ID.
        """
        totals = sum(self._counts.values(), Counter[str]())
        if len(self.of_reads) > 1 or len(totals) == totals.total():
            return {}
        of_read = next(iter(self.of_reads), None)
        is_shared = bool(of_read) and any(of_read in counts for f, counts in self._counts.items() if f not in READS)
        successes = {}
        for f, counts in self._counts.items():
            [(usual, count)] = counts.most_common(1)
            if of_read is not None and (is_shared or of_read in counts):
                successes[f] = of_read
            elif 2 * count >= counts.total():  # updates may have a word of their own, such as STORED
                successes[f] = usual
        return successes

    def suspect(self, name: str, successes: Mapping[str, str], outcome: Status) -> Iterator[Suspect]:
        """Yield the reading with these values for success, unless no operation has another value."""
        for (f, text), (line, value) in self._first.items():
            if successes.get(f, text) != text:
                yield Suspect(name, successes, outcome, line, value)
                return


def flatten(fields: Fields, excluded: Collection[str]) -> Fields:
    """Return the fields, with nested fields under the names that `--field` takes, unless such a name is `excluded`."""
    if dict not in map(type, fields.values()):
        return fields
    return dict(islice(_walk(fields, excluded, "", MAX_DEPTH), MAX_FIELDS))


def _walk(fields: Fields, excluded: Collection[str], prefix: str, depth: int) -> Iterator[tuple[str, object]]:
    for member, value in fields.items():
        name = f"{prefix}{strip_colon(member)}"
        if name in excluded:
            continue
        if isinstance(value, dict) and depth > 1:
            yield from _walk(value, excluded, f"{name}.", depth - 1)
        else:
            yield name, value


def _to_text(value: object) -> str:
    return "" if value is None else str(value)[:MAX_VALUE_LENGTH]


def _has_read_data(completion: Event) -> bool:
    """Return whether a read has returned something. A failed read may log a placeholder, such as 0, -1 or ""."""
    if completion.f == "txn" and is_transaction(completion.value):
        return any(normalize_action(action) in ("r", "read") and value for action, _, value in completion.value)
    return completion.f in READS and bool(completion.value) and completion.value != -1
