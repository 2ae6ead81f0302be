"""Turn a violation into a `Counterexample`: plain data of bounded size."""

from collections.abc import Sequence

import msgspec
from msgspec import UNSET

from splitbrain.checkers.history.display import UPDATES, has_result, shown
from splitbrain.checkers.history.display_times import Times
from splitbrain.checkers.history.operation import Operation
from splitbrain.checkers.history.values import plain
from splitbrain.checkers.linearizability.counterexample.partial_linearization import furthest
from splitbrain.checkers.linearizability.counterexample.value_graph import cycle, value_graph, with_writers
from splitbrain.checkers.linearizability.counterexample.violated_rule import broken_rule
from splitbrain.checkers.models import ModelError
from splitbrain.checkers.result import Counterexample, Precedence, Step, Violation, WindowOperation

MOST_STATES = 100
MOST_BYTES = 4_000  # of one value as JSON


def counterexample(violation: Violation) -> Counterexample:
    """Return the violation as data."""
    rows, times = violation.rows, Times(violation.window, violation.span)
    left_out = len(violation.window) - len(rows)
    rule, shape = broken_rule(violation)
    return Counterexample(
        rule=rule,
        shape=shape,
        sentence=violation.sentence,
        model=violation.judge.name,
        key=violation.key,
        blocked=window_operation(violation.blocked, times),
        window=[window_operation(one, times) for one in rows],
        left_out=left_out,
        shortest=violation.shortest,
        operations=len(violation.prefix),
        states=list(map(shown, violation.states[:MOST_STATES])),
        state_count=len(violation.states),
        order=[] if left_out else _order(violation, rows),
        cycle=_cycle(violation),
    )


def window_operation(operation: Operation, times: Times) -> WindowOperation:
    one = operation
    values = {"actual": one.actual}
    if one.value is not None or one.f in UPDATES:
        values["value"] = one.value
    if one.status == "ok" and has_result(one):
        values["result"] = one.result
    found = {name: plain(value) for name, value in values.items() if value is not UNSET}
    cut = tuple(name for name, value in found.items() if len(msgspec.json.encode(value)) > MOST_BYTES)
    return WindowOperation(
        text=str(one),
        when=times.when(one),
        process=one.process,
        f=str(one.f),
        key=one.key,
        status=one.status,
        error=one.error,
        version=one.version,
        **{name: shown(values[name]) if name in cut else value for name, value in found.items()},
        cut=cut,
        call_time=one.call_time,
        return_time=one.return_time,
        line=one.line,
        return_line=one.return_line,
        call_rank=one.call_rank,
        return_rank=one.return_rank if one.returned else None,
    )


def _order(violation: Violation, rows: Sequence[Operation]) -> list[Step]:
    """Return a longest legal order of some of the operations; [] if the model fails in states that it never met."""
    place = {one.call_rank: number for number, one in enumerate(rows)}
    try:
        found = furthest(violation.window, violation.judge)
    except ModelError:
        return []
    return [Step(place[one.operation.call_rank], shown(one.state)) for one in found]


def _cycle(violation: Violation) -> list[Precedence]:
    """Return the cycle of values that would each have to precede the next, for registers of unique values."""
    graph = value_graph(with_writers(violation.window, violation.prefix, violation.judge), violation.judge)
    edges = cycle(graph) if graph is not None else ()
    return [Precedence(edge.before, edge.after, str(edge)) for edge in edges]
