"""Models that promise less than linearizability, so that no order of the operations has to be found.

They have no step. `checkers.properties` checks them directly.
"""

from typing import NoReturn

from splitbrain.checkers.history import History
from splitbrain.checkers.history.operation import Operation
from splitbrain.checkers.models.hooks import hooks_of
from splitbrain.checkers.models.model import Model, ModelError, State

TOTAL_QUEUE, LOG = "total-queue", "log"
LINEARIZABLE, EVENTUAL = CONSISTENCIES = "linearizable", "eventual"
EVENTUAL_DATATYPES = ("set", "counter")
BROADCAST, FINAL_READ = "broadcast", "final-read"
"""Other names of a set's `add`, and of a `read` that was made when all replicas should have converged."""
LOG_OPERATIONS = frozenset({"append", "poll", "send", "txn", "assign", "subscribe", "crash", "debug-topic-partitions"})


def total_queue(initial: object = None) -> Model:
    """Return a queue that delivers each value at least once, in any order, as Jepsen's `total-queue` checker expects.

    It has `enqueue`, `dequeue`, and `drain`, which returns a list of all remaining values.
    """
    return _build_model(TOTAL_QUEUE, initial, frozenset({"enqueue", "dequeue", "drain"}))


def log(initial: object = None) -> Model:
    """Return a log: `append` returns the offset of its value, and `poll` of an offset returns [[offset, value], ...].

    The model also accepts the operations of Jepsen's and Maelstrom's `kafka` workloads, such as `send` and `subscribe`.
    Each key is a separate log, and clients must not append the same value to it twice.
    """
    return _build_model(LOG, initial, LOG_OPERATIONS)


def choose_consistency(history: History, model: Model, requested: str | None) -> str | None:
    """Return the consistency to check, or None for the model's own. Raises ModelError if it cannot be checked."""
    hooks = hooks_of(model)
    if requested is None:
        names = hooks.implies_eventual
        return EVENTUAL if names and any(op.f in names for op in history.columns.examples) else None
    if requested not in CONSISTENCIES:
        raise ModelError(f"no consistency named {requested!r}; expected one of {', '.join(CONSISTENCIES)}")
    is_weaker = is_property_model(model) or hooks.claim or hooks.has_isolation_levels(model)
    if is_weaker or (requested == EVENTUAL and not hooks.eventual):
        advice = "omit it, or use the model set or counter"
        raise ModelError(f"{history.source}: --consistency {requested} is not for the model {model.name}; {advice}")
    return requested


def eventual(model: Model) -> Model:
    """Return the eventually consistent form of a built-in set or counter."""
    name = hooks_of(model).eventual
    return Model(name, model.initial, _refuse_step, datatype=name, operations=frozenset({"add", "read"}))


def _build_model(name: str, initial: object, operations: frozenset[str]) -> Model:
    if initial is not None:
        raise ModelError(f"model {name} takes no initial value; begin the history with operations that add the values")
    return Model(name, None, _refuse_step, datatype=name, operations=operations)


def _refuse_step(state: State, operation: Operation) -> NoReturn:
    raise ModelError("this model is no sequential specification, so it has no step")


def is_property_model(model: Model) -> bool:
    """Return whether the model is one of this module, even if a user has renamed it."""
    return model.step is _refuse_step
