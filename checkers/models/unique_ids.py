"""The model of a service that hands out identifiers: `generate` never returns the same one twice."""

from collections.abc import Hashable, Sequence

from splitbrain.checkers.budget import paced
from splitbrain.checkers.history.operation import Operation
from splitbrain.checkers.models.hints import items
from splitbrain.checkers.models.model import ILLEGAL, Anomaly, Illegal, Model, State, frozen_initial


def unique_ids(initial: object = None) -> Model:
    """Return the model; `initial` has identifiers that were handed out before."""
    before = frozenset(items(frozen_initial("unique-ids", initial)))
    return Model(
        "unique-ids",
        (before,) if before else (),
        _step,
        operations=frozenset({"generate"}),
        observes=_observes,
        likely_order=lambda operations: operations,
        find_anomaly=_given_twice,
    )


def _step(given: State, operation: Operation) -> State | Illegal:
    """Step a tuple of sets, each smaller than the one before it, since copying one large set would be slow."""
    assert isinstance(given, tuple)
    if any(operation.result in part for part in given):
        return ILLEGAL
    newest = frozenset({operation.result})
    while given and len(given[-1]) <= len(newest):
        given, newest = given[:-1], newest | given[-1]
    return (*given, newest)


def _observes(operation: Operation) -> bool:
    """Return whether it returned an identifier. One that nobody got may be given to somebody else."""
    return operation.status == "ok"


def _given_twice(operations: Sequence[Operation]) -> Anomaly | None:
    first: dict[Hashable, Operation] = {}
    for one in paced(sorted((one for one in operations if one.returned), key=lambda one: one.return_rank)):
        other = first.setdefault(one.result, one)
        if other is not one:
            core = tuple(sorted((other, one), key=lambda one: one.call_rank))
            return Anomaly(core, one, f", which process {other.process} had got before")
    return None
