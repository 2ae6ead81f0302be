"""Ways to choose the operations of a counterexample: from an engine's core, from the model's rules, or by deletion.

Each strategy gets a history that is not linearizable. Most also get `blocked`, the index of an operation whose return
ends a failing prefix. A strategy returns a candidate for `search` to confirm, or None if it does not apply.
"""

import dataclasses
from collections.abc import Container
from contextlib import suppress
from pathlib import PurePath
from typing import NamedTuple

from msgspec.structs import replace

from splitbrain.checkers.budget import BudgetExceededError, Meter
from splitbrain.checkers.history import History
from splitbrain.checkers.history.display import format_key, one_line
from splitbrain.checkers.history.history import prefix_operations
from splitbrain.checkers.history.operation import Key, Operation
from splitbrain.checkers.history.phrases import describe_operation
from splitbrain.checkers.linearizability.blind_writes import find_latest_failing_cut
from splitbrain.checkers.linearizability.counterexample.counters import can_summarize
from splitbrain.checkers.linearizability.counterexample.minimize import (
    MAX_EXHAUSTIVE_CUTS,
    Oracle,
    Subhistory,
    minimize,
    minimize_freely,
)
from splitbrain.checkers.linearizability.counterexample.prefix import (
    MAX_BISECTED_OPERATIONS,
    MAX_SHORT_HISTORY,
    find_shortest_failing_prefix,
    is_first_failure,
    is_prefix_minimal,
    list_by_return,
)
from splitbrain.checkers.linearizability.decision import Decision
from splitbrain.checkers.linearizability.register.versions import explain_impossible_reply, find_conflict
from splitbrain.checkers.linearizability.register.zones import NEVER_WRITTEN_PREFIX, explain_contradiction
from splitbrain.checkers.models import Model, cas_argument
from splitbrain.checkers.models.hints import INSERTIONS
from splitbrain.checkers.models.model import Anomaly
from splitbrain.checkers.models.queue import QUEUES

MAX_LATER_RETURNS = 64  # after an anomaly, among which to look for the first that proves it

MAX_ENABLING_WRITES = 6  # updates that are traced back from a cas


class Candidate(NamedTuple):
    """An unconfirmed counterexample, its explanation, and the index of the operation that ends the failing prefix.

    That operation may be outside the counterexample: an update may be known to have failed only after everything in
    the counterexample had returned.
    """

    known_at: int
    example: Subhistory
    explanation: str


def choose_queue_core(history: History, decision: Decision, oracle: Oracle) -> Candidate | None:
    """Return the core that the queue engine names, whichever engine has rejected the history.

    Returns None if there is no such core, or if values repeat and an earlier prefix fails.
    """
    if oracle.model.datatype in QUEUES and not decision.core_must_not_shrink:
        decision = oracle.decide(history)
    if not decision.core_must_not_shrink or not decision.core:
        return None
    # The sweep ignores the order of values that were added more than once, which may have been wrong earlier.
    added = [op.value for op in history if op.f in INSERTIONS] if len(history) <= MAX_BISECTED_OPERATIONS else []
    if len(set(added)) < len(added) and not is_first_failure(history, decision.blocked, decision, oracle):
        return None
    end = history.operations[decision.blocked].return_rank  # an enqueue may be pending when it is delivered twice
    core = History(prefix_operations([history.operations[index] for index in decision.core], end), history.source)
    example = Subhistory(core.operations, oracle.model)
    if len(core) <= MAX_EXHAUSTIVE_CUTS:  # only to learn whether it is minimal
        minimized = minimize(core, example.blocked, oracle)
        example = minimized if len(minimized.operations) == len(core) else example
    return Candidate(decision.blocked, example, decision.sentence)


def minimize_register_core(history: History, blocked: int, decision: Decision, oracle: Oracle) -> Candidate | None:
    """Minimize the engine's core instead of the history, for a register history that is too long to search."""
    if not (decision.core and oracle.model.single_value and len(history) > MAX_BISECTED_OPERATIONS):
        return None
    last = history.operations[blocked]
    core = History([history.operations[index] for index in sorted(decision.core)], history.source)
    candidate = choose_by_rules(core, core.place_of(last), replace(decision, core=()), oracle)
    if candidate is None and oracle.rejects(core):
        example = minimize(core, last, oracle)
        candidate = Candidate(blocked, example, _explain_subhistory(example, decision, oracle.model))
    return candidate and candidate._replace(known_at=blocked)


def choose_by_rules(history: History, blocked: int, decision: Decision, oracle: Oracle) -> Candidate | None:
    """Return the few operations that conflicting versions or the model's rules name, if they are the first failure.

    They are minimized. If the budget runs out, the rules' core is returned as it is, and may not be the first.
    """
    model = oracle.model
    if decision.core_conflicts_by_version and model.with_gaps is not None:
        if not decision.core or not is_first_failure(history, blocked, decision, oracle):
            return None
        core = history.prefix(blocked).part(sorted(decision.core))
        example = minimize_freely(core, oracle.with_model(model.with_gaps))
        return Candidate(blocked, example, _explain_version_conflict(example, model))
    anomaly = _reuse_anomaly(history, blocked, decision) or (
        model.find_anomaly and model.find_anomaly(list(history.prefix(blocked)))
    )
    if not anomaly:
        return None
    with suppress(BudgetExceededError):
        candidate = _minimize_anomaly(anomaly, history, blocked, decision, oracle)
        if candidate or not oracle.is_out_of_budget:
            return candidate
    return Candidate(blocked, Subhistory(anomaly.core, anomaly.judge(model)), anomaly.sentence)


