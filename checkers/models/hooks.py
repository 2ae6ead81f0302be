"""What `check` does for a built-in model besides calling its step: one hook for each stage that differs by data type.

Hints are public promises that make a check faster. Hooks are private, and say how recordings of a data type are read
and what a verdict on them means. They are attached to the step function, so that they follow it: a model that is
renamed or given another initial state keeps them, and a model whose step is replaced has none.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass

from splitbrain.checkers.history import History, Operation
from splitbrain.checkers.models.model import Model, State, Step
from splitbrain.checkers.models.schema import Schema


@dataclass(frozen=True, kw_only=True)
class Hooks:
    """The hooks of a model, in the order of the stages of `check`. Each default leaves its stage as it is."""

    has_isolation_levels: Callable[[Model], bool] = lambda _: False
    """Whether `checkers.transactions` can decide the model's histories."""

    transaction_model: str = ""
    """The name by which `checkers.transactions` knows the model, even if a user has renamed it."""

    eventual: str = ""
    """The name of the eventually consistent form of the model in `checkers.properties`, if it has one."""

    implies_eventual: frozenset[str] = frozenset()
    """Names of operations that make eventual consistency the default."""

    prepare: Callable[[History], History] = lambda history: history
    """Raises ModelError for a history that the step would misread, and fills in what the recording leaves implicit."""

    normalize: Callable[[History, Model], History] | None = None
    """Returns the history in the form that the step expects. It replaces `normalize_replies`, and may call it."""

    schema: Schema = Schema()  # noqa: RUF009  (it has no state)
    """Says where the operations have values, so that a reply of the wrong type is recognized."""

    question_witness: Callable[[History, Model, Iterable[Operation]], str] = lambda *_: ""
    """Says why a witness, given key by key, may not prove the history as it was recorded. Returns "" if it does."""

    stricter_histories: Callable[[History], Iterable[History]] = lambda _: ()
    """Yields histories in which to look for a better witness. Their linearizations must be those of the given one."""

    explain_vacuity: Callable[[History], str] = lambda _: ""
    """Says why the history could not have shown a violation. Returns "" if it could."""

    claim: str = ""
    """What a valid verdict proves, if that is less than linearizability."""

    find_caveat: Callable[[History], str] = lambda _: ""
    """Says which part of the model a valid history did not put to the test. Returns "" if there is none."""

    has_pairs: Callable[[Model], bool] = lambda _: False
    """Whether a counterexample may lose its early pairs of an operation and the one that undoes it."""

    pair_name: Callable[[Operation], State] = lambda _: None
    """Returns what the two operations of such a pair have in common."""

    has_slow_rules: bool = False
    """Whether the compiled search rejects a long history sooner than `find_anomaly` does."""

    reads_times: bool = False
    """Whether the step depends on the times of an operation, so that no two operations are interchangeable."""

    def attach_to(self, *steps: Step) -> None:
        """Make these the hooks of every model that has one of the step functions."""
        for step in steps:
            vars(step)["model_hooks"] = self


NO_HOOKS = Hooks()


def hooks_of(model: Model) -> Hooks:
    """Return the hooks that are attached to the model's step."""
    return getattr(model.step, "model_hooks", NO_HOOKS)
