"""The built-in models, and their lookup by name: `from splitbrain.checkers import models`.

A model is the sequential specification of a data type, such as a register or a queue. Start reading at `model`.
"""

from collections.abc import Callable, Mapping
from functools import cache
from typing import Any

from splitbrain.checkers.models.bank import bank
from splitbrain.checkers.models.counter import counter
from splitbrain.checkers.models.guess import guess
from splitbrain.checkers.models.hooks import hooks_of
from splitbrain.checkers.models.kv import kv, kv_unsplit
from splitbrain.checkers.models.lock import fenced_lock, lock, mutex, reentrant_lock
from splitbrain.checkers.models.model import ILLEGAL, Illegal, Model, ModelError, NotApplicableError, State, Step
from splitbrain.checkers.models.multi_register import multi_register
from splitbrain.checkers.models.nondeterministic import nondeterministic
from splitbrain.checkers.models.predicate import PREDICATE, predicate
from splitbrain.checkers.models.properties import (
    EVENTUAL,
    LINEARIZABLE,
    feed,
    is_property_model,
    log,
    scan,
    total_queue,
    watch,
)
from splitbrain.checkers.models.queue import priority_queue, queue, stack, unordered_queue
from splitbrain.checkers.models.register import (
    cas_argument,
    cas_register,
    may_be_counts,
    register,
    revision_register,
    saw_mismatch,
    versioned_register,
)
from splitbrain.checkers.models.set import set_model
from splitbrain.checkers.models.transactions import LIST_APPEND, RW_REGISTER, list_append, rw_register
from splitbrain.checkers.models.unique_ids import unique_ids

__all__ = [
    "ILLEGAL",
    "MODELS",
    "Illegal",
    "Model",
    "ModelError",
    "NotApplicableError",
    "State",
    "Step",
    "bank",
    "cas_argument",
    "cas_register",
    "counter",
    "feed",
    "fenced_lock",
    "get",
    "guess",
    "kv",
    "kv_unsplit",
    "list_append",
    "lock",
    "log",
    "may_be_counts",
    "multi_register",
    "mutex",
    "nondeterministic",
    "predicate",
    "priority_queue",
    "queue",
    "reentrant_lock",
    "register",
    "revision_register",
    "rw_register",
    "saw_mismatch",
    "scan",
    "set_model",
    "stack",
    "total_queue",
    "unique_ids",
    "unordered_queue",
    "versioned_register",
    "watch",
]

MODELS: Mapping[str, Callable[[Any], Model]] = {
    "register": register,
    "cas-register": cas_register,
    "versioned-register": versioned_register,
    "revision-register": revision_register,
    "multi-register": multi_register,
    "kv": kv,
    "kv-unsplit": kv_unsplit,
    "set": set_model,
    "queue": queue,
    "stack": stack,
    "counter": counter,
    "mutex": mutex,
    "lock": lock,
    "reentrant-lock": reentrant_lock,
    "fenced-lock": fenced_lock,
    "unordered-queue": unordered_queue,
    "priority-queue": priority_queue,
    "total-queue": total_queue,
    "log": log,
    "watch": watch,
    "scan": scan,
    "feed": feed,
    "unique-ids": unique_ids,
    "bank": bank,
    "list-append": list_append,
    "rw-register": rw_register,
    "predicate": predicate,
}
"""The built-in models by name. Each function takes the initial value, or None for the default."""

TRANSACTION_MODELS = (LIST_APPEND, RW_REGISTER, PREDICATE)
"""The models that have isolation levels. Each has a workload of the same name."""


def get(name: str, initial: object = None) -> Model:
    """Return the built-in model called `name`, with its default initial value if `initial` is None.

    Raises ModelError for an unknown name.
    """
    if name not in MODELS:
        raise ModelError(f"no model named {name!r}; there are {', '.join(sorted(MODELS))}")
    return MODELS[name](initial)


def claims_linearizability(name: str, consistency: str | None = None) -> bool:
    """Return whether the verdict of the built-in model or workload with that name is about linearizability."""
    return consistency != EVENTUAL and name not in _list_weaker_models()


def name_promise(name: str, consistency: str | None = None, isolation: str | None = None) -> str:
    """Return what people call the check of a history by that model or workload, such as "serializable"."""
    if isolation is not None or name in TRANSACTION_MODELS:
        return isolation or "isolation"
    if consistency == EVENTUAL or name.startswith(f"{EVENTUAL}-"):
        return EVENTUAL
    return LINEARIZABLE if claims_linearizability(name) else "history"


@cache
def _list_weaker_models() -> frozenset[str]:
    """Return the names of the built-in models, and of their eventual forms, that promise less than linearizability."""
    models = [get(name) for name in MODELS]
    weaker = [model.name for model in models if is_property_model(model) or hooks_of(model).claim]
    return frozenset([*weaker, *filter(None, (hooks_of(model).eventual for model in models))])
