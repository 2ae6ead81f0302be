"""Quick ways to reject a history, tried before a long search.

- The model's rules (`find_anomaly`) may name operations that contradict each other.
- An operation may be illegal in every reachable state.
- A part of the history may not be linearizable. Parts are made by deletions that preserve linearizability: each
  projection of the state, and each segment between two blind writes at which the history can be cut (see
  `blind_writes`).

The work is bounded, so that it is small compared with a hard search. Long histories are left to the search.
"""

from bisect import bisect_left
from collections.abc import Callable, Iterator

from splitbrain.checkers.budget import Meter, interruptible
from splitbrain.checkers.history import History
from splitbrain.checkers.history.columnar.columns import Columns
from splitbrain.checkers.history.operation import Operation
from splitbrain.checkers.history.values import exact_key
from splitbrain.checkers.linearizability.blind_writes import cut_at, find_cut_points
from splitbrain.checkers.linearizability.decision import Answer, Decision
from splitbrain.checkers.models import Illegal, Model

RULES = "rules"
PARTS = "parts"
WHY_RULES = "a few operations contradict each other, whatever else happened"
WHY_PARTS = "a part of the history has no linearization by itself"
MAX_TOTAL_OPERATIONS = 200_000  # in all projections, or in all segments
MAX_SEGMENT_OPERATIONS = 400
MAX_LOOKBACK = 100
FEW_STATES = 32
UNSATISFIABLE = ", which is illegal in every state that any order of the operations can reach"

Decide = Callable[[History, Model], Decision]


def reject_by_rules(history: History, model: Model) -> Decision | None:
    """Return a negative decision if the model's rules name operations that contradict each other, or None."""
    if model.find_anomaly is None:
        return None
    operations = list(history)
    anomaly = model.find_anomaly([op for op in interruptible(operations) if model.is_relevant(op)])
    if anomaly is None:
        return None
    calls = [op.call_rank for op in operations]
    core = [bisect_left(calls, op.call_rank) for op in interruptible(anomaly.core)]
    blocked = history.place_of(anomaly.blocked)
    return Decision(
        Answer.NOT_LINEARIZABLE,
        RULES,
        WHY_RULES,
        core=core,
        sentence=anomaly.sentence,
        blocked=blocked,
        core_model=anomaly.judge(model),
        anomaly=anomaly,
    )


def reject_by_parts(history: History, model: Model, decide: Decide, meter: Meter) -> Decision | None:
    """Return a negative decision if `decide` rejects a projection or a segment of the history in time, or None."""
    for part, part_model in _list_parts(history, model):
        if not meter.read_clock():
            return None
        decision = decide(part, part_model)
        if decision.answer is Answer.NOT_LINEARIZABLE:
            returned = [~code for code in part.columns.events if code < 0]
            last = part.operations[decision.blocked if decision.blocked >= 0 else returned[-1]]
            blocked = history.place_of(last)
            return Decision(Answer.NOT_LINEARIZABLE, PARTS, WHY_PARTS, blocked=blocked, rejected_only_a_part=True)
    return None


def _list_parts(history: History, model: Model) -> Iterator[tuple[History, Model]]:
    """Yield the projections and segments of the history, each with the model that applies to it."""
    if model.projections is not None:
        yield from _list_projections(history, model)
    if model.overwrites:
        for part in _list_segments(history, model):
            yield part, model


def _list_projections(history: History, model: Model) -> Iterator[tuple[History, Model]]:
    """Yield each projection of the history with its model, unless that is too much work."""
    projections = model.projections
    assert projections is not None, "the model has projections"
    relevant = [op for op in history if model.is_relevant(op)]
    names = dict.fromkeys(name for op in interruptible(relevant) for name in projections.names(op))
    if len(names) * len(relevant) > MAX_TOTAL_OPERATIONS:
        return
    for name in names:
        projected = [projections.project(name, op) for op in relevant]
        yield History([op for op in projected if op is not None], history.source), projections.model(name)


def _list_segments(history: History, model: Model) -> Iterator[History]:
    """Yield the segments of the history from each blind write to the next, the last segment first.

    Those above MAX_SEGMENT_OPERATIONS are skipped, and it stops after MAX_TOTAL_OPERATIONS in all.
    """
    operations = history.operations
    last = max(operations, key=lambda op: op.return_rank if op.returned else -1)
    cut_points = find_cut_points(history, last, model)
    indeterminate = [index for index, op in enumerate(operations) if not op.returned]
    work = 0
    for number in range(len(cut_points) - 1, -1, -1):
        index = cut_points[number]
        next_index = cut_points[number + 1] if number + 1 < len(cut_points) else None
        cut = last.return_rank if next_index is None else operations[next_index].return_rank
        end = bisect_left(operations, cut, key=lambda op: op.call_rank)
        recent = [n for n in range(max(0, index - MAX_LOOKBACK), index) if operations[n].returned]
        concurrent = {n for n in indeterminate if n < index} | {
            n for n in recent if _overlaps(operations[n], operations[index])
        }
        if end - index + len(concurrent) > MAX_SEGMENT_OPERATIONS:
            continue
        work += end - index + len(concurrent)
        if work > MAX_TOTAL_OPERATIONS:
            return
        part = History([operations[n] for n in (*sorted(concurrent), *range(index, end))], history.source)
        segment = part if next_index is None else part.prefix(part.place_of(operations[next_index]))
        yield cut_at(segment, segment.place_of(operations[index]), model)


def _overlaps(earlier: Operation, op: Operation) -> bool:
    """Return whether `earlier` had not yet returned when `op` was called."""
    return earlier.return_rank > op.call_rank


def find_unsatisfiable(columns: Columns, model: Model) -> int:
    """Return the index of the first completed operation that is illegal in every reachable state, or -1.

    This is sound, because the reachable states are computed as if every operation could happen at any time and any
    number of times.
    """
    unmet = {number: kind for number, kind in enumerate(interruptible(columns.kinds)) if model.is_relevant(kind)}
    if model.satisfiable is not None:
        is_satisfiable = model.satisfiable([*unmet.values()])
        unmet = {number: kind for number, kind in interruptible(unmet.items()) if not is_satisfiable(kind)}
    else:
        unmet = _find_never_legal(unmet, model)
    return next((~code for code in columns.events if code < 0 and columns.kind[~code] in unmet), -1) if unmet else -1


def _find_never_legal(kinds: dict[int, Operation], model: Model) -> dict[int, Operation]:
    """Return the kinds of operations that are illegal in every state reachable by them; none if states are many."""
    reached = {exact_key(model.initial)}
    waiting = [model.initial]
    unmet = dict(kinds)
    while waiting and unmet:
        state = waiting.pop()
        for number, kind in interruptible(kinds.items()):
            after = model.step(state, kind)
            if not isinstance(after, Illegal):
                unmet.pop(number, None)
                if (name := exact_key(after)) not in reached:
                    reached.add(name)
                    waiting.append(after)
                    if len(reached) > FEW_STATES:
                        return {}
    return unmet
