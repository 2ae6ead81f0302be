"""The register engine: near-linear, for registers in which every value that matters was written at most once.

A register holds a value for one contiguous period. So a blind write, its readers, the cas that replaces the value, that
cas's readers and so on form one indivisible block, a chain. Chain A must precede chain B if and only if something in A
returned before something in B was called: if the earliest return m of A is before the latest call M of B. Any cycle of
such precedence implies a cycle of two chains. Either both must be current from m to M and these periods overlap
(forward chains: m < M), or a backward chain lies inside a forward one. So sorting the chains decides, in O(n log n).
For reads and writes this is by Gibbons and Korach (1997) and Golab, Li and Shah (2011); chains of cas are an extension.

The engine does not apply if a value that was read, or replaced by a cas, has two possible writers (the initial value
counts as written), or if a failed cas does not report what it found. With those, the problem is NP-complete.
"""

from array import array
from collections.abc import Iterable, Sequence

import msgspec

from splitbrain.checkers.budget import between_passes, paced
from splitbrain.checkers.history import History
from splitbrain.checkers.history.columnar.arrays import gathered, where
from splitbrain.checkers.history.operation import NEVER, Operation
from splitbrain.checkers.jit.backend import Loops
from splitbrain.checkers.jit.loader import interpreted
from splitbrain.checkers.linearizability.decision import Answer, Decision
from splitbrain.checkers.linearizability.register import zones_kernel as k
from splitbrain.checkers.linearizability.register.encoding import BLIND, FAILED, rows_of
from splitbrain.checkers.linearizability.search.kernels.arrays import Integers
from splitbrain.checkers.models import Model, State

NAME = "register"
SAW_ITS_OWN = ", which is the value that it wanted to replace"


class RegisterColumns(msgspec.Struct, frozen=True):
    """Register operations in order of their calls, as integers. Values are numbered from 0; `back` may be NEVER.

    A read has its result in `new`, a write its value; a cas replaces `old` by `new`.
    """

    kind: Integers
    old: Integers
    new: Integers
    call: Integers
    back: Integers
    initial: int
    values: int


class RegisterAnswer(msgspec.Struct, frozen=True):
    """Whether the engine `applies`; if so, a `witness` (`count` positions) or a `core` with an explanation."""

    applies: bool
    witness: Integers = None
    count: int = 0
    core: tuple[int, ...] = ()
    sentence: str = ""


def columns_of(
    operations: Sequence[Operation], initial: State, loops: Loops
) -> tuple[RegisterColumns, Sequence[int]] | int | None:
    """Return the columns and which operation each row is; or an operation that contradicts itself; or None if the
    engine does not apply.
    """
    if (rows := rows_of(operations, initial)) is None:
        return None
    kind, old, new, call, back, start, values = rows
    for place in paced(where(_is_idle_cas, kind, old, new)):
        if kind[place] == BLIND:
            return None
        if kind[place] == FAILED and old[place] == new[place] and back[place] != NEVER:
            return place
        kind[place] = k.READ
    places = where(lambda kind, back: (kind != k.READ) | (back != NEVER), kind, back)
    if len(places) < len(kind):
        kind, old, new, call, back = (gathered(column, places) for column in (kind, old, new, call, back))
    if values:
        olds, news = loops.view(old), loops.view(new)
    else:  # without a cas, nothing reads the old values, and the new ones stand in for them
        numbers, values = loops.numbered(array("q", [start]), *((new, old) if k.CAS in kind else (new,)))
        start, news, olds = int(numbers[0]), numbers[1 : len(new) + 1], numbers[len(numbers) - len(old) :]
    return RegisterColumns(loops.view(kind), olds, news, loops.view(call), loops.view(back), start, values), places


def _is_idle_cas(role: int, old: int, new: int) -> int:
    return (role == FAILED) | (role == BLIND) | (role == k.CAS) & (old == new)


def is_likely(history: History) -> bool:
    """Return whether written values seem to be unique, judging by a few of them."""
    if history.columns.counted and 2 * len(history.columns.kinds) < len(history):
        return False
    written = [operation.value for operation in history.operations[:64] if operation.f != "read"]
    return len(set(written)) * 4 >= len(written) * 3


def decide(operations: Sequence[Operation], model: Model, loops: Loops) -> Decision | None:
    """Return the decision about these operations, or None if the engine does not apply."""
    columns = columns_of(operations, model.initial, loops) if model.single_value else None
    if columns is None:
        return None
    if isinstance(columns, int):
        return Decision(Answer.REFUTED, NAME, core=[columns], sentence=SAW_ITS_OWN, blocked=columns)
    found, places = solve(columns[0], loops), columns[1]
    if not found.applies:
        return None
    if found.witness is not None:
        order = loops.words(loops.gather(places, found.witness[: found.count]))
        return Decision(Answer.LINEARIZED, NAME, order=order)
    core = [places[row] for row in found.core]
    returned = [place for place in core if operations[place].returned]
    blocked = max(returned, key=lambda place: operations[place].return_rank, default=-1)
    return Decision(Answer.REFUTED, NAME, core=core, sentence=found.sentence, blocked=blocked)


