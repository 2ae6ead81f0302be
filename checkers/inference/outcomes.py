"""Make sure that no verdict depends on operations that an ignored field may mark as unsuccessful.

A valid verdict stands if the history is still valid when the marked updates have failed, so that nobody has read their
values. An invalid verdict stands if the history is still invalid when the marked operations are indeterminate.
"""

from splitbrain.checkers.formats.mapping.suspects import advise_on_outcomes
from splitbrain.checkers.history.display import format_value, one_line
from splitbrain.checkers.inference.check import ModelCheck
from splitbrain.checkers.inference.recheck import make_small_meter, recheck, reload
from splitbrain.checkers.models import ModelError
from splitbrain.checkers.result import Verdict

OUTCOMES_TO_TRY = {Verdict.VALID: "fail", Verdict.INVALID: "info"}


def confirm_outcomes(check: ModelCheck, verdict: Verdict) -> None:
    """Raise ModelError if the verdict may depend on such operations. Raises BudgetExceededError."""
    loaded = check.loaded
    suspects = [suspect for suspect in loaded.suspects if suspect.outcome == OUTCOMES_TO_TRY.get(verdict)]
    # Many indeterminate operations can make a search take very long, and the question is then the better answer.
    if not suspects or recheck(check, reload(check, suspects), make_small_meter(check)) is verdict:
        return
    first = suspects[0]
    field = f"the ignored field {format_value(first.name)} is {format_value(first.value)}"
    problem = f"{verdict} if this operation succeeded, but {field}"
    advice = advise_on_outcomes(first.name, "error" if "type" in loaded.field_names else "type")
    raise ModelError(one_line(f"{loaded.history.source}:{first.line}: {problem}; {advice}"))
