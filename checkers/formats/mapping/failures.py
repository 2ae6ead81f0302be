"""Find ignored fields that may say that an operation did not succeed.

An operation counts as successful if it has no status, or the HTTP status of a success. That is wrong if the file has
its outcomes in an ignored field. Two things give such a field away:

- Its name or its value is familiar, as in `err_msg=reset` or `note=aborted`. See `FamiliarFailures`.
- Its values are spread like outcomes: some operations have a value that no successful read has. See `ValueCounts`.

The second sign is weak: it fits `note=gave up`, but also `sync=true` on a few writes. So the user is asked about such a
field only if the verdict depends on it.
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
from splitbrain.checkers.models.properties import FINAL_READ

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

READS = READ_OPERATIONS - {"txn"} | {"drain", FINAL_READ}
# These bound the work for each record, and the memory for each field.
MAX_FIELDS = 64
MAX_DEPTH = 3
MAX_VALUES = 64
MAX_VALUE_LENGTH = 200
MAX_OUTCOME_WORDS = 4  # for one name of an operation, as in granted, declined, expired and lost

Fields = Mapping[str, object]


def advise_on_outcomes(name: str, role: str) -> str:
    """Return the options that say whether a field has the outcomes, in which case it gets the `role`."""
    mapping = f"--field {quote(f'{role}={name}')}"
    if role != "error":
        mapping += " (and --rename to call its values ok, fail or info)"
    return f"use {mapping} if it reports the outcome, or else --ignore {quote(name)}"


def choose_status_role(roles: Collection[str]) -> str:
    """Return the role for a field of outcomes, in a file whose other fields have these roles."""
    return "status" if "type" in roles else "type"


class DoubtfulReturn(NamedTuple):
    """A return whose ignored field `name` says that it was no success. The field would need the `role`."""

    line: int
    name: str
    value: object
    role: str

    @property
    def may_be_refusal(self) -> bool:
        """Whether the operation may have failed for certain, as opposed to being indeterminate."""
        return self.role != "error" and parse_status(self.value) != "info"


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


class OutcomeField(NamedTuple):
    """An ignored field that may hold outcomes, and a way to read it.

    `successes` has the values that mean success for each name of an operation. With any other value, an operation of
    that name gets the `outcome`. `values` are the values of the field, as text.
    """

    name: str
    values: tuple[str | None, ...]
    successes: Mapping[str, Collection[str]]
    outcome: Status

    def marks(self, f: str, fields: Fields) -> bool:
        """Return whether an operation with these ignored fields, as `flatten` returns them, gets the `outcome`."""
        return f in self.successes and _to_text(fields.get(self.name)) not in self.successes[f]


class ValueCounts:
    """The values of each ignored field among the operations that count as successful."""

    def __init__(self) -> None:
        self._columns: dict[str, _Column] = {}
        self._empty = _Column()  # of a field that no operation has had so far

    def add(self, completion: Event, fields: Fields) -> None:
        """Count the ignored fields of an operation, as `flatten` returns them."""
        for name in fields:
            if name not in self._columns and len(self._columns) < MAX_FIELDS:
                self._columns[name] = deepcopy(self._empty)
        has_data = _has_read_data(completion)
        self._empty.add(completion.f, None, has_data)
        for name, column in self._columns.items():
            column.add(completion.f, fields.get(name), has_data)

    def list_outcome_fields(self) -> Iterator[OutcomeField]:
        """Yield the readings in which some operations are indeterminate, and in which some updates have failed."""
        for name, column in self._columns.items():
            if column.may_hold_outcomes():
                values = tuple(text or None for text in column.count_values())
                for outcome in ("info", "fail"):
                    if successes := column.guess_successes(outcome):
                        yield OutcomeField(name, values, successes, outcome)


class _Column:
    """The values of one ignored field, as text, by the name of the operation."""

    def __init__(self) -> None:
        self._counts: dict[str, Counter[str]] = {}
        self._of_reads: set[str] = set()  # of the reads that returned data, and therefore succeeded

    def add(self, f: str, value: object, has_data: bool) -> None:
        if len(self._of_reads) > MAX_OUTCOME_WORDS:  # the field is ruled out
            return
        text = _to_text(value)
        if has_data:
            self._of_reads.add(text)
        if f not in self._counts and len(self._counts) < MAX_VALUES:
            self._counts[f] = Counter()
        counts = self._counts.get(f)
        if counts is not None and (text in counts or text in self._of_reads or len(counts) < MAX_VALUES):
            counts[text] += 1

    def count_values(self) -> Counter[str]:
        return sum(self._counts.values(), Counter())

    def may_hold_outcomes(self) -> bool:
        """Return false for a field like a request's ID, or like a region, which varies in reads and updates alike."""
        counts = self.count_values()
        is_id = len(counts) == counts.total() or len(self._of_reads) > MAX_OUTCOME_WORDS
        is_region = len(self._of_reads) > 1 and bool(self._find_shared_values())
        return not (is_id or is_region)

    def guess_successes(self, outcome: Status) -> dict[str, Collection[str]]:
        """Return the values that would mean success, for each name of an operation that also has other values."""
        if outcome == "fail" and not self._of_reads:  # or `region=us` on some of a lock's operations would be a failure
            return {}
        successes: dict[str, Collection[str]] = {}
        for f, counts in self._counts.items():
            guess = self._guess_successes_among(counts, outcome)
            hides_nothing = outcome == "fail" and f in READS
            if not (hides_nothing or counts.keys() <= guess):
                successes[f] = guess
        return successes

    def _guess_successes_among(self, counts: Counter[str], outcome: Status) -> set[str]:
        """Return the values that would mean success for operations of one name, which have these values."""
        # An empty value shows less: `size` is empty in reads and deletes, but not in writes.
        if any(self._find_shared_values()) or not self._of_reads.isdisjoint(counts):
            return self._of_reads
        [(usual, count)] = counts.most_common(1)
        has_few_words = count > 1 and len(counts) <= MAX_OUTCOME_WORDS
        if len(counts) == 1 or not (has_few_words or 2 * count >= counts.total()):
            return set(counts)
        # The words are particular to these operations, such as KEPT and DROPPED, and either word may mean success.
        return {usual} if outcome == "fail" else set()

    def _find_shared_values(self) -> set[str]:
        """Return the values of successful reads that updates have too."""
        return {text for f, counts in self._counts.items() if f not in READS for text in self._of_reads & counts.keys()}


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
    """Return the value as text. In a sentence such as `done in 3 ms`, the numbers are left out."""
    text = "" if value is None else str(value)[:MAX_VALUE_LENGTH]
    return re.sub(r"\d+", "N", text) if " " in text else text


def _has_read_data(completion: Event) -> bool:
    """Return whether a read has returned something. A failed read may log a placeholder, such as 0, -1 or ""."""
    if completion.f == "txn" and is_transaction(completion.value):
        return any(normalize_action(action) in ("r", "read") and value for action, _, value in completion.value)
    return completion.f in READS and bool(completion.value) and completion.value != -1
