"""The set model: add, remove, contains and read."""

from collections.abc import Hashable, Iterable, Iterator, Set
from functools import partial
from typing import ClassVar

from msgspec.structs import replace

from splitbrain.checkers.history.operation import Operation
from splitbrain.checkers.models.collection_helpers import as_elements, collection_satisfiable, find_duplicate
from splitbrain.checkers.models.hooks import Hooks
from splitbrain.checkers.models.model import ILLEGAL, Illegal, Model, Projections, State, freeze_initial
from splitbrain.checkers.models.normalize_replies import normalize_replies
from splitbrain.checkers.models.property_models import BROADCAST, FINAL_READ
from splitbrain.checkers.models.registers import register
from splitbrain.checkers.models.schema import LIST, NULL, NUMBER, Field, Schema, type_of
from splitbrain.checkers.models.set_anomalies_and_order import READS, ElementPair, order_by_reads, set_anomaly_finder
from splitbrain.checkers.models.set_contains_anomalies_and_order import order_by_elements, parse_contains_result


def set_model(initial: object = None) -> Model:
    """Return a model of a set, with `add`, `remove`, `contains` and `read`. A read lists all elements in any order."""
    start = as_elements(freeze_initial("set", initial))
    return Model(
        "set",
        start,
        _set_step,
        datatype="set",
        operations=frozenset({"add", "remove", "contains", "read"}),
        reads=READS,
        satisfiable=collection_satisfiable(start),
        likely_order=lambda operations: order_by_reads(operations) or order_by_elements(operations, start),
        projections=_make_element_projections(start),
        find_anomaly=set_anomaly_finder(start),
    )


def _set_step(state: State, operation: Operation) -> State | Illegal:
    """Return the set after an add or remove. A `read` or `contains` leaves it unchanged, or is ILLEGAL."""
    assert isinstance(state, frozenset)
    if operation.f in READS:
        return state if is_legal_read(operation, state) else ILLEGAL
    return state | {operation.value} if operation.f == "add" else state - {operation.value}


def is_legal_read(read: Operation, members: Set[State]) -> bool:
    """Return whether a `read` or `contains` is legal in a set of these elements."""
    if read.status != "ok":
        return True
    if read.f == "contains":
        return parse_contains_result(read) == (read.value in members)
    return as_elements(read.result) == members and find_duplicate(read.result) is None


def _make_element_projections(initial: State) -> Projections:
    """Return the projections of a set.

    Each element projects to a register that holds 1 while the element is in the set. Each pair of elements projects to
    a set restricted to these two.
    """

    def model(name: Hashable) -> Model:
        if isinstance(name, ElementPair):
            return set_model(as_elements(initial) & name.elements)
        return register(int(name in as_elements(initial)))

    def project(element: Hashable, operation: Operation) -> Operation | None:
        if isinstance(element, ElementPair):
            if operation.f == "read":
                return replace(operation, result=as_elements(operation.result) & element.elements)
            return operation if operation.value in element.elements else None
        if operation.f == "read":
            return replace(operation, result=int(element in as_elements(operation.result)))
        if operation.value != element:
            return None
        if operation.f == "contains":
            return replace(operation, f="read", value=None, result=int(bool(operation.result)))
        return replace(operation, f="write", value=int(operation.f == "add"))

    return Projections(
        names=lambda operation: (
            sorted(as_elements(operation.result), key=repr) if operation.f == "read" else [operation.value]
        ),
        model=model,
        project=project,
    )


class _SetSchema(Schema):
    result_types: ClassVar = {"read": (LIST, NULL), "contains": (NUMBER,)}
    reads_elements = True

    def list_typed_fields(self, op: Operation) -> Iterator[tuple[Field, Iterable[object]]]:
        if op.f == "read" and type_of(op.result) == LIST:
            yield Field(op.f), op.result if isinstance(op.result, tuple) else sorted(op.result, key=repr)

    def list_insertion_flags(self, op: Operation) -> list[bool]:
        return [op.f == "add"] if op.f in ("add", "remove") else []


Hooks(
    eventual="eventual-set",
    implies_eventual=frozenset({BROADCAST}),
    normalize=partial(normalize_replies, synonyms={BROADCAST: "add", FINAL_READ: "read"}),
    schema=_SetSchema(),
).attach_to(_set_step)
