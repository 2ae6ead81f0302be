"""Say in one sentence why the operations of a counterexample contradict each other."""

from pathlib import PurePath

from splitbrain.checkers.history.display import format_key, one_line
from splitbrain.checkers.history.operation import Key, Operation
from splitbrain.checkers.history.operation_phrases import describe_operation
from splitbrain.checkers.linearizability.counterexample.minimize import Subhistory
from splitbrain.checkers.linearizability.engine_result import Decision
from splitbrain.checkers.linearizability.register.reported_versions import explain_impossible_reply, find_conflict
from splitbrain.checkers.linearizability.register.zones import NEVER_WRITTEN_SENTENCE, explain_contradiction
from splitbrain.checkers.models import Model


def explain_subhistory(example: Subhistory, decision: Decision, model: Model) -> str:
    """Return the clause that explains a minimized counterexample, or "" if no explanation is known."""
    find_anomaly = example.model.find_anomaly
    anomaly = find_anomaly and find_anomaly(list(example.operations))
    if anomaly and len(anomaly.core) > 1:  # a subhistory cannot show that a value was never written
        return anomaly.sentence
    if model.with_gaps is not None:
        return explain_version_conflict(example, model)
    from_search = decision.sentence if decision.core and decision.is_exhaustive else ""
    explanation = explain_contradiction(example.operations, example.model) or from_search
    if explanation is NEVER_WRITTEN_SENTENCE and example.first_write is not None:  # it may predate the cut
        return f", but nothing can have written that after {describe_operation(example.first_write)}"
    return explanation


def explain_version_conflict(example: Subhistory, model: Model) -> str:
    """Return the clause that explains how versioned replies conflict, or "" if no pair of them shows it."""
    assert isinstance(model.initial, tuple), "the state is a value and its version"
    if len(example.operations) == 1:
        return explain_impossible_reply(example.operations[0], model.initial[0])
    conflict = find_conflict(example.operations)
    return conflict.sentence if conflict is not None else ""


def format_sentence(blocked: Operation, key: Key, explanation: str, source: str) -> str:
    """Return what the blocked operation did, why that is impossible, and its line. The caller reports `key`."""
    key_phrase = "" if blocked.key is None or key is not None else one_line(f" of key {format_key(blocked.key)}")
    clause = explanation or ", which no order of the operations allows"
    if not clause.startswith((" ", ",")):  # a custom rule may return a whole sentence
        clause = f": {clause}"
    where = f" ({PurePath(source).name}:{blocked.line})" if blocked.line else ""
    return f"{describe_operation(blocked)}{key_phrase}{clause}{where}"
