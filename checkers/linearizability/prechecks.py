"""Quick refutations, tried before a search goes on for long.

- The rules of the model may name operations that contradict each other.
- An operation may be legal in no state that any order can reach.
- A part of the history may have no linearization by itself. Parts are made by deletions that keep a linearizable
  history linearizable: the projections of the state, one after the other; and each stretch between two blind writes
  at which the history can be cut (`checkers.linearizability.cuts`).

The effort is bounded, so that it is small compared with a hard search. Long histories are left to the search.
"""

from bisect import bisect_left
from collections.abc import Callable, Iterator

from splitbrain.checkers.budget import Meter, paced
from splitbrain.checkers.history import History
from splitbrain.checkers.history.columnar.columns import Columns
from splitbrain.checkers.history.operation import Operation
from splitbrain.checkers.history.values import exact_key
from splitbrain.checkers.linearizability.cuts import beginning_at, starts
from splitbrain.checkers.linearizability.decision import Answer, Decision
from splitbrain.checkers.models import Illegal, Model

RULES, PARTS = "rules", "parts"
CONTRADICTED = "a few operations contradict each other, whatever else happened"
PART_REFUTED = "a part of the history has no linearization by itself"
MOST_WORK = 200_000  # operations in all projections, or in all stretches
LONGEST_STRETCH, FARTHEST_BACK = 400, 100
FEW_STATES = 32
UNSATISFIABLE = ", which is illegal in every state that any order of the operations can reach"

Decide = Callable[[History, Model], Decision]


def by_rules(history: History, model: Model) -> Decision | None:
    """Return a refutation if the rules of the model name operations that contradict each other, or None."""
    if model.find_anomaly is None:
        return None
    operations = list(history)
    found = model.find_anomaly([one for one in paced(operations) if model.is_relevant(one)])
    if found is None:
        return None
    calls = [one.call_rank for one in operations]
    core = [bisect_left(calls, one.call_rank) for one in paced(found.core)]
    blocked = history.place_of(found.blocked)
    return Decision(
        Answer.REFUTED,
        RULES,
        CONTRADICTED,
        core=core,
        sentence=found.sentence,
        blocked=blocked,
        judge=found.judge(model),
        anomaly=found,
    )


def by_parts(history: History, model: Model, decide: Decide, meter: Meter) -> Decision | None:
    """Return a refutation if a part of the history is refuted within the time of the meter, or None."""
    for part, judge in _parts(history, model):
        if not meter.read_clock():
            return None
        found = decide(part, judge)
        if found.answer is Answer.REFUTED:
            returned = [~code for code in part.columns.events if code < 0]
            last = part.operations[found.blocked if found.blocked >= 0 else returned[-1]]
            return Decision(Answer.REFUTED, PARTS, PART_REFUTED, blocked=history.place_of(last))
    return None


def _parts(history: History, model: Model) -> Iterator[tuple[History, Model]]:
    if model.projections is not None:
        yield from _projected(history, model)
    if model.overwrites:
        for part in _stretches(history, model):
            yield part, model


def _projected(history: History, model: Model) -> Iterator[tuple[History, Model]]:
    """Yield each projection of the history with its model, unless that is too much work."""
    projections = model.projections
    assert projections is not None, "the model has projections"
    relevant = [one for one in history if model.is_relevant(one)]
    names = dict.fromkeys(name for one in paced(relevant) for name in projections.names(one))
    if len(names) * len(relevant) > MOST_WORK:
        return
    for name in names:
        seen = [projections.project(name, one) for one in relevant]
        yield History([one for one in seen if one is not None], history.source), projections.model(name)


def _stretches(history: History, model: Model) -> Iterator[History]:
    """Yield the history from each blind write to the next, the last one first."""
    operations = history.operations
    last = max(operations, key=lambda one: one.return_rank if one.returned else -1)
    places = starts(history, last, model)
    crashed = [place for place, one in enumerate(operations) if not one.returned]
    work = 0
    for number in range(len(places) - 1, -1, -1):
        place = places[number]
        next_place = places[number + 1] if number + 1 < len(places) else None
        cut = last.return_rank if next_place is None else operations[next_place].return_rank
        end = bisect_left(operations, cut, key=lambda one: one.call_rank)
        back = [n for n in range(max(0, place - FARTHEST_BACK), place) if operations[n].returned]
        far = {n for n in crashed if n < place} | {n for n in back if _overlap(operations[n], operations[place])}
        if end - place + len(far) > LONGEST_STRETCH:
            continue
        work += end - place + len(far)
        if work > MOST_WORK:
            return
        part = History([operations[n] for n in (*sorted(far), *range(place, end))], history.source)
        shown = part if next_place is None else part.prefix(part.place_of(operations[next_place]))
        yield beginning_at(shown, shown.place_of(operations[place]), model)


def _overlap(earlier: Operation, one: Operation) -> bool:
    return earlier.return_rank > one.call_rank


def first_unsatisfiable(columns: Columns, model: Model) -> int:
    """Return the first operation to return that is legal in no reachable state, or -1 if none is known.

    Sound, since every operation is assumed to take place at any time and as often as it likes.
    """
    unmet = {number: kind for number, kind in enumerate(paced(columns.kinds)) if model.is_relevant(kind)}
    if model.satisfiable is not None:
        fits = model.satisfiable([*unmet.values()])
        unmet = {number: kind for number, kind in paced(unmet.items()) if not fits(kind)}
    else:
        unmet = _never_legal(unmet, model)
    return next((~code for code in columns.events if code < 0 and columns.kind[~code] in unmet), -1) if unmet else -1


def _never_legal(kinds: dict[int, Operation], model: Model) -> dict[int, Operation]:
    """Return the kinds that are legal in no state that they can reach; none if there are many states."""
    reached, waiting, unmet = {exact_key(model.initial)}, [model.initial], dict(kinds)
    while waiting and unmet:
        state = waiting.pop()
        for number, kind in paced(kinds.items()):
            after = model.step(state, kind)
            if not isinstance(after, Illegal):
                unmet.pop(number, None)
                if (name := exact_key(after)) not in reached:
                    reached.add(name)
                    waiting.append(after)
                    if len(reached) > FEW_STATES:
                        return {}
    return unmet
