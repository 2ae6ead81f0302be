"""The register engine: O(n log n), for registers in which every observed value was written at most once.

A register holds a value for one contiguous period. So a blind write, its readers, the cas that replaces the value, the
readers of that cas and so on form one indivisible block, a chain. Chain A must precede chain B if and only if something
in A returned before something in B was called, that is, if the earliest return m of A is before the latest call M of B.
The interval between a chain's m and M is its zone, which is forward if m < M.

Any cycle of such precedence implies a cycle of two chains. Either two forward zones overlap, although each value must
be current throughout its zone, or a backward zone lies inside a forward zone. So sorting the zones decides the history.
For reads and writes this is due to Gibbons and Korach (1997) and Golab, Li and Shah (2011); chains of cas are an
extension.

The engine does not apply if a value that was read, or replaced by a cas, has two possible writers (the initial value
counts as written), or if a failed cas does not report the actual value. In either case, the problem is NP-complete.
"""

from collections.abc import Sequence
from operator import ge, lt

import msgspec

from splitbrain.checkers.budget import check_deadline, interruptible
from splitbrain.checkers.history import History
from splitbrain.checkers.history.columnar.arrays import as_words, gather, indexes_where, renumber, sort_indexes
from splitbrain.checkers.history.display import format_value, format_values
from splitbrain.checkers.history.operation import NEVER, Operation
from splitbrain.checkers.history.phrases import describe_operation
from splitbrain.checkers.kernels.c_types import Words, make_array
from splitbrain.checkers.linearizability.decision import Answer, Decision
from splitbrain.checkers.linearizability.register import kernel as k
from splitbrain.checkers.linearizability.register.encoding import BLIND_FAILED_CAS, FAILED_CAS, encode_operations
from splitbrain.checkers.models import Model, State, cas_argument
from splitbrain.checkers.models.anomaly_names import AnomalyName, add_label
from splitbrain.checkers.models.register import value_after

NAME = "register"
FAILED_ON_EXPECTED_VALUE = ", which is the value that it wanted to replace"
NEVER_WRITTEN_PREFIX = ", but nothing had written "


class RegisterColumns(msgspec.Struct, frozen=True):
    """Register operations in call order, as integers. Values are numbered from 0, and `ret` may be NEVER.

    `new` holds the result of a read or the value of a write. A cas replaces `old` by `new`.
    """

    kind: Words
    old: Words
    new: Words
    call: Words
    ret: Words
    initial: int
    values: int


class RegisterAnswer(msgspec.Struct, frozen=True):
    """The engine's answer: whether it `applies`; if so, a `witness` (`count` positions) or a `core`.

    `status` is the kernel's reason for the core, and `culprits` are the positions that it blames, or INIT.
    """

    applies: bool
    witness: Words | None = None
    count: int = 0
    core: tuple[int, ...] = ()
    status: int = k.OK
    culprits: tuple[int, ...] = ()


def build_columns(
    operations: Sequence[Operation], initial: State
) -> tuple[RegisterColumns, Sequence[int]] | int | None:
    """Return the columns and the index of the operation in each row.

    Returns the index of an operation instead if it contradicts itself, and None if the engine does not apply.
    """
    if (rows := encode_operations(operations, initial)) is None:
        return None
    kind, old, new, call, ret, start, values = rows
    for index in interruptible(indexes_where(_is_read_only_cas, kind, old, new)):
        if kind[index] == BLIND_FAILED_CAS:
            return None
        if kind[index] == FAILED_CAS and old[index] == new[index] and ret[index] != NEVER:
            return index
        kind[index] = k.READ
    indexes = indexes_where(lambda kind, ret: kind != k.READ or ret != NEVER, kind, ret)
    if len(indexes) < len(kind):
        kind, old, new, call, ret = (gather(column, indexes) for column in (kind, old, new, call, ret))
    if not values:  # without a cas, nothing reads the old values, and the new ones stand in for them
        numbers, distinct = renumber(as_words([start]) + (new + old if k.CAS in kind else new))
        start = numbers[0]
        values = len(distinct)
        new = numbers[1 : len(new) + 1]
        old = numbers[len(numbers) - len(old) :]
    return RegisterColumns(kind, old, new, call, ret, start, values), indexes


