"""The model of an ID generator: `generate` never returns the same identifier twice."""

from collections.abc import Hashable, Sequence

from splitbrain.checkers.budget import interruptible
from splitbrain.checkers.history.operation import Operation
from splitbrain.checkers.models.hints import as_items
from splitbrain.checkers.models.model import ILLEGAL, Anomaly, Illegal, Model, State, freeze_initial


def unique_ids(initial: object = None) -> Model:
    """Return an ID generator, whose operation `generate` never returns the same identifier twice.

    `initial` lists the identifiers that were issued before the history began.
    """
    before = frozenset(as_items(freeze_initial("unique-ids", initial)))
    return Model(
        "unique-ids",
        (before,) if before else (),
        _step,
        operations=frozenset({"generate"}),
        observes=_observes,
        likely_order=lambda operations: operations,
        find_anomaly=_find_duplicate_id,
    )


def _step(issued: State, operation: Operation) -> State | Illegal:
    """Step the issued identifiers, kept as a tuple of sets of decreasing size, since copying one large set is slow."""
    assert isinstance(issued, tuple)
    if any(operation.result in part for part in issued):
        return ILLEGAL
    newest = frozenset({operation.result})
    while issued and len(issued[-1]) <= len(newest):
        newest |= issued[-1]
        issued = issued[:-1]
    return (*issued, newest)


def _observes(operation: Operation) -> bool:
    """Return whether the operation returned an identifier. An identifier that no client received may be reissued."""
    return operation.status == "ok"


def _find_duplicate_id(operations: Sequence[Operation]) -> Anomaly | None:
    """Return an anomaly with the first two operations that returned the same identifier, or None."""
    first: dict[Hashable, Operation] = {}
    for op in interruptible(sorted((op for op in operations if op.returned), key=lambda op: op.return_rank)):
        other = first.setdefault(op.result, op)
        if other is not op:
            core = tuple(sorted((other, op), key=lambda op: op.call_rank))
            return Anomaly(core, op, f", which process {other.process} had already received")
    return None
