"""The `drain` operation that ends Jepsen's queue tests: a client dequeues until the queue is empty.

A drain is not atomic, so it is checked as a series of dequeues, whose individual times are unknown. If no other
operation on the key was called or returned during the drain, the times do not matter, and the dequeues are sequential.
Otherwise each dequeue spans the whole drain.
"""

from bisect import bisect_right
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from operator import attrgetter

from msgspec.structs import replace

from splitbrain.checkers.history import NEVER, History, Key, Operation
from splitbrain.checkers.history.columnar.columns import LazyOperations
from splitbrain.checkers.history.display import format_value
from splitbrain.checkers.models.model import Model, ModelError
from splitbrain.checkers.models.replies.normalize import normalize_replies, operation_names

DRAIN = "drain"
Span = tuple[tuple[int, int], tuple[int, int], Operation]
END_DELAYS = (NEVER, 0, 1, 2, 3, 4, 6, 9)  # events between the enqueue of a drain's last value and its empty dequeue


def normalize_drains(history: History, model: Model) -> History:
    """Return the normalized history of a queue, in which a drain is a series of dequeues. Raises ModelError."""
    history = normalize_replies(history, model)
    has_drains = DRAIN in operation_names(history) - model.operations and "dequeue" in model.operations
    return _expand_drains(history, _size_upper_bound(model.initial)) if has_drains else history


def _size_upper_bound(state: object) -> int:
    """Return an upper bound on the number of values in the state of any kind of queue."""
    return max(1, sum(map(_size_upper_bound, state))) if isinstance(state, tuple | frozenset) else 1


def _expand_drains(history: History, initial_size: int) -> History:
    """Return the history with each drain replaced by dequeues. The queue starts with at most `initial_size` values."""
    ranks: dict[Key, list[int]] = defaultdict(list)
    remaining: Counter[Key] = Counter(dict.fromkeys(history.columns.keys, initial_size))
    for op in history:
        ranks[op.key] += op.call_rank, op.return_rank
        remaining[op.key] += op.status != "fail" if op.f == "enqueue" else -len(list_dequeued_values(op, history))
    for key_ranks in ranks.values():
        key_ranks.sort()
    spans: list[Span] = []
    for op in history:
        if op.f != DRAIN:
            spans.append(((op.call_rank, 0), (op.return_rank, 0), op))
        elif op.status != "fail":
            # The first indeterminate drain may have removed every undelivered value, so later ones need none.
            results = [*list_dequeued_values(op, history), None] if op.returned else [None] * remaining.pop(op.key, 0)
            is_alone = op.returned and ranks[op.key][bisect_right(ranks[op.key], op.call_rank)] == op.return_rank
            is_sequential = is_alone and not isinstance(op.result, frozenset)
            for index, result in enumerate(results):
                dequeue = replace(op, f="dequeue", value=None, result=result, echoed=False, recorded_as=DRAIN)
                completion = op.call_rank if is_sequential else op.return_rank, 2 * index + 1
                spans.append(((op.call_rank, 2 * index), completion, dequeue))
    return _rank_spans(spans, history)


def _rank_spans(spans: list[Span], history: History) -> History:
    """Build a history from (call, return, operation) spans, assigning ranks in the order of the endpoints."""
    spans.sort(key=lambda span: span[0])
    endpoints = sorted(endpoint for call, completion, _ in spans for endpoint in (call, completion))
    rank = {endpoint: NEVER if endpoint[0] == NEVER else number for number, endpoint in enumerate(endpoints)}
    operations = [replace(op, call_rank=rank[call], return_rank=rank[completion]) for call, completion, op in spans]
    return History(operations, history.source, note=history.note)


def list_dequeued_values(op: Operation, history: History) -> list[object]:
    """Return the values that a dequeue or drain returned. Raises ModelError if a drain's result is not a collection."""
    if op.status != "ok" or op.result is None:
        return []
    if op.f != DRAIN:
        return [op.result]
    if not isinstance(op.result, tuple | frozenset):
        raise ModelError(f"{history.where(op)}: drain returned {format_value(op.result)}; expected a list of values")
    return list(op.result) if isinstance(op.result, tuple) else sorted(op.result, key=repr)


def _drain_id(op: Operation) -> object:
    """Return an identifier shared by the dequeues of one completed drain, or None for any other operation."""
    return (op.line, op.call_index, op.process, op.call_time) if op.recorded_as == DRAIN and op.returned else None


def question_drain_order(history: History, model: Model, witness: Iterable[Operation]) -> str:
    """Return a question about the first drain whose dequeues the witness reorders, or "" if there is none."""
    operations = history.operations
    has_order = "unordered-queue" not in (model.name, model.datatype)
    if isinstance(operations, LazyOperations) or DRAIN not in map(attrgetter("recorded_as"), operations):
        return ""
    if (dequeue := next(_find_reordered_dequeues(witness, has_order), None)) is None:
        return ""
    values = "its values in this order" if has_order else "its values"
    claim = f"got {values} before it found the queue empty"
    problem = f"this drain overlaps other operations, and it was not confirmed that it {claim}"
    return f"{history.where(dequeue)}: {problem}; record each dequeue"


def _find_reordered_dequeues(witness: Iterable[Operation], has_order: bool) -> Iterator[Operation]:
    """Yield the dequeues that the witness puts after their drain's end or, if `has_order`, after a later value."""
    latest: dict[object, int] = {}
    for op in witness:
        if drain := _drain_id(op):
            if op.call_rank < latest.get(drain, -1):
                yield op
            if has_order or op.result is None:
                latest[drain] = op.call_rank


def stricter_drain_histories(history: History) -> Iterator[History]:
    """Yield stricter histories, in which each drain dequeues all its values before it finds the queue empty."""
    enqueued = {(op.key, op.value): op.call_rank for op in history if op.f == "enqueue"}
    drains: dict[object, list[Operation]] = defaultdict(list)
    for op in history:
        drains[_drain_id(op)].append(op)
    others = drains.pop(None, [])
    for delay in END_DELAYS:
        spans: list[Span] = [((op.call_rank, 0), (op.return_rank, 0), op) for op in others]
        for *values, end in drains.values():
            ready = max([end.call_rank, *(enqueued.get((op.key, op.result), 0) for op in values)])
            cut = min(ready + delay, end.return_rank - 1)
            for op in values:
                spans.append(((op.call_rank, 0), min((op.return_rank, 0), (cut, len(spans) + 1)), op))
            spans.append(((cut, len(spans) + 1), (end.return_rank, 0), end))
        yield _rank_spans(spans, history)
