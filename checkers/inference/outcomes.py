"""Make sure that no verdict depends on operations that an ignored field may mark as unsuccessful.

A valid verdict stands if the history is still valid when the marked updates have failed, so that no client has read
their values. An invalid verdict stands if the history is still invalid when the marked operations are indeterminate.
"""

from contextlib import suppress

from msgspec.structs import replace

from splitbrain.checkers.formats.mapping.failures import advise_on_outcomes, choose_status_role
from splitbrain.checkers.history.display import format_value, format_values, one_line
from splitbrain.checkers.inference.check import ModelCheck, ModelResult
from splitbrain.checkers.inference.recheck import make_small_meter, reload, require_budget
from splitbrain.checkers.models import ModelError
from splitbrain.checkers.result import Verdict

OUTCOMES_TO_TRY = {Verdict.VALID: "fail", Verdict.INVALID: "info"}


def confirm_outcomes(check: ModelCheck, outcome: ModelResult) -> tuple[ModelCheck, ModelResult]:
    """Return the check and the outcome to report. Raises ModelError if the verdict may depend on marked operations.

    If the history is invalid both ways, these are of the reading with indeterminate operations, since only the
    counterexample of that reading holds both ways. Also raises BudgetExceededError.
    """
    loaded = check.loaded
    verdict = outcome.result.verdict
    fields = [field for field in loaded.possible_outcomes if field.outcome == OUTCOMES_TO_TRY.get(verdict)]
    if not fields:
        return check, outcome
    if marked := reload(check, fields):
        other = replace(check, loaded=marked)
        with suppress(ModelError):
            # Many indeterminate operations can make a search take very long. The question is then the better answer.
            rechecked = replace(other, meter=make_small_meter(check)).run()
            require_budget(check, rechecked.result.verdict)
            if rechecked.result.verdict is verdict:
                return (other, rechecked) if verdict is Verdict.INVALID else (check, outcome)
    name = fields[0].name
    problem = f"the verdict depends on the ignored field {format_value(name)}"
    advice = advise_on_outcomes(name, choose_status_role(loaded.field_names))
    raise ModelError(one_line(f"{loaded.history.source}: {problem} ({format_values(fields[0].values)}); {advice}"))
