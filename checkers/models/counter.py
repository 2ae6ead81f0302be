"""The counter model: add an integer, and read the total."""

from collections.abc import Callable
from functools import partial
from typing import ClassVar

from msgspec.structs import replace

from splitbrain.checkers.history.operation import Operation
from splitbrain.checkers.models.counter_bounds import out_of_bounds_finder
from splitbrain.checkers.models.counter_likely_order import order_by_totals
from splitbrain.checkers.models.hooks import Hooks
from splitbrain.checkers.models.model import ILLEGAL, Illegal, Model, ModelError, State, freeze_initial
from splitbrain.checkers.models.normalize_replies import normalize_replies
from splitbrain.checkers.models.property_models import FINAL_READ
from splitbrain.checkers.models.schema import NULL, NUMBER, Schema


def counter(initial: object = None) -> Model:
    """Return a counter: `add` an integer, optionally reporting the new total, and `read` the total."""
    start = 0 if initial is None else freeze_initial("counter", initial)
    if type(start) is not int:
        raise ModelError(f"model counter: the initial value must be an integer, not {start!r}")
    return Model(
        "counter",
        start,
        _counter_step,
        datatype="counter",
        operations=frozenset({"add", "read"}),
        reads=frozenset({"read"}),
        commutes=_is_silent_add,
        likely_order=order_by_totals(start),
        find_anomaly=out_of_bounds_finder(start),
    )


def _is_silent_add(operation: Operation) -> bool:
    """Return whether the operation is an `add` that does not report the new total."""
    return operation.f == "add" and (operation.status == "info" or operation.result is None or operation.echoed)


def _counter_step(total: State, operation: Operation) -> State | Illegal:
    """Return the total after an `add` or `read`, or ILLEGAL if the operation reported a different total."""
    assert isinstance(total, int)
    if operation.f == "read":
        return total if operation.status != "ok" or operation.result == total else ILLEGAL
    if type(operation.value) is not int:  # sums of floats depend on the order of additions
        raise ModelError(f"a counter adds integers, not {operation.value!r}")
    after: int = total + operation.value
    reported = operation.status == "ok" and operation.result is not None and not operation.echoed
    return after if not reported or operation.result == after else ILLEGAL


class _CounterSchema(Schema):
    result_types: ClassVar = {"read": (NUMBER,), "add": (NUMBER, NULL)}

    def list_insertion_flags(self, op: Operation) -> list[bool]:
        return [op.value > 0] if op.f == "add" and type(op.value) is int and op.value != 0 else []

    def without_mistyped(self, op: Operation, is_well_typed: Callable[[object], bool]) -> Operation | None:
        return replace(op, result=None) if op.f == "add" else None


Hooks(
    eventual="eventual-counter",
    normalize=partial(normalize_replies, synonyms={FINAL_READ: "read"}, acknowledged="add"),
    schema=_CounterSchema(),
).attach_to(_counter_step)
