"""Models that promise less than linearizability, so that no order of the operations has to be found.

They have no step. `checkers.properties` checks them directly.
"""

from collections.abc import Collection
from dataclasses import dataclass, replace
from typing import Literal, NoReturn

from splitbrain.checkers.history import History
from splitbrain.checkers.history.operation import Operation
from splitbrain.checkers.models.hooks import Hooks, hooks_of
from splitbrain.checkers.models.model import Model, ModelError, State

TOTAL_QUEUE = "total-queue"
LOG = "log"

LINEARIZABLE = "linearizable"
EVENTUAL = "eventual"
CONSISTENCIES = (LINEARIZABLE, EVENTUAL)
EVENTUAL_DATATYPES = ("set", "counter")
EVENTUAL_MODELS = (*EVENTUAL_DATATYPES, "register", "cas-register")
BROADCAST = "broadcast"
"""Another name of a set's `add`."""
FINAL_READ = "final-read"
"""A `read` that was made when all replicas should have converged."""

LOG_NON_UPDATES = frozenset({"poll", "assign", "subscribe", "crash"})
LOG_OPERATIONS = LOG_NON_UPDATES | {"append", "send", "txn", "debug-topic-partitions"}

WATCH = "watch"
SCAN = "scan"
FEED = "feed"
WATCH_MODELS = (WATCH, SCAN, FEED)

FINAL_WATCH = "final-watch"
"""A `watch` by which the stream should have caught up with every acknowledged write."""
WATCH_POLLS = frozenset({"watch", FINAL_WATCH})
"""The operations that receive events from a stream."""
WATCH_QUERIES = WATCH_POLLS | {"scan"}
"""The operations of the model `watch` that change nothing."""
WATCH_OPERATIONS = WATCH_QUERIES | {"put", "put-many", "put_many", "delete"}

REDELIVERS = "redelivers"
SESSION_SCANS = "session-scans"
RELAXATIONS = REDELIVERS, SESSION_SCANS, f"{REDELIVERS},{SESSION_SCANS}"
"""The weaker consistencies of a store with revisions."""
WeakConsistency = Literal["eventual", "redelivers", "session-scans", "redelivers,session-scans"]

PROPERTY_NON_UPDATES = LOG_NON_UPDATES | WATCH_QUERIES | {FINAL_READ}
"""Operations of these models whose success does not show that the system stored anything."""


@dataclass(frozen=True, kw_only=True)
class WatchModel(Model):
    redelivers: bool = False
    session_scans: bool = False


@dataclass(frozen=True, kw_only=True)
class EventualModel(Model):
    requires_marks: bool = False
    """Whether only a `final-read` is final, even in a history that has none."""


def total_queue(initial: object = None) -> Model:
    """Return a queue that delivers each value at least once, in any order, as Jepsen's `total-queue` checker expects.

    It has `enqueue`, `dequeue`, and `drain`, which returns a list of all remaining values.

    A `dequeue` returns one value, and a batch is refused. Any attempt to enqueue a value explains its delivery, even an
    attempt that failed. A missing value makes the verdict unknown if the queue was not emptied, or if an indeterminate
    dequeue may have removed that value.
    """
    return _build_model(TOTAL_QUEUE, initial, frozenset({"enqueue", "dequeue", "drain"}))


def log(initial: object = None) -> Model:
    """Return a log: `append` returns the offset of its value, and `poll` of an offset returns [[offset, value], ...].

    The model also accepts the operations of Jepsen's and Maelstrom's `kafka` workloads, such as `send` and `subscribe`.
    Each key is a separate log, and clients must not append the same value to it twice.

    In those workloads, the value of a `send`, a `poll` or a `txn` is a list of steps, each `[send key value]` or
    `[poll]`. `assign` and `subscribe` select the keys that a consumer polls, and `debug-topic-partitions` is ignored.
    Maelstrom writes the records of its final polls only to `history.txt`, so keep that file beside `history.edn`. G1c
    is the only cycle that is checked, because cycles through the order of writes are normal in Kafka.
    """
    return _build_model(LOG, initial, LOG_OPERATIONS)


