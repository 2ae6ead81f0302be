"""Read and check a file again in another way, to see whether the verdict depends on how it was read."""

from collections.abc import Sequence
from typing import Any

from msgspec.structs import replace

from splitbrain.checkers.budget import BudgetExceededError, Meter
from splitbrain.checkers.formats.files import PipeTooLongError
from splitbrain.checkers.formats.mapping.failures import OutcomeField
from splitbrain.checkers.formats.reader import LoadedHistory
from splitbrain.checkers.history import HistoryError
from splitbrain.checkers.inference.check import ModelCheck
from splitbrain.checkers.models import ModelError
from splitbrain.checkers.result import Verdict

# The budget for a second check that may be far harder than the first check.
STEPS = 200_000
STEPS_PER_OPERATION = 200


def reload(
    check: ModelCheck,
    outcome_fields: Sequence[OutcomeField] = (),
    **conventions: Any,  # noqa: ANN401 - those of `Conventions`
) -> LoadedHistory | None:
    """Return the file as read in another way, or None if it is malformed then. Raises BudgetExceededError."""
    loaded = check.loaded
    if loaded.reload is None:
        return None
    try:
        return loaded.reload(replace(loaded.conventions, **conventions), check.meter, outcome_fields)
    except PipeTooLongError:
        raise
    except HistoryError:
        return None


def recheck(check: ModelCheck, loaded: LoadedHistory | None) -> Verdict | None:
    """Return the verdict on another reading, or None if it is refused. Raises BudgetExceededError."""
    if loaded is None:
        return None
    try:
        verdict = replace(check, loaded=loaded, all_keys=False).run().result.verdict
    except ModelError:
        return None
    require_budget(check, verdict)
    return verdict


def make_small_meter(check: ModelCheck) -> Meter:
    """Return a meter for a second check, whose steps are limited in proportion to the history."""
    steps = STEPS + STEPS_PER_OPERATION * len(check.loaded.history)
    return check.meter.part(steps=check.meter.at_most(steps))


def require_budget(check: ModelCheck, verdict: Verdict) -> None:
    """Raise BudgetExceededError if the verdict is unknown because the user's budget is spent."""
    if verdict is Verdict.UNKNOWN and not check.meter.read_clock():
        raise BudgetExceededError(check.meter.exhausted)
