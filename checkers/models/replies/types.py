"""Detect replies of a type that a built-in model cannot return, such as the string "1" if only numbers were written.

If other replies to the same operation have the right type, the client records replies correctly, so the system returned
corrupt data. If none has, the client is more likely at fault, and the replies say nothing about the system.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator
from functools import cached_property, partial
from re import fullmatch
from typing import NamedTuple

from msgspec import UNSET, Struct
from msgspec.structs import replace

from splitbrain.checkers.budget import interruptible
from splitbrain.checkers.damaged_values import describe_damage
from splitbrain.checkers.history import NEVER, History, Key, Operation
from splitbrain.checkers.history.display import format_value
from splitbrain.checkers.history.phrases import describe_operation
from splitbrain.checkers.models.hooks import hooks_of
from splitbrain.checkers.models.model import Model
from splitbrain.checkers.models.schema import MAP, Field, Schema, type_of

ADVICE = "convert it where it is recorded, and record errors as fail or info"
NUMERAL = r"-?\d+(\.\d+)?"


class MistypedReply(NamedTuple):
    """An operation, the mistyped value in its reply, and a clause that describes the problem.

    `is_corrupt` is true if the system is to blame rather than the client. `is_damaged` is true if the client has said
    so itself, with `mark_damaged`.
    """

    operation: Operation
    value: object
    problem: str
    is_corrupt: bool
    is_damaged: bool = False

    def question(self, history: History) -> str:
        """Return the message for a check that cannot tell whether the client or the system is at fault."""
        return f"{history.where(self.operation)}: {describe_operation(self.operation)}, but {self.problem}; {ADVICE}"


class _Evidence(Struct):
    """Facts about the whole history that help to tell a client bug from corrupt data."""

    written: dict[str, object] = {}  # written values, by their string form
    well_typed: dict[Field, set[object]] = {}  # correctly typed replies, except null and empty collections
    first_return: dict[tuple[Field, Key], int] = {}  # the return rank of the first such reply
    first_insertion: dict[Key, int] = {}  # the return of the first update that made the object non-empty
    shrinking_keys: set[Key] = set()  # keys that an update may have made empty again
    added: set[tuple[Key, object]] = set()  # (key, element) pairs added to a set
    has_match: bool = False  # whether a `cas` or `contains` has found a value equal to its argument


class ReplySurvey:
    """The value types that occur in a history, independent of the initial state. Scans the history lazily."""

    def __init__(self, history: History, model: Model) -> None:
        self._history = history
        self.schema = hooks_of(model).schema
        self._written_types: set[str] = set()
        self._surveyed = 0  # the number of operations scanned for written types

    def is_written(self, name: str) -> bool:
        """Return whether any written value has that type."""
        if name not in self._written_types:
            for index in interruptible(range(self._surveyed, len(self._history))):
                self._written_types.update(
                    map(type_of, _list_written_values(self._history.operations[index], self.schema))
                )
                self._surveyed = index + 1
                if name in self._written_types:
                    break
        return name in self._written_types

    def find_damage(self, value: object) -> str | None:
        """Return how a returned value is damaged, or None. If maps are written, no map counts as such a mark."""
        damage = describe_damage(value)
        return None if damage is None or self.is_written(MAP) else damage

    @cached_property
    def evidence(self) -> _Evidence:
        """The history's written values, insertions and well-typed replies, used to judge mistyped replies."""
        evidence = _Evidence(well_typed=defaultdict(set))
        for operation in self._history:
            for value in _list_written_values(operation, self.schema):
                evidence.written.setdefault(_as_string(value), value)
                if self.schema.reads_elements:
                    evidence.added.add((operation.key, value))
            if operation.status != "fail":
                for is_insertion in self.schema.list_insertion_flags(operation):
                    if not is_insertion:
                        evidence.shrinking_keys.add(operation.key)
                    elif operation.status == "ok":
                        first = evidence.first_insertion.get(operation.key, NEVER)
                        evidence.first_insertion[operation.key] = min(first, operation.return_rank)
            evidence.has_match |= _comparison_result(operation) is True
            for field, values in _list_typed_fields(operation, self.schema):
                if well_typed := [value for value in values if self._shows_type(field, value)]:
                    evidence.well_typed[field].update(well_typed)
                    first = evidence.first_return.get((field, operation.key), NEVER)
                    evidence.first_return[field, operation.key] = min(first, operation.return_rank)
        return evidence

    def _shows_type(self, field: Field, value: object) -> bool:
        """Return whether the value is evidence that the client records this field with the right type."""
        if _is_missing(field.f, value) or (field.types and isinstance(value, Collection) and not value):
            return False
        return type_of(value) in field.types if field.types else self.is_written(type_of(value))


