"""Add the writes that enabled a cas to a counterexample. Without them, a reader would wonder why it succeeded."""

from collections.abc import Container

from splitbrain.checkers.history import History, Operation
from splitbrain.checkers.linearizability.counterexample.minimize import Oracle
from splitbrain.checkers.models import cas_argument
from splitbrain.checkers.models.model import Anomaly

MAX_ENABLING_WRITES = 6  # updates that are traced back from a cas


def add_enabling_writes(anomaly: Anomaly, prefix: History, oracle: Oracle) -> History | None:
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
    writes, cas_writes = [], []
    for op in prefix:
        if op.call_rank < cas.return_rank and op.call_rank not in known and op.status != "fail":
            if op.f == "write" and op.value == old:
                writes.append(op)
            elif op.f == "cas" and cas_argument(op)[1] == old:
                cas_writes.append(op)
    candidates = writes or cas_writes
    return candidates[-1] if candidates else None
