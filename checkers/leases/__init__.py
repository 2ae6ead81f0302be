"""Check locks with leases, and keys with a time to live, against the times of calls and returns.

A lease is certainly held until its length after the *call* that granted it, and may end at any time after that. The
time to live of a key is a lease too. A history is valid if each operation and each expiry can be given a moment such
that the model accepts them in that order. The moment of an operation must lie between its call and its return.

    deadlines       until when each lease is certainly held, given the margin and the wrong clocks
    model           the sequential specification with time, which replays witnesses and confirms counterexamples
    locks, keys     the two kinds of data type that can have a lease
    search          the engine
    counterexample  finds the few operations that show a violation, and explains them
    check           runs all stages on each key

Hints and the other engines assume that a step ignores time, so they are not used here.

An indeterminate operation may have granted, renewed or released a lease, or may have had no effect. A refused
`acquire`, `renew` or `release` is not checked. Each lease belongs to one lock or key, so keys that share a lease, as
they can in etcd, are checked as if each key had its own. Keys that expire occur only in recorded histories, because no
built-in workload sets a time to live.
"""

from splitbrain.checkers.models import Model, ModelError
from splitbrain.checkers.models.validation import BuiltInStep, is_built_in

LOCK_MODELS = ("mutex", "lock", "reentrant-lock", "fenced-lock")
VERSIONED_MODELS = ("versioned-register", "revision-register")
LEASED_MODELS = (*LOCK_MODELS, "register", "cas-register", *VERSIONED_MODELS, "kv")


class UncheckedLeasesError(ModelError):
    """The history is invalid if nothing expires, but it has leases that the model cannot check."""


def supports_leases(model: Model) -> bool:
    """Return whether the model is one of the built-in `LEASED_MODELS`, with the step that it came with."""
    step = model.step.model.step if isinstance(model.step, BuiltInStep) else model.step
    return is_built_in(step) and model.name in LEASED_MODELS and model.splits_keys