class ReplyTypes:
    """A search for the mistyped replies of operations, for a built-in model."""

    def __init__(self, survey: ReplySurvey, model: Model) -> None:
        self._survey = survey
        self._model = model
        self._initial = frozenset(_list_initial_values(model))
        self._initial_types = set(map(type_of, self._initial))

    def find_mistyped(self, operations: Iterable[Operation]) -> Iterator[MistypedReply]:
        """Yield one mistyped value of each operation that has any."""
        for operation in operations:
            if (wrong := next(self._find_wrong_values(operation), None)) and self._model.is_relevant(operation):
                field, value = wrong
                if (damage := self._survey.find_damage(value)) is not None:
                    yield MistypedReply(operation, value, damage, is_corrupt=True, is_damaged=True)
                    continue
                problem = self._describe_problem(field, value)
                yield MistypedReply(operation, value, problem, self._is_corrupt(operation, field, value))

    def _find_wrong_values(self, operation: Operation) -> Iterator[tuple[Field, object]]:
        """Yield (field, value) for each value in the operation's reply that has the wrong type."""
        for field, values in _list_typed_fields(operation, self._survey.schema):
            yield from ((field, value) for value in values if self._is_wrong(field, value))

    def _is_wrong(self, field: Field, value: object) -> bool:
        """Return whether the value's type is not the field's or, if the field has none, that of no written value.

        In the second case, a missing value and the types of initial values are allowed, and so is anything if nothing
        was written.
        """
        name = type_of(value)
        if field.types:
            return name not in field.types
        if _is_missing(field.f, value) or name in self._initial_types or self._survey.is_written(name):
            return False
        return bool(self._survey.evidence.written) or describe_damage(value) is not None

    def _describe_problem(self, field: Field, value: object) -> str:
        """Return a clause that contrasts the value's type with the type that the model expects or that was written."""
        if field.types:
            expected = "true or false" if field.f in ("contains", "acquire") else field.types[0]
            return f"{format_value(value)} is {type_of(value)}, where model {self._model.name} has {expected}"
        written = self._survey.evidence.written
        if (original := written.get(_as_string(value))) is not None:
            return f"{format_value(original)} was written as {type_of(original)} and read as {type_of(value)}"
        example = next(iter(written.values()))
        return f"{format_value(value)} is {type_of(value)}, unlike all written values, such as {format_value(example)}"

    def _is_corrupt(self, operation: Operation, field: Field, value: object) -> bool:
        """Return whether the system is to blame: other replies have the right type, and no client bug explains this
        one.
        """
        evidence = self._survey.evidence
        schema = self._survey.schema
        is_numeral = fullmatch(NUMERAL, _as_string(value)) is not None
        if schema.may_be_spelling(operation, is_numeral):
            return False
        if value is None:  # the client may use null for an object that does not exist yet
            if field.f == "read" and evidence.first_return.get((field, operation.key), NEVER) < operation.call_rank:
                return True
            if field.f != "read" or self._may_be_empty(operation):
                return False
        elif schema.reads_elements and field.f == "read" and self._may_stand_for_set(operation, value):
            return False
        elif field.f == "cas" and field not in evidence.well_typed and self._is_binary_noise(value):
            field = Field("read")  # a client may convert reads and not refusals, but that does not produce noise
        # A client that converts nothing may still return a default of the right type, as in `get(key) or 0`.
        defaults = self._initial if value is None or is_numeral or _as_string(value) in evidence.written else ()
        return any(other not in defaults for other in evidence.well_typed.get(field, ()))

    def _may_be_empty(self, read: Operation) -> bool:
        """Return whether the read may have found the object empty."""
        evidence = self._survey.evidence
        if read.key in evidence.shrinking_keys or self._survey.schema.is_partial_read(read):
            return True
        return evidence.first_insertion.get(read.key, NEVER) > read.call_rank

    def _may_stand_for_set(self, read: Operation, value: object) -> bool:
        """Return whether the value is an element without its list, or 0 or false for a set that may be empty."""
        if self._is_wrong(Field(read.f), value):
            return False
        is_element = value in self._initial or (read.key, value) in self._survey.evidence.added
        return is_element or (not value and self._may_be_empty(read))

    def _is_binary_noise(self, value: object) -> bool:
        """Return whether the value is a string with unprintable characters that are not just padding of a known value.

        Anything else may be an encoded or wrapped value, or an error message.
        """
        if not isinstance(value, str):
            return False
        printable = "".join(character for character in value if character.isprintable() or character.isspace())
        is_known = printable in self._survey.evidence.written or printable in map(_as_string, self._initial)
        return printable != value and not is_known

    def without_mistyped(self, history: History, replies: Collection[MistypedReply]) -> History:
        """Return the history in which these replies constrain nothing, so that any violation is independent of them.

        A client or store that converts values also compares them wrongly. So failed comparisons are left out as well,
        unless one has succeeded or all these replies are corrupt.
        """
        ranks = {reply.operation.call_rank for reply in replies}
        trusts_comparisons = self._survey.evidence.has_match or all(reply.is_corrupt for reply in replies)
        operations = [
            self._discard_reply(operation)
            if operation.call_rank in ranks or (not trusts_comparisons and _comparison_result(operation) is False)
            else operation
            for operation in history
        ]
        return History(operations, history.source, note=history.note, faults=history.faults)

    def _discard_reply(self, operation: Operation) -> Operation:
        """Return the operation with its mistyped reply, or the mistyped parts of it, removed.

        If nothing of the reply can be kept, as for the read of a register, the operation becomes indeterminate.
        """
        if operation.f == "cas":
            return replace(operation, actual=UNSET, error=None)
        if kept := self._survey.schema.without_mistyped(operation, partial(self._is_well_typed_step, operation)):
            return kept
        return replace(operation, status="info", result=None, version=None, return_time=None, return_rank=NEVER)

    def _is_well_typed_step(self, operation: Operation, step: object) -> bool:
        """Return whether one step of a transaction has the right types."""
        return not any(self._find_wrong_values(replace(operation, value=(step,), result=(step,))))


