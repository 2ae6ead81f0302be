"""At-least-once delivery, as in Jepsen's `checker/total-queue`: what goes in must come out, and nothing else may.

Jepsen's checker assumes that the queue was drained, and that indeterminate dequeues removed nothing. Where the history
does not show that, a missing value makes the verdict unknown instead of invalid.
"""

from collections import Counter
from collections.abc import Iterator, Sequence

from splitbrain.checkers.budget import interruptible
from splitbrain.checkers.history import History, Key, Operation
from splitbrain.checkers.history.display import format_value, format_values
from splitbrain.checkers.models import Model, ModelError
from splitbrain.checkers.models.anomaly_names import AnomalyName
from splitbrain.checkers.models.replies.drains import DRAIN, list_dequeued_values
from splitbrain.checkers.properties.findings import Contradiction, Finding, Undecided, require_written_type


def find_violations(history: History, model: Model) -> Iterator[Finding]:
    """Yield a finding for each queue that is not known to have delivered exactly the values that it was given."""
    if not history:
        return
    for part in history.by_key():
        if finding := _check_queue(part, history):
            yield finding


def _check_queue(history: History, whole: History) -> Finding | None:
    key = history.columns.keys[0]
    operations = list(history)
    enqueues = [op for op in operations if op.f == "enqueue"]
    removals = [op for op in operations if op.f != "enqueue"]
    if null := next((op for op in enqueues if op.value is None), None):
        raise ModelError(f"{history.where(null)}: enqueue of null, which stands for an empty queue; use another value")
    attempted = {op.value for op in enqueues}
    deliveries = Counter[object]()
    for op in interruptible(removals):
        for value in list_dequeued_values(op, history):
            if value not in attempted:
                _refuse_other_encoding(whole, op, value, attempted)
                sentence = f"process {op.process} dequeued {format_value(value)}, which no process tried to enqueue"
                return Contradiction(key, AnomalyName.UNEXPECTED_VALUE, sentence, op)
            deliveries[value] += 1
    # Equal values cannot be told apart, so the earliest enqueues count as the delivered ones.
    undelivered = []
    for op in interruptible(sorted((op for op in enqueues if op.status == "ok"), key=lambda op: op.return_rank)):
        deliveries[op.value] -= 1
        if deliveries[op.value] < 0:
            undelivered.append(op)
    return _judge_undelivered(key, undelivered, removals) if undelivered else None


def _refuse_other_encoding(history: History, op: Operation, value: object, attempted: set[object]) -> None:
    """Raise ModelError if the unexpected value may be a batch of values, or a value that the client did not convert."""
    if isinstance(value, tuple | frozenset) and attempted.issuperset(value):
        problem = f"{op.f} returned {format_value(value)}, which may be a batch, but was not enqueued"
        raise ModelError(f"{history.where(op)}: {problem}; record one dequeue for each value, and null for none")
    written = (other.value for other in history if other.f == "enqueue")
    returned = (value for other in history if other.f != "enqueue" for value in list_dequeued_values(other, history))
    require_written_type(history, op, value, written, returned)


def _judge_undelivered(key: Key, undelivered: Sequence[Operation], removals: Sequence[Operation]) -> Finding:
    """Return whether these enqueues prove a loss, or why their values may not be lost."""
    end = _find_end(removals)
    missing = [op for op in undelivered if end is not None and op.return_rank < end.call_rank]
    if end is None or not missing:
        reason = f"no operation found the queue empty after [{undelivered[0]}] had completed, so it may still be there"
        return Undecided(key, reason, lacks_operations=True)
    indeterminate = [op for op in removals if op.status == "info"]
    drain = next((op for op in indeterminate if op.f == DRAIN), None)
    values = format_values(op.value for op in missing)
    if drain is not None or len(missing) <= len(indeterminate):
        taker = drain or indeterminate[0]
        reason = f"no process received {values}, which indeterminate operations such as [{taker}] explain"
        return Undecided(key, reason, lacks_operations=True)
    count = len(indeterminate)
    caveat = f", and indeterminate dequeues can have taken only {count}" if count else ""
    sentence = f"process {end.process} emptied the queue, but no process received {values}{caveat}: a lost element"
    return Contradiction(key, AnomalyName.LOST_ELEMENT, sentence, end, [*missing[: count + 1], *indeterminate])


def _find_end(removals: Sequence[Operation]) -> Operation | None:
    """Return the last drain or empty dequeue, unless a later dequeue returned a value after all."""
    successful = [op for op in removals if op.status == "ok"]
    end = next((op for op in reversed(successful) if op.f == DRAIN or op.result is None), None)
    return None if end is None or successful[-1].call_rank > end.return_rank else end
