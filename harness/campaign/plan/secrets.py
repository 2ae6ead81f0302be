"""Keep secrets out of a plan, whose options are stored with the campaign and with each of its runs."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from splitbrain.harness.campaign.plan.schema import Plan
from splitbrain.harness.clients.base import split_command
from splitbrain.harness.definition.secret_options import conceal_client, conceal_nemesis, conceal_tuning
from splitbrain.harness.safety.hiding import find_option_secrets
from splitbrain.harness.safety.placeholders import could_stand_for
from splitbrain.harness.safety.references import could_expand_to, expand
from splitbrain.harness.systems import SYSTEMS

_CONCEAL_AXIS: Mapping[str, Callable[[str], str]] = {"tuning": conceal_tuning, "nemesis": conceal_nemesis}


def conceal_plan(plan: Plan) -> Plan:
    """Return a plan of the user with names in place of its secrets. Imports its adapters if it has a client."""
    user_systems = [name for name in plan.axes.system if SYSTEMS.is_user_code(name)]
    if plan.client:
        client = conceal_client(plan.client, map(SYSTEMS.find, user_systems))
        plan = plan.model_copy(update={"client": client})
    if not user_systems:  # the settings, points and failures of a built-in system are public
        return plan
    if plan.look_for:
        plan = plan.model_copy(update={"look_for": find_option_secrets().hide(plan.look_for)})
    given = plan.axes.model_fields_set & _CONCEAL_AXIS.keys()
    axes = {name: list(map(_CONCEAL_AXIS[name], getattr(plan.axes, name))) for name in given}
    return plan.model_copy(update={"axes": plan.axes.model_copy(update=axes)}) if axes else plan


def could_conceal(path: str, recorded: Any, given: Any) -> bool:  # noqa: ANN401 - any value of a plan
    """Return whether `conceal_plan` may have recorded that for the given value of a setting, such as `axes.tuning`.

    The names of secrets depend on the shell, so concealing the given value again would not tell.
    """
    if not (recorded and given):
        return False
    if path == "client":  # a reference needs no quotes, although its value may
        return could_expand_to("\0".join(split_command(recorded)), "\0".join(split_command(given)))
    if path == "look_for":
        return could_stand_for(recorded, given)
    compare = {"axes.tuning": could_expand_to, "axes.nemesis": could_stand_for}.get(path)
    return compare is not None and len(recorded) == len(given) and all(map(compare, recorded, given))


def is_same_client(recorded: str, given: str | None) -> bool:
    """Return whether both commands have the same words. Raises `UsageError` if a variable of theirs is not set."""
    return given is not None and [*map(expand, split_command(recorded))] == [*map(expand, split_command(given))]