def _is_read_only_cas(role: int, old: int, new: int) -> bool:
    """Return whether a cas leaves the value unchanged."""
    return role in (FAILED_CAS, BLIND_FAILED_CAS) or (role == k.CAS and old == new)


def seems_to_have_unique_values(history: History) -> bool:
    """Return whether the written values seem to be unique, judging by a sample."""
    if history.columns.has_kinds and 2 * len(history.columns.kinds) < len(history):
        return False
    written = [operation.value for operation in history.operations[:64] if operation.f != "read"]
    return len(set(written)) * 4 >= len(written) * 3


def decide(operations: Sequence[Operation], model: Model) -> Decision | None:
    """Return the decision about these operations, or None if the engine does not apply."""
    columns = build_columns(operations, model.initial) if model.single_value else None
    if columns is None:
        return None
    if isinstance(columns, int):
        return Decision(
            Answer.NOT_LINEARIZABLE, NAME, core=[columns], sentence=FAILED_ON_EXPECTED_VALUE, blocked=columns
        )
    answer = check_zones(columns[0])
    indexes = columns[1]
    if not answer.applies:
        return None
    if answer.witness is not None:
        order = gather(indexes, answer.witness[: answer.count])
        return Decision(Answer.LINEARIZABLE, NAME, order=order)
    core = [indexes[row] for row in answer.core]
    returned = [index for index in core if operations[index].returned]
    blocked = max(returned, key=lambda index: operations[index].return_rank, default=-1)
    culprits = [operations[indexes[row]] for row in answer.culprits if row >= 0]
    sentence = _explain(answer.status, culprits, model.initial)
    return Decision(Answer.NOT_LINEARIZABLE, NAME, core=core, sentence=sentence, blocked=blocked)


def explain_contradiction(operations: Sequence[Operation], model: Model) -> str:
    """Return why these few operations contradict each other, or "" if the engine does not apply or allows them."""
    decision = decide(operations, model)
    return "" if decision is None else decision.sentence


def check_zones(columns: RegisterColumns) -> RegisterAnswer:
    """Return whether the columns are linearizable, with the evidence. O(n log n), about 15 words per operation.

    The answer has `applies` false if an observed value has several possible writers.
    """
    kind, old, new, call, ret, initial, values = msgspec.structs.astuple(columns)
    count = len(kind)

    check_deadline(count)
    producer = make_array(values, k.NONE)
    consumer = make_array(values, k.NONE)
    needed = make_array(values)
    culprits = make_array(4, k.NONE)
    status = k.link_values(kind, old, new, ret, initial, producer, consumer, needed, make_array(values + 1), culprits)
    if status == k.NOT_UNIQUE:
        return RegisterAnswer(applies=False)
    observer = needed[:]
    if status != k.OK:
        return _build_core(columns, producer, observer, status, culprits)
    first = make_array(values, k.NONE)
    last = make_array(values, k.NONE)
    k.find_extreme_readers(kind, new, call, ret, first, last)

    check_deadline(count)
    start = make_array(count + 1)
    low = make_array(count + 1)
    high = make_array(count + 1)
    chains = k.build_chains(
        kind, new, call, ret, initial, producer, consumer, needed, first, last, start, low, high, culprits
    )
    if chains < 0:
        return _build_core(columns, producer, observer, ~chains, culprits)

    check_deadline(count)
    earliest = make_array(chains)
    latest = make_array(chains)
    k.compute_zones(chains, call, ret, low, high, earliest, latest)
    forwards = sort_indexes(indexes_where(lt, earliest, latest), earliest)
    backwards = sort_indexes(indexes_where(ge, earliest, latest), latest)
    status = k.check_forward_zones(forwards, earliest, latest, culprits)
    major = make_array(chains)
    minor = make_array(chains)
    if status == k.OK:
        status = k.check_backward_zones(backwards, forwards, earliest, latest, major, minor, culprits)
    if status != k.OK:
        pair = culprits[:2] if status == k.OVERLAP else culprits[1::-1]  # the chain that begins first comes first
        ends = [end for chain in pair for end in (low[chain], high[chain])]
        return _build_core(columns, producer, observer, status, ends)

    check_deadline(count)
    offset = make_array(values + 1)
    grouped = make_array(count)
    witness = make_array(count)
    k.group_reads(kind, new, offset, grouped)
    order = sort_indexes(sort_indexes(range(chains), minor), major)
    check_deadline(count)
    length = k.write_witness(order, start, initial, new, consumer, needed, offset, grouped, witness)
    wrong = k.replay_witness(witness, length, kind, old, new, call, ret, initial, make_array(count))
    assert wrong == -1, f"the witness fails at operation {wrong}"
    return RegisterAnswer(applies=True, witness=witness, count=length)