def _as_string(value: object) -> str:
    """Return the value as text, decoding bytes, so that values of different types can be matched."""
    return value.decode(errors="replace") if isinstance(value, bytes) else str(value)


def _is_missing(f: str, value: object) -> bool:
    """Return whether the value means "no value" for operation `f`: null, or "" for a key-value operation."""
    return value is None or (value == "" and f in ("get", "put", "append"))


def _comparison_result(operation: Operation) -> bool | None:
    """Return whether a `cas` or `contains` found the non-null value that it looked for; None for other operations."""
    if operation.f == "contains" and operation.status == "ok":
        return bool(operation.result)
    if operation.f == "cas" and operation.returned and isinstance(operation.value, tuple):
        return None if None in operation.value[:1] else operation.status == "ok"
    return None


def _list_initial_values(model: Model) -> Iterable[object]:
    """Return the values in the initial state."""
    state = model.initial
    if "get" in model.operations:
        state = state if model.projections is None else model.projections.model(None).initial
        return () if state == "" else (state,)
    if model.single_value or not isinstance(state, tuple | frozenset):
        return (state,)
    if "cas" in model.operations:  # a value and its version
        return [*state][:1]
    return hooks_of(model).schema.list_initial_values(state)


def _list_typed_fields(operation: Operation, schema: Schema) -> Iterator[tuple[Field, Iterable[object]]]:
    """Yield the parts of a reply that have a type, and the values in each."""
    f = operation.f
    if operation.status != "ok":
        if f == "cas" and operation.returned and operation.actual is not UNSET:
            yield Field(f), (operation.actual,)
        return
    if f in schema.result_types and not operation.echoed:
        yield Field(f, schema.result_types[f]), (operation.result,)
    yield from schema.list_typed_fields(operation)


def _list_written_values(operation: Operation, schema: Schema) -> list[object]:
    """Return the values that an operation writes, or tries to write, except those that mean "no value"."""
    return [value for value in schema.list_written_values(operation) if not _is_missing(operation.f, value)]
