"""Turn a violation into a `Counterexample`: plain data of bounded size.

As in Porcupine, it includes a longest partial linearization, which shows how far the history can be explained.
"""

from collections.abc import Sequence
from typing import NamedTuple

import msgspec
from msgspec import UNSET

from splitbrain.checkers.anomalies.signature import find_violated_rule
from splitbrain.checkers.history.display import ERASE, UPDATES, format_value, has_result
from splitbrain.checkers.history.operation import Operation
from splitbrain.checkers.history.times import TimeFormatter
from splitbrain.checkers.history.values import to_json_value
from splitbrain.checkers.linearizability.counterexample.precedence import (
    Edge,
    add_writers,
    build_value_graph,
    find_cited_writers,
    find_shortest_cycle,
)
from splitbrain.checkers.models import ModelError
from splitbrain.checkers.models.model import ILLEGAL, Model, State
from splitbrain.checkers.violation import Counterexample, Precedence, Step, Violation, WindowOperation

MAX_STATES = 100
MAX_VALUE_BYTES = 4_000  # as JSON

MAX_STEPS = 20_000


def serialize_violation(violation: Violation) -> Counterexample:
    """Return the violation as the data that is stored in results and drawn in reports."""
    rows = violation.rows
    times = TimeFormatter(violation.window, violation.span)
    left_out = len(violation.window) - len(rows)
    rule, shape = find_violated_rule(violation)
    cycle = _find_cycle(violation)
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
        cycle=[Precedence(edge.before, edge.after, str(edge)) for edge in cycle],
        writers=[] if left_out else [serialize_operation(op, times) for op in find_cited_writers(rows, cycle)],
    )


def serialize_operation(op: Operation, times: TimeFormatter) -> WindowOperation:
    """Return an operation as plain data. Values above MAX_VALUE_BYTES are replaced by abbreviated strings."""
    f = ERASE if op.recorded_as == ERASE else str(op.f)
    values = {"actual": op.actual}
    if op.value is not None or f in UPDATES:
        values["value"] = op.value
    if op.status == "ok" and has_result(op):
        values["result"] = op.result
    plain_values = {name: to_json_value(value) for name, value in values.items() if value is not UNSET}
    cut = tuple(name for name, value in plain_values.items() if len(msgspec.json.encode(value)) > MAX_VALUE_BYTES)
    return WindowOperation(
        text=str(op),
        when=times.when(op),
        process=op.process,
        f=f,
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
        steps = _find_longest_partial_linearization(violation.window, violation.blocked, violation.judge)
    except ModelError:
        return []
    return [Step(row_of[step.operation.call_rank], format_value(step.state)) for step in steps]


def _find_cycle(violation: Violation) -> list[Edge]:
    """Return the cycle of values that would each have to precede the next, for registers of unique values."""
    graph = build_value_graph(add_writers(violation.window, violation.prefix, violation.judge), violation.judge)
    return find_shortest_cycle(graph) if graph is not None else []


class LinearizedOperation(NamedTuple):
    """An operation of a partial linearization, and the state after it."""

    operation: Operation
    state: State


class _Branch(NamedTuple):
    remaining: frozenset[int]
    state: State
    order: tuple[LinearizedOperation, ...]


def _find_longest_partial_linearization(
    operations: Sequence[Operation], blocked: Operation, model: Model, max_steps: int = MAX_STEPS
) -> tuple[LinearizedOperation, ...]:
    """Return a longest legal order of other operations that `blocked` cannot follow, with the state after each.

    The order respects real time. Completed operations count before indeterminate ones, which need not take effect.
    This is exact for counterexamples of the usual size. Otherwise it is the longest order found in `max_steps` steps.
    """
    relevant = [op for op in operations if model.is_relevant(op)]
    best: tuple[LinearizedOperation, ...] = ()
    stack = [_Branch(frozenset(range(len(relevant))), model.initial, ())]
    seen = set()
    steps = 0
    while stack and steps < max_steps:
        branch = stack.pop()
        if (branch.remaining, branch.state) in seen:
            continue
        seen.add((branch.remaining, branch.state))
        if _measure_order(branch.order) > _measure_order(best) and model.step(branch.state, blocked) is ILLEGAL:
            best = branch.order
        earliest_return = min((relevant[index].return_rank for index in branch.remaining), default=0)
        for index in sorted(branch.remaining, key=lambda index: -relevant[index].call_rank):
            op = relevant[index]
            if op.call_rank > earliest_return or op.call_rank == blocked.call_rank:
                continue
            steps += 1
            state = model.step(branch.state, op)
            if state is not ILLEGAL:
                stack.append(
                    _Branch(branch.remaining - {index}, state, (*branch.order, LinearizedOperation(op, state)))
                )
    return best


def _measure_order(order: Sequence[LinearizedOperation]) -> tuple[int, int]:
    """Return the number of completed operations in the order, and the number of all."""
    return sum(step.operation.returned for step in order), len(order)