def watch(initial: object = None) -> Model:
    """Return a store with revisions, in which `put`, `put-many`, `delete`, `scan` and `watch` must agree on one log.

    Each key is a separate directory of names. docs/watches.md describes the operations.

    A revision may also be recorded as `"3"` or `3.0`. A write whose revision no client has learned is only partly
    checked, and a valid verdict says how many such writes there were.
    """
    _require_no_initial(WATCH, initial)
    return WatchModel(WATCH, None, _refuse_watch_step, datatype=WATCH, operations=WATCH_OPERATIONS)


def scan(initial: object = None) -> Model:
    """Return the model `watch` without watches."""
    return replace(watch(initial), name=SCAN, operations=WATCH_OPERATIONS - WATCH_POLLS)


def feed(initial: object = None) -> Model:
    """Return the model `watch` without scans."""
    return replace(watch(initial), name=FEED, operations=WATCH_OPERATIONS - {"scan"})


def has_self_parsed_replies(operation_names: Collection[str]) -> bool:
    """Return whether a model's checker parses the replies of such operations itself, so that they can stay JSON."""
    return "scan" in operation_names or "watch" in operation_names


def choose_consistency(history: History, model: Model, requested: str | None) -> str | None:
    """Return the consistency to check, or None for the model's own. Raises ModelError if it cannot be checked."""
    hooks = hooks_of(model)
    if requested is None:
        names = hooks.implies_eventual
        return EVENTUAL if names and any(op.f in names for op in history.columns.examples) else None
    known = (*CONSISTENCIES, *RELAXATIONS)
    if requested not in known:
        raise ModelError(f"no consistency named {requested!r}; expected one of {', '.join(known)}")
    if requested in RELAXATIONS and isinstance(model, WatchModel):
        return requested
    is_weaker = is_property_model(model) or hooks.claim or hooks.has_isolation_levels(model)
    if is_weaker or requested in RELAXATIONS or (requested == EVENTUAL and not hooks.eventual):
        advice = f"omit it, or use the model {WATCH if requested in RELAXATIONS else 'set, counter or cas-register'}"
        raise ModelError(f"{history.source}: --consistency {requested} is not for the model {model.name}; {advice}")
    return requested


def relax(model: Model, consistency: str | None) -> Model:
    """Return the model with the RELAXATIONS that `consistency` names, if any."""
    if consistency is None or not isinstance(model, WatchModel):
        return model
    return replace(model, redelivers=REDELIVERS in consistency, session_scans=SESSION_SCANS in consistency)


def eventual(model: Model, requires_marks: bool = False) -> Model:
    """Return the eventually consistent form of a built-in set, counter or register."""
    name = hooks_of(model).eventual
    operations = model.operations - {"contains"}
    return EventualModel(
        name, model.initial, _refuse_step, datatype=name, operations=operations, requires_marks=requires_marks
    )


def _build_model(name: str, initial: object, operations: frozenset[str]) -> Model:
    _require_no_initial(name, initial)
    return Model(name, None, _refuse_step, datatype=name, operations=operations)


def _require_no_initial(name: str, initial: object) -> None:
    if initial is not None:
        raise ModelError(f"model {name} takes no initial value; begin the history with operations that add the values")


def _refuse_step(state: State, operation: Operation) -> NoReturn:
    raise ModelError("this model is no sequential specification, so it has no step")


def _refuse_watch_step(state: State, operation: Operation) -> NoReturn:
    _refuse_step(state, operation)


Hooks(normalize=lambda history, _: history).attach_to(_refuse_watch_step)  # its checker parses the replies itself


def is_property_model(model: Model) -> bool:
    """Return whether the model is one of this module, even if a user has renamed it."""
    return model.step in (_refuse_step, _refuse_watch_step)
