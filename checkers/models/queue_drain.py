"""`drain`, with which Jepsen's queue tests end: a client dequeues until nothing is left, and reports what it got.

It is not atomic, so it is checked as those dequeues. When each took place is not known. If nothing else began or ended
meanwhile, that does not matter, and they follow each other. Otherwise each lasts as long as the whole drain.
"""

from bisect import bisect_right
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from splitbrain.checkers.history import NEVER, History, Key, Operation
from splitbrain.checkers.history.display import shown
from splitbrain.checkers.models.model import ModelError

DRAIN = "drain"
Span = tuple[tuple[int, int], tuple[int, int], Operation]
DELAYS = (NEVER, 0, 1, 2, 3, 4, 6, 9)  # events from the enqueue of a drain's last value until it finds nothing


def as_dequeues(history: History, held: int) -> History:
    """Return the history with dequeues instead of drains. At most `held` values were there at first."""
    ranks: dict[Key, list[int]] = defaultdict(list)
    left: Counter[Key] = Counter(dict.fromkeys(history.columns.keys, held))
    for one in history:
        ranks[one.key] += one.call_rank, one.return_rank
        left[one.key] += one.status != "fail" if one.f == "enqueue" else -len(_delivered(one, history))
    for its in ranks.values():
        its.sort()
    found: list[Span] = []
    for one in history:
        if one.f != DRAIN:
            found.append(((one.call_rank, 0), (one.return_rank, 0), one))
        elif one.status != "fail":
            # The first drain without an answer may have taken all that nobody got, so that no other one has to.
            results = [*_delivered(one, history), None] if one.returned else [None] * left.pop(one.key, 0)
            is_alone = one.returned and ranks[one.key][bisect_right(ranks[one.key], one.call_rank)] == one.return_rank
            in_turn = is_alone and not isinstance(one.result, frozenset)
            for place, result in enumerate(results):
                dequeue = replace(one, f="dequeue", value=None, result=result, echoed=False, recorded_as=DRAIN)
                back = one.call_rank if in_turn else one.return_rank, 2 * place + 1
                found.append(((one.call_rank, 2 * place), back, dequeue))
    return _ranked(found, history)


def _ranked(found: list[Span], history: History) -> History:
    found.sort(key=lambda span: span[0])
    moments = sorted(moment for call, back, _ in found for moment in (call, back))
    rank = {moment: NEVER if moment[0] == NEVER else number for number, moment in enumerate(moments)}
    operations = [replace(one, call_rank=rank[call], return_rank=rank[back]) for call, back, one in found]
    return History(operations, history.source, note=history.note)


def _delivered(one: Operation, history: History) -> list[object]:
    if one.status != "ok" or one.result is None:
        return []
    if one.f != DRAIN:
        return [one.result]
    if not isinstance(one.result, tuple | frozenset):
        raise ModelError(f"{history.where(one)}: drain returned {shown(one.result)}; expected the list of what it got")
    return list(one.result) if isinstance(one.result, tuple) else sorted(one.result, key=repr)


def _drain(one: Operation) -> object:
    """Return what the dequeues of one answered drain have in common, or None for any other operation."""
    return (one.line, one.call_index, one.process, one.call_time) if one.recorded_as == DRAIN and one.returned else None


def reordered(witness: Iterable[Operation], has_order: bool) -> Iterator[Operation]:
    """Yield the dequeues that a witness has after the end of their drain or, with an order, after a later value."""
    latest: dict[object, int] = {}
    for one in witness:
        if drain := _drain(one):
            if one.call_rank < latest.get(drain, -1):
                yield one
            if has_order or one.result is None:
                latest[drain] = one.call_rank


def ending_last(history: History) -> Iterator[History]:
    """Yield some stricter histories, in which each drain has got all its values before it finds nothing."""
    enqueued = {(one.key, one.value): one.call_rank for one in history if one.f == "enqueue"}
    drains: dict[object, list[Operation]] = defaultdict(list)
    for one in history:
        drains[_drain(one)].append(one)
    others = drains.pop(None, [])
    for delay in DELAYS:
        found: list[Span] = [((one.call_rank, 0), (one.return_rank, 0), one) for one in others]
        for *values, end in drains.values():
            ready = max([end.call_rank, *(enqueued.get((one.key, one.result), 0) for one in values)])
            cut = min(ready + delay, end.return_rank - 1)
            for one in values:
                found.append(((one.call_rank, 0), min((one.return_rank, 0), (cut, len(found) + 1)), one))
            found.append(((cut, len(found) + 1), (end.return_rank, 0), end))
        yield _ranked(found, history)