def _reuse_anomaly(history: History, blocked: int, decision: Decision) -> Anomaly | None:
    """Return the decision's anomaly if no later reply affects it, to avoid running the rules on a long prefix again."""
    anomaly = decision.anomaly
    end = history.operations[blocked].return_rank
    if anomaly is None or len(history) <= MAX_SHORT_HISTORY or anomaly.blocked.return_rank != end:
        return None
    if any(op.status == "fail" and op.call_rank < end < op.return_rank for op in history):
        return None
    return anomaly if all(op.return_rank <= end or not op.returned for op in anomaly.core) else None


def _minimize_anomaly(
    anomaly: Anomaly, history: History, blocked: int, decision: Decision, oracle: Oracle
) -> Candidate | None:
    """Return the minimized core of an anomaly, or None if the history had failed earlier for another reason.

    The core first gains the writes that enabled its cas. A long counter's core is not minimized.
    """
    model = oracle.model
    known_at, anomaly = _find_first_proof(history, blocked, anomaly, model, oracle.meter)
    core = History(anomaly.core, history.source)
    core_oracle = oracle.with_model(anomaly.judge(model))
    # Only the prefix is searched: an update that returned later would be mistaken for the blocked operation.
    extended = _add_enabling_writes(anomaly, history.prefix(known_at), oracle) if anomaly.relaxed else None
    if extended is not None:
        core = extended
        core_oracle = oracle
    if len(history) > MAX_SHORT_HISTORY:  # the rules have been run on it already
        oracle = oracle.with_model(dataclasses.replace(model, find_anomaly=None))
    is_long_counter = can_summarize(model) and len(core) > MAX_SHORT_HISTORY  # it is summarized later instead
    if not (is_long_counter or core_oracle.rejects(core)) or not is_first_failure(history, known_at, decision, oracle):
        return None
    if is_long_counter:
        example = Subhistory(anomaly.core, model)
    else:
        example = minimize(core, anomaly.blocked, core_oracle, core.operations[0] if len(core) > 1 else None)
    if example.blocked.call_rank != anomaly.blocked.call_rank:
        return None  # another operation contradicts the core, but not the whole history
    return Candidate(known_at, example, anomaly.sentence)


def _find_first_proof(
    history: History, blocked: int, anomaly: Anomaly, model: Model, meter: Meter
) -> tuple[int, Anomaly]:
    """Return the first operation whose return proves the anomaly, and the anomaly as it was known then.

    An update that was pending when the last operation of the anomaly returned may be known to have failed only later.
    Returns `blocked` and `anomaly` if none of the next MAX_LATER_RETURNS returns is found to prove it in time.
    """
    assert model.find_anomaly is not None, "it found this anomaly"
    returned = list_by_return(history)
    first = returned.index(history.place_of(anomaly.blocked))
    last = returned.index(blocked)
    for index in returned[first : min(last, first + MAX_LATER_RETURNS)]:
        if proven := model.find_anomaly(history.prefix(index).operations):
            return index, proven
        if not meter.read_clock():
            break
    return blocked, anomaly


def minimize_prefix(history: History, blocked: int, decision: Decision, oracle: Oracle) -> Candidate:
    """Find the shortest failing prefix, and minimize it. This applies to any history.

    A failing projection or suffix of the engine's prefix is tried first. If the shortest prefix is another one, the
    model's rules are tried on it before it is minimized.
    """
    if is_prefix_minimal(decision, oracle.model) or decision.rejected_only_a_part:
        is_cheap = len(history) <= MAX_SHORT_HISTORY and not decision.rejected_only_a_part
        example = _minimize_part(history.prefix(blocked), history.operations[blocked], oracle, is_cheap)
        if example is not None:
            return Candidate(blocked, example, _explain_subhistory(example, decision, oracle.model))
    known_at, decision = find_shortest_failing_prefix(history, blocked, decision, oracle)
    # The rules may name an anomaly in the new prefix.
    if known_at != blocked and (candidate := choose_by_rules(history, known_at, decision, oracle)):
        return candidate
    example = _minimize_whole(history.prefix(known_at), history.operations[known_at], decision, oracle)
    return Candidate(known_at, example, _explain_subhistory(example, decision, oracle.model))


def _minimize_part(prefix: History, blocked: Operation, oracle: Oracle, is_cheap: bool) -> Subhistory | None:
    """Minimize a failing projection or suffix, without searching the whole prefix. None if there is no such part.

    If `is_cheap`, no suffix is tried: searching the whole prefix then costs little, and gives a better result.
    """
    model = oracle.model
    if model.projections is not None:
        return _minimize_projection(prefix, blocked, oracle)
    if is_cheap or not model.overwrites:
        return None
    suffix, first_write = find_latest_failing_cut(prefix, blocked, model, oracle.rejects)
    return None if first_write is None else minimize(suffix, blocked, oracle, first_write)


