"""The updates that enabled the cas in a window, without which a reader would wonder how it could succeed."""

from collections.abc import Container

from splitbrain.checkers.history import History, Operation
from splitbrain.checkers.linearizability.counterexample.minimize import Refuter
from splitbrain.checkers.models import cas_argument
from splitbrain.checkers.models.model import Anomaly

MOST_GROUNDS = 6  # updates that are traced back from a cas


def with_grounds(anomaly: Anomaly, shown: History, refuted: Refuter) -> History | None:
    """Return the core with the updates that enabled its cas, such that the model itself rejects it.

    Returns None if a few do not suffice. The core is then judged by the `relaxed` model.
    """
    core = {one.call_rank: one for one in anomaly.core}
    needs = anomaly.core[0]
    for _ in range(MOST_GROUNDS):
        part = History([core[rank] for rank in sorted(core)], shown.source)
        rest = part.part([place for place, one in enumerate(part) if one.call_rank != anomaly.blocked.call_rank])
        if refuted(part) and not refuted(rest):
            return part
        found = _producer(needs, shown, core) if refuted.model.single_value and needs.f == "cas" else None
        if found is None:
            return None
        core[found.call_rank] = needs = found
    return None


def _producer(cas: Operation, shown: History, known: Container[int]) -> Operation | None:
    """Return the last write, or else the last cas, that can have left the value that the cas replaced."""
    old = cas_argument(cas)[0]
    writes, others = [], []
    for one in shown:
        if one.call_rank < cas.return_rank and one.call_rank not in known and one.status != "fail":
            if one.f == "write" and one.value == old:
                writes.append(one)
            elif one.f == "cas" and cas_argument(one)[1] == old:
                others.append(one)
    found = writes or others
    return found[-1] if found else None
