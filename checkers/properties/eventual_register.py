"""Eventually consistent registers. Of several updates that may have taken effect, any may win, whatever their order."""

from collections.abc import Iterator, Sequence

from splitbrain.checkers.history import History, Operation
from splitbrain.checkers.history.display import format_value
from splitbrain.checkers.history.phrases import describe_operation
from splitbrain.checkers.models import Model
from splitbrain.checkers.models.anomaly_names import AnomalyName
from splitbrain.checkers.models.register import is_update, require_cas_pairs, value_after
from splitbrain.checkers.models.replies.types import ReplySurvey
from splitbrain.checkers.properties.convergence import Replicated, check_final_reads, is_delete
from splitbrain.checkers.properties.findings import Caveat, Contradiction, Finding
from splitbrain.checkers.properties.unwritten import find_unwritten_values, report_unwritten_value


def find_violations(history: History, model: Model) -> Iterator[Finding | Caveat]:
    """Yield each damaged value, and then what the final reads and all other reads of the other registers show."""
    require_cas_pairs(history)
    survey = ReplySurvey(history, model)
    damaged_keys = set()
    for op in history:
        if not is_update(op) and (damage := survey.find_damage(value_after(op))) is not None:
            sentence = f"process {op.process} found that {damage}: a damaged value"
            yield Contradiction(op.key, AnomalyName.DAMAGED_VALUE, sentence, op)
            damaged_keys.add(op.key)
    if damaged_keys:
        history = history.part([index for index, op in enumerate(history) if op.key not in damaged_keys])
    yield from check_final_reads(history, model, _find_contradictions)
    yield from find_unwritten_values(history, model)


def _find_contradictions(subject: Replicated) -> Iterator[Contradiction]:
    """Yield the final reads that are wrong by themselves, or else one that differs from another."""
    updates = [op for op in subject.updates if is_update(op)]
    wrong = list(_find_wrong_reads(subject, updates))
    yield from wrong or _find_divergence(subject, updates)


def _find_wrong_reads(subject: Replicated, updates: Sequence[Operation]) -> Iterator[Contradiction]:
    values = set(map(value_after, updates))
    acknowledged = [op for op in updates if op.status == "ok"]
    writes = [op for op in updates if not is_delete(op)]
    erases = [op for op in updates if is_delete(op)]
    # Reading the initial value does not show that a write had arrived.
    telling = values - {None, subject.model.initial}
    deletion = subject.prove_deletion(writes, erases, lambda read: read.result in telling)

    for read in subject.final:
        finding = _describe_read(read)
        if read.result not in values and read.result != subject.model.initial:
            opening = f"the final read of process {read.process} is"
            yield report_unwritten_value(subject.history, subject.updates, read, opening)
        elif deletion and read.result is not None:
            cause = f"process {deletion[-1].process} had read the only write and then erased it"
            sentence = f"{finding}, although {cause}: a resurrected value"
            yield Contradiction(read.key, AnomalyName.RESURRECTED_VALUE, sentence, read, deletion)
        elif read.result not in values and acknowledged:
            sentence = f"{finding}, although {describe_operation(acknowledged[-1])}: a lost write"
            yield Contradiction(read.key, AnomalyName.LOST_WRITE, sentence, read, acknowledged[-1:])


def _find_divergence(subject: Replicated, updates: Sequence[Operation]) -> Iterator[Contradiction]:
    indeterminate = {value_after(op) for op in updates if op.status == "info"}
    if dissent := subject.find_dissent(value_after, indeterminate):
        read, other = dissent
        sources = {value_after(op): op for op in updates if value_after(op) in (read.result, other.result)}
        sentence = f"{_describe_read(read)}, but {_describe_read(other)}: diverged replicas"
        yield Contradiction(read.key, AnomalyName.DIVERGED_REPLICAS, sentence, read, [*sources.values(), other])


def _describe_read(read: Operation) -> str:
    return f"the final read of process {read.process} is {format_value(read.result)}"
