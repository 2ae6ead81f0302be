"""Turn a violation into a `Counterexample`: plain data of bounded size."""

from collections.abc import Sequence

import msgspec
from msgspec import UNSET

from splitbrain.checkers.anomalies.violation_signature import find_violated_rule
from splitbrain.checkers.history.display import UPDATES, format_value, has_result
from splitbrain.checkers.history.display_times import TimeFormatter
from splitbrain.checkers.history.hashable_values import to_json_value
from splitbrain.checkers.history.operation import Operation
from splitbrain.checkers.linearizability.counterexample.partial_linearization import find_longest_partial_linearization
from splitbrain.checkers.linearizability.counterexample.value_precedence_graph import (
    add_writers,
    build_value_graph,
    find_shortest_cycle,
)
from splitbrain.checkers.models import ModelError
from splitbrain.checkers.violation import Counterexample, Precedence, Step, Violation, WindowOperation

MAX_STATES = 100
MAX_VALUE_BYTES = 4_000  # as JSON


def serialize_violation(violation: Violation) -> Counterexample:
    """Return the violation as the data that is stored in results and drawn in reports."""
    rows, times = violation.rows, TimeFormatter(violation.window, violation.span)
    left_out = len(violation.window) - len(rows)
    rule, shape = find_violated_rule(violation)
    return Counterexample(
        rule=rule,
        shape=shape,
        sentence=violation.sentence,
        model=violation.judge.name,
        key=violation.key,
        blocked=serialize_operation(violation.blocked, times),
        window=[serialize_operation(op, times) for op in rows],
        left_out=left_out,
        shortest=violation.shortest,
        operations=len(violation.prefix),
        states=list(map(format_value, violation.states[:MAX_STATES])),
        state_count=len(violation.states),
        order=[] if left_out else _serialize_partial_order(violation, rows),
        cycle=_serialize_cycle(violation),
    )


def serialize_operation(op: Operation, times: TimeFormatter) -> WindowOperation:
    """Return an operation as plain data. Values above MAX_VALUE_BYTES are replaced by abbreviated strings."""
    values = {"actual": op.actual}
    if op.value is not None or op.f in UPDATES:
        values["value"] = op.value
    if op.status == "ok" and has_result(op):
        values["result"] = op.result
    plain_values = {name: to_json_value(value) for name, value in values.items() if value is not UNSET}
    cut = tuple(name for name, value in plain_values.items() if len(msgspec.json.encode(value)) > MAX_VALUE_BYTES)
    return WindowOperation(
        text=str(op),
        when=times.when(op),
        process=op.process,
        f=str(op.f),
        key=op.key,
        status=op.status,
        error=op.error,
        version=op.version,
        **{name: format_value(values[name]) if name in cut else value for name, value in plain_values.items()},
        cut=cut,
        call_time=op.call_time,
        return_time=op.return_time,
        line=op.line,
        return_line=op.return_line,
        call_rank=op.call_rank,
        return_rank=op.return_rank if op.returned else None,
    )


def _serialize_partial_order(violation: Violation, rows: Sequence[Operation]) -> list[Step]:
    """Return a longest partial linearization; [] if the model fails in a state that the check never reached."""
    row_of = {op.call_rank: number for number, op in enumerate(rows)}
    try:
        steps = find_longest_partial_linearization(violation.window, violation.blocked, violation.judge)
    except ModelError:
        return []
    return [Step(row_of[step.operation.call_rank], format_value(step.state)) for step in steps]


def _serialize_cycle(violation: Violation) -> list[Precedence]:
    """Return the cycle of values that would each have to precede the next, for registers of unique values."""
    graph = build_value_graph(add_writers(violation.window, violation.prefix, violation.judge), violation.judge)
    edges = find_shortest_cycle(graph) if graph is not None else ()
    return [Precedence(edge.before, edge.after, str(edge)) for edge in edges]
