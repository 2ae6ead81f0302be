"""The types of values, and where in its operations a data type has values. `replies.types` compares them."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from numbers import Number
from typing import Any, ClassVar, NamedTuple

from splitbrain.checkers.history import Operation
from splitbrain.checkers.history.display import UPDATES
from splitbrain.checkers.history.values import Boolean

NULL = "null"
NUMBER = "a number"
STRING = "a string"
BYTES = "bytes"
LIST = "a list"
MAP = "a map"
TYPE_NAMES: tuple[tuple[tuple[type, ...], str], ...] = (
    ((type(None),), NULL),
    ((str,), STRING),
    ((int, Number, Boolean), NUMBER),
    ((bytes,), BYTES),
    ((tuple, frozenset), LIST),
    ((Mapping,), MAP),
)


class Field(NamedTuple):
    """A part of the replies to operation `f`, and its allowed types. Empty `types` allows any written type."""

    f: str
    types: tuple[str, ...] = ()


class Schema:
    """The values in the operations of a data type. This base class suits a type that returns what was written."""

    result_types: ClassVar[Mapping[str, tuple[str, ...]]] = {}
    """The allowed types of results, by operation, where they do not depend on the written values."""

    reads_elements: ClassVar[bool] = False
    """Whether a `read` returns a list of the values that were written."""

    def list_typed_fields(self, op: Operation) -> Iterator[tuple[Field, Iterable[object]]]:
        """Yield the parts of a successful reply that have a type, other than by `result_types`, and their values."""
        if op.f in ("read", "get", "dequeue", "pop") and op.f not in self.result_types:
            yield Field(op.f), (op.result,)

    def list_written_values(self, op: Operation) -> Iterable[object]:
        """Return the values that an operation writes, or tries to write."""
        if op.f == "cas" and isinstance(op.value, tuple):
            return op.value[1:2]
        if op.f not in UPDATES:
            return ()
        return (str(op.value),) if op.f == "append" else (op.value,)

    def list_initial_values(self, state: Any) -> Iterable[object]:  # noqa: ANN401 - each model has its own type of state
        """Return the values in an initial state that is a tuple or a set."""
        return [*state]

    def list_insertion_flags(self, op: Operation) -> list[bool]:
        """Return, for each change that the operation makes, whether it inserts something rather than removes it."""
        return []

    def is_partial_read(self, read: Operation) -> bool:
        """Return whether the read may select only a part of the object, which may be empty."""
        return False

    def may_be_spelling(self, op: Operation, is_numeral: bool) -> bool:
        """Return whether a mistyped value in the reply may be the client's way to write a legal one."""
        return False

    def without_mistyped(self, op: Operation, is_well_typed: Callable[[object], bool]) -> Operation | None:
        """Return the operation without the mistyped parts of its reply, or None if nothing of it can be kept.

        `is_well_typed` tests one step of a transaction.
        """
        return None


def type_of(value: object) -> str:
    """Return the name of a value's type for messages. Types that clients can use interchangeably share a name."""
    if isinstance(getattr(value, "value", None), Number):  # a decimal or a ratio of EDN
        return NUMBER
    return next((name for classes, name in TYPE_NAMES if isinstance(value, classes)), STRING)