def reason_of(operations: Sequence[Operation], model: Model) -> str:
    """Return why these few operations contradict each other, or "" if the engine does not apply or allows them."""
    found = decide(operations, model, interpreted())
    return "" if found is None else found.sentence


def solve(columns: RegisterColumns, loops: Loops) -> RegisterAnswer:
    """Return whether the columns have a linearization, with the evidence. O(n log n) time, about 15 words per
    operation.
    """
    register, filled, values = loops.register, loops.filled, columns.values
    count = len(columns.kind)
    c = columns
    between_passes(count)
    producer, consumer = filled(values, k.NONE), filled(values, k.NONE)
    needed, fault = filled(values, 0), filled(4, k.NONE)
    code = register["link"](
        c.kind, c.old, c.new, c.back, c.initial, producer, consumer, needed, filled(values + 1, 0), fault
    )  # fmt: skip
    if code == k.NOT_UNIQUE:
        return RegisterAnswer(applies=False)
    why = loops.array(needed)
    if code != k.FINE:
        return _refuted(columns, producer, why, code, loops.listed(fault))
    first, last = filled(values, k.NONE), filled(values, k.NONE)
    register["readers"](c.kind, c.new, c.call, c.back, first, last)
    between_passes(count)
    start, low, high = filled(count + 1, 0), filled(count + 1, 0), filled(count + 1, 0)
    chains = register["chains"](
        c.kind, c.new, c.call, c.back, c.initial, producer, consumer, needed, first, last, start, low, high, fault
    )  # fmt: skip
    if chains < 0:
        return _refuted(columns, producer, why, ~chains, loops.listed(fault))
    between_passes(count)
    earliest, latest = filled(chains, 0), filled(chains, 0)
    register["zones"](chains, c.call, c.back, low, high, earliest, latest)
    forwards, backwards = loops.split(earliest, latest)
    code = register["overlap"](forwards, earliest, latest, fault)
    major, minor = filled(chains, 0), filled(chains, 0)
    if code == k.FINE:
        code = register["squeeze"](backwards, forwards, earliest, latest, major, minor, fault)
    if code != k.FINE:
        pair = [int(chain) for chain in loops.listed(fault)[:2]]
        ends = [int(end) for chain in pair for end in (low[chain], high[chain])]
        return _refuted(columns, producer, why, code, ends)
    between_passes(count)
    offset, grouped, witness = filled(values + 1, 0), filled(count, 0), filled(count, 0)
    register["group"](c.kind, c.new, offset, grouped)
    order = loops.sorted_places(major, minor)
    between_passes(count)
    written = register["emit"](order, start, c.initial, c.new, consumer, needed, offset, grouped, witness)
    wrong = register["replay"](witness, written, c.kind, c.old, c.new, c.call, c.back, c.initial, filled(count, 0))
    assert wrong == -1, f"the witness fails at operation {wrong}"
    return RegisterAnswer(applies=True, witness=witness, count=int(written))


def _refuted(
    columns: RegisterColumns, producer: Integers, why: Integers, code: int, culprits: Iterable[int]
) -> RegisterAnswer:
    """Return a refutation: the culprits, whatever wrote what they saw, and the readers that prove that unfinished
    updates took place.
    """
    if code == k.CAS_CYCLE:
        culprits = _cycle(columns, producer, next(iter(culprits)))
    closed = dict.fromkeys(one for one in map(int, culprits) if one >= 0)
    waiting = list(closed)
    while waiting:
        operation = waiting.pop()
        kind, also = columns.kind[operation], []
        if kind != k.WRITE:
            saw = columns.new[operation] if kind == k.READ else columns.old[operation]
            also.append(int(producer[saw]))
        if columns.back[operation] == NEVER:
            also.append(int(why[columns.new[operation]]) - 1)
        for other in also:
            if other >= 0 and other not in closed:
                closed[other] = None
                waiting.append(other)
    return RegisterAnswer(applies=True, core=tuple(sorted(closed)), sentence=SENTENCES[code])


def _cycle(columns: RegisterColumns, producer: Integers, operation: int) -> list[int]:
    """Return the cas that each need a value written by the next, and so by themselves in the end."""
    path: list[int] = []
    while operation not in path:
        path.append(operation)
        value = columns.new[operation] if columns.kind[operation] == k.READ else columns.old[operation]
        operation = int(producer[value])
    return path[path.index(operation) :]


SENTENCES = {
    k.NEVER_WRITTEN: ", but nothing had written that value",
    k.CONSUMED_TWICE: ", but another cas had replaced the same value, which was there only once: a lost update",
    k.CAS_CYCLE: ", but each of these cas needs a value that another one wrote, so none can come first",
    k.CHAIN_ORDER: ", but a value was seen after a cas had replaced it or a later operation had returned: a stale read",
    k.OVERLAP: ", but each of two values, written only once, was current both before and after the other",
    k.SQUEEZED: ", but a value was written and seen only while another one, written only once, was current before and "
    "after: a stale read",
}