def _build_core(
    columns: RegisterColumns, producer: Words, observer: Words, code: int, culprits: Sequence[int]
) -> RegisterAnswer:
    """Return a negative answer whose core is the culprits and everything that they depend on.

    That is the writers of the values that they observed, and the readers that prove that an indeterminate update took
    effect.
    """
    if code == k.CAS_CYCLE:
        culprits = _find_cas_cycle(columns, producer, culprits[0])
    core = dict.fromkeys(index for index in culprits if index >= 0)
    waiting = list(core)
    while waiting:
        operation = waiting.pop()
        kind = columns.kind[operation]
        dependencies = []
        if kind != k.WRITE:
            observed = columns.new[operation] if kind == k.READ else columns.old[operation]
            dependencies.append(producer[observed])
        if columns.ret[operation] == NEVER:
            dependencies.append(observer[columns.new[operation]] - 1)
        for other in dependencies:
            if other >= 0 and other not in core:
                core[other] = None
                waiting.append(other)
    return RegisterAnswer(applies=True, core=tuple(sorted(core)), status=code, culprits=tuple(culprits))


def _find_cas_cycle(columns: RegisterColumns, producer: Words, operation: int) -> list[int]:
    """Return a cycle of cas, each of which expects the value that the next one wrote."""
    path: list[int] = []
    while operation not in path:
        path.append(operation)
        value = columns.new[operation] if columns.kind[operation] == k.READ else columns.old[operation]
        operation = producer[value]
    return path[path.index(operation) :]


def _explain(status: int, culprits: Sequence[Operation], initial: State) -> str:
    """Return the clause that says how the culprits contradict each other, with their values."""
    first = culprits[0]
    values = [format_value(value_after(op)) for op in culprits]
    observed = format_value(cas_argument(first)[0]) if first.f == "cas" and first.status != "fail" else values[0]
    if status == k.NEVER_WRITTEN:
        return NEVER_WRITTEN_PREFIX + observed
    if status == k.CONSUMED_TWICE:
        return f", but {observed} was there only once, and both {values[0]} and {values[1]} replaced it: a lost update"
    if status == k.CAS_CYCLE:
        cycle = format_values(map(value_after, culprits))
        return f", but each of {cycle} was written only by a cas that replaced another of them, so none can come first"
    clauses = [describe_operation(op) for op in culprits]
    if status == k.CHAIN_ORDER:
        why = f"{values[1]} was there only once, before" if values[0] != values[1] else "nothing else wrote"
        return add_label(f", but {clauses[1]} after {clauses[0]}, although {why} {values[0]}", AnomalyName.STALE_READ)
    # What remains are the ends of two chains, each of which must precede the other. INIT is not among the culprits.
    start = format_value(initial)
    begin, end, other_begin, other_end = [f"the register began with {start}", *clauses][-4:]
    values = [start, *values][-4:]
    if culprits[-1].call_rank == culprits[-2].call_rank:
        order = f"{end} after {other_end}, which came after {begin}"
        chains = [values[:2]]
    else:
        order = f"{end} after {other_begin}, and {other_end} after {begin}"
        chains = [values[:2], values[2:]]
    why = " and ".join(
        f"{one} was there only once" if one == other else f"cas leaves no room for a write between {one} and {other}"
        for one, other in chains
    )
    sentence = f", but {order}, although {why}"
    return add_label(sentence, AnomalyName.STALE_READ) if status == k.NESTED else sentence