def _minimize_whole(prefix: History, blocked: Operation, decision: Decision, oracle: Oracle) -> Subhistory:
    """Minimize a failing prefix, starting from the engine's core or from a projection if one of them is rejected.

    If the model's `with_gaps` variant rejects the prefix, that variant is used instead of either.
    """
    model = oracle.model
    gapped = model.with_gaps
    if gapped is not None:
        part = prefix.part([index for index, op in enumerate(prefix) if gapped.is_relevant(op)])
        gapped_oracle = oracle.with_model(gapped)
        if gapped_oracle.rejects(part):
            return minimize_freely(part, gapped_oracle)
    uses_core = bool(decision.core) and decision.anomaly is None and (model.single_value or len(decision.core) == 1)
    part = prefix.part(sorted(decision.core)) if uses_core else prefix
    if uses_core and not oracle.rejects(part):
        part = prefix
    if model.projections is not None and not uses_core and (example := _minimize_projection(prefix, blocked, oracle)):
        return example
    return minimize(part, blocked, oracle)


def _minimize_projection(prefix: History, blocked: Operation, oracle: Oracle) -> Subhistory | None:
    """Minimize the first rejected projection, trying those of the blocked operation first. None if there is none."""
    model = oracle.model
    projections = model.projections
    assert projections is not None, "the model has projections"
    names = dict.fromkeys([*projections.names(blocked), *(name for op in prefix for name in projections.names(op))])
    for name in names:
        if oracle.is_out_of_budget:
            break
        projected = [projections.project(name, op) for op in prefix]
        part = History([op for op in projected if op is not None], prefix.source)
        part_oracle = oracle.with_model(projections.model(name))
        if part_oracle.rejects(part):
            example = minimize(part, blocked, part_oracle)
            kept = {op.call_rank for op in example.operations}
            operations = [op for op in prefix if op.call_rank in kept]
            return example._replace(operations=operations, model=model.projected(name))
    return None


def _add_enabling_writes(anomaly: Anomaly, prefix: History, oracle: Oracle) -> History | None:
    """Return the anomaly's core plus the writes that enabled its cas, such that the model itself rejects it.

    Returns None if a few writes do not suffice. The core is then checked against the anomaly's `relaxed` model.
    """
    core = {op.call_rank: op for op in anomaly.core}
    dependent = anomaly.core[0]
    for _ in range(MAX_ENABLING_WRITES):
        part = History([core[rank] for rank in sorted(core)], prefix.source)
        rest = part.part([index for index, op in enumerate(part) if op.call_rank != anomaly.blocked.call_rank])
        if oracle.rejects(part) and not oracle.rejects(rest):
            return part
        producer = (
            _find_producer(dependent, prefix, core) if oracle.model.single_value and dependent.f == "cas" else None
        )
        if producer is None:
            return None
        core[producer.call_rank] = dependent = producer
    return None


def _find_producer(cas: Operation, prefix: History, known: Container[int]) -> Operation | None:
    """Return the last write, or else the last cas, that can have left the value that the cas replaced."""
    old = cas_argument(cas)[0]
    writes = []
    cas_writes = []
    for op in prefix:
        if op.call_rank < cas.return_rank and op.call_rank not in known and op.status != "fail":
            if op.f == "write" and op.value == old:
                writes.append(op)
            elif op.f == "cas" and cas_argument(op)[1] == old:
                cas_writes.append(op)
    candidates = writes or cas_writes
    return candidates[-1] if candidates else None


def _explain_subhistory(example: Subhistory, decision: Decision, model: Model) -> str:
    """Return the clause that explains a minimized counterexample, or "" if no explanation is known."""
    find_anomaly = example.model.find_anomaly
    anomaly = find_anomaly and find_anomaly(list(example.operations))
    if anomaly and len(anomaly.core) > 1:  # a subhistory cannot show that a value was never written
        return anomaly.sentence
    if model.with_gaps is not None:
        return _explain_version_conflict(example, model)
    from_search = decision.sentence if decision.core and decision.is_exhaustive else ""
    explanation = explain_contradiction(example.operations, example.model) or from_search
    if explanation.startswith(NEVER_WRITTEN_PREFIX) and example.first_write is not None:  # it may predate the cut
        value = explanation.removeprefix(NEVER_WRITTEN_PREFIX)
        return f", but nothing can have written {value} after {describe_operation(example.first_write)}"
    return explanation


def _explain_version_conflict(example: Subhistory, model: Model) -> str:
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
    repeated = f", but {describe_operation(blocked)}"
    if clause.startswith(f"{repeated} after "):
        clause = clause.removeprefix(repeated)
    if not clause.startswith((" ", ",")):  # a custom rule may return a whole sentence
        clause = f": {clause}"
    where = f" ({PurePath(source).name}:{blocked.line})" if blocked.line else ""
    return f"{describe_operation(blocked)}{key_phrase}{clause}{where}"
