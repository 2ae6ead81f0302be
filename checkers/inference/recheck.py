"""Read and check a file again in another way, to see whether the verdict depends on how it was read."""

from typing import Any

from msgspec.structs import replace

from splitbrain.checkers.budget import BudgetExceededError
from splitbrain.checkers.formats.files import PipeTooLongError
from splitbrain.checkers.formats.reader import LoadedHistory
from splitbrain.checkers.history import HistoryError
from splitbrain.checkers.inference.check import ModelCheck
from splitbrain.checkers.models import ModelError
from splitbrain.checkers.result import Verdict


def reload(check: ModelCheck, **conventions: Any) -> LoadedHistory | None:  # noqa: ANN401 - those of `Conventions`
    """Return the file as read with other conventions, or None if it is malformed then. Raises BudgetExceededError."""
    loaded = check.loaded
    try:
        return loaded.reload and loaded.reload(replace(loaded.conventions, **conventions), check.meter)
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


def require_budget(check: ModelCheck, verdict: Verdict) -> None:
    """Raise BudgetExceededError if the verdict is unknown because the user's budget is spent."""
    if verdict is Verdict.UNKNOWN and not check.meter.read_clock():
        raise BudgetExceededError(check.meter.exhausted)
