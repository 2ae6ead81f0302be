"""Keep secrets out of a plan, whose options are stored with the campaign and with each of its runs."""

from __future__ import annotations

from splitbrain.harness.campaign.plan.schema import Plan
from splitbrain.harness.clients.base import split_command
from splitbrain.harness.definition.secret_options import conceal_client, conceal_tuning
from splitbrain.harness.safety.hiding import find_option_secrets
from splitbrain.harness.safety.placeholders import could_stand_for
from splitbrain.harness.safety.references import could_expand_to, expand
from splitbrain.harness.systems import SYSTEMS


def conceal_plan(plan: Plan) -> Plan:
    """Return a plan of the user with references in place of its secrets. Imports its adapters if it has a client."""
    user_systems = [name for name in plan.axes.system if SYSTEMS.is_user_code(name)]
    if plan.client:
        client = conceal_client(plan.client, map(SYSTEMS.find, user_systems))
        plan = plan.model_copy(update={"client": client})
    if user_systems and "tuning" in plan.axes.model_fields_set:
        axes = plan.axes.model_copy(update={"tuning": list(map(conceal_tuning, plan.axes.tuning))})
        plan = plan.model_copy(update={"axes": axes})
    if plan.look_for:  # a signature may have a placeholder for any word
        plan = plan.model_copy(update={"look_for": find_option_secrets().hide(plan.look_for)})
    return plan


def adopt_references(plan: Plan, recorded: Plan) -> Plan:
    """Return the plan with the recorded spelling of each option that differs only in how it names its secrets."""
    if plan.client and recorded.client and could_expand_to(_join_words(recorded.client), _join_words(plan.client)):
        plan = plan.model_copy(update={"client": recorded.client})
    if plan.look_for and recorded.look_for and could_stand_for(recorded.look_for, plan.look_for):
        plan = plan.model_copy(update={"look_for": recorded.look_for})
    tunings = recorded.axes.tuning, plan.axes.tuning
    if len(tunings[0]) == len(tunings[1]) and all(map(could_expand_to, *tunings)):
        plan = plan.model_copy(update={"axes": plan.axes.model_copy(update={"tuning": recorded.axes.tuning})})
    return plan


def is_same_client(recorded: str, given: str | None) -> bool:
    """Return whether both commands have the same words. Raises `UsageError` if a variable of theirs is not set."""
    return given is not None and [*map(expand, split_command(recorded))] == [*map(expand, split_command(given))]


def _join_words(command: str) -> str:
    """Return the command without its quotes, which a reference may not need."""
    return "\0".join(split_command(command))
