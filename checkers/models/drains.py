"""`drain`, with which Jepsen's queue tests end: a client dequeues until nothing is left, and reports what it got.

It is not atomic, so it is checked as those dequeues. When each took place is not known. If nothing else began or ended
meanwhile, that does not matter, and they follow each other. Otherwise each lasts as long as the whole drain.
"""

from bisect import bisect_right
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from splitbrain.checkers.history import NEVER, History, Key, Operation
from splitbrain.checkers.history.wording import shown
from splitbrain.checkers.models.model import ModelError

DRAIN = "drain"


def as_dequeues(history: History, held: int) -> History:
    """Return the history with dequeues instead of drains. At most `held` values were there at first."""
    ranks: dict[Key, list[int]] = defaultdict(list)
    left: Counter[Key] = Counter(dict.fromkeys(history.columns.keys, held))
    for one in history:
        ranks[one.key] += one.call_rank, one.return_rank
        left[one.key] += one.status != "fail" if one.f == "enqueue" else -len(_delivered(one, history))
    for its in ranks.values():
        its.sort()
    found: list[tuple[tuple[int, int], tuple[int, int], Operation]] = []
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


def reordered(witness: Iterable[Operation]) -> Iterator[Operation]:
    """Yield the dequeues that a witness has after a later one of the same drain."""
    latest: dict[object, int] = {}
    for one in witness:
        if one.recorded_as == DRAIN and one.returned and one.result is not None:
            if one.call_rank < latest.get((one.line, one.call_index, one.process), -1):
                yield one
            latest[one.line, one.call_index, one.process] = one.call_rank
