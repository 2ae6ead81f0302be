"""Registers whose versions grow with each update, by any amount: revisions of a whole store, or time stamps.

A read may report the version of the last update, or a later one from before the next. An initial value has no version:
a key that does not exist yet, or no longer, may be reported with any.
"""

from collections import Counter, deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from operator import itemgetter

from msgspec import UNSET

from splitbrain.checkers.budget import paced
from splitbrain.checkers.history.operation import NEVER, Key, Operation
from splitbrain.checkers.models.model import ILLEGAL, Illegal, Model, State, Step, frozen_initial
from splitbrain.checkers.models.registers import (
    READ_WRITE_CAS,
    READS,
    cas_argument,
    cas_register,
    saw_mismatch,
    updates,
    value_after,
)

NO_VERSION = -1


def revision_register(initial: object = None) -> Model:
    """Return a cas register whose state is (value, version), where each successful write or cas makes a newer version.

    Where a reply has no version, none is compared.
    """
    start = frozen_initial("revision-register", initial)
    plain = cas_register(initial)
    return Model(
        "revision-register",
        (start, NO_VERSION),
        _step(plain.step, start),
        datatype="revision-register",
        operations=READ_WRITE_CAS,
        reads=READS,
        reads_change_state=True,
        observes=saw_mismatch,
        likely_order=_by_version(start),
        find_anomaly=plain.find_anomaly,
        relaxed=plain.relaxed,
    )


def may_be_counts(operations: Iterable[Operation]) -> bool:
    """Return whether no version is higher than the number of updates of its key."""
    left: Counter[Key] = Counter()
    highest: dict[Key, int] = {}
    for one in paced(operations):
        left[one.key] += updates(one)
        if one.version is not None:
            highest[one.key] = max(one.version, highest.get(one.key, 0))
    return all(version <= left[key] for key, version in highest.items())


def binding_version(operation: Operation, start: State) -> int | None:
    """Return the version that constrains others, if there is one."""
    return None if operation.status == "info" or value_after(operation) == start else operation.version


def _step(plain: Step, start: State) -> Step:
    def step(state: tuple[State, int], operation: Operation) -> State | Illegal:
        value, version = state
        after = plain(value, operation)
        if isinstance(after, Illegal):
            return ILLEGAL
        if updates(operation) and after == start:  # the key may be gone, and begin anew
            return after, NO_VERSION
        least, seen = version + updates(operation), binding_version(operation, start)
        if seen is None:
            return after, least
        return (after, seen) if seen >= least else ILLEGAL

    return step


def _by_version(start: State) -> Callable[[Sequence[Operation]], list[Operation]]:
    """Return `likely_order`: by version, with updates that have none where their values were seen."""

    def likely_order(operations: Sequence[Operation]) -> list[Operation]:
        made: dict[State, int] = {}
        """The version of each value, as far as anybody reported it."""
        for one in paced(operations):
            if (version := binding_version(one, start)) is not None:
                made[value_after(one)] = min(version, made.get(value_after(one), version))

        def place(one: Operation) -> int:
            version = binding_version(one, start)
            version = made.get(value_after(one), NO_VERSION) if version is None else version
            return 2 * version + (not updates(one))

        known = [one for one in paced(operations) if one.returned and (not updates(one) or value_after(one) in made)]
        unseen = [one for one in paced(operations) if one.returned and updates(one) and value_after(one) not in made]
        placed = sorted(zip(map(place, paced(known)), known, strict=True), key=itemgetter(0))  # equals stay by call
        order = _with_unseen([one for _, one in placed], unseen, made)
        return _with_unfinished(order, {value_after(one): one for one in paced(operations) if not one.returned}, start)

    return likely_order


def _with_unseen(order: list[Operation], unseen: list[Operation], made: Mapping[State, int]) -> list[Operation]:
    """Return the order with updates whose version nobody knows: each as early as real time and versions allow."""
    earliest, returns = [0] * len(order), NEVER
    for place in paced(reversed(range(len(order)))):
        returns = earliest[place] = min(returns, order[place].return_rank)
    waiting = deque(sorted(unseen, key=lambda one: one.call_rank))
    found: list[Operation] = []
    version = NO_VERSION
    for place, one in paced(enumerate(order)):
        if updates(one):  # which hides the values of those right before it
            while waiting and waiting[0].call_rank < earliest[place] and version + 1 < made[value_after(one)]:
                found.append(waiting.popleft())
                version += 1
            version = made[value_after(one)]
        found.append(one)
    return [*found, *waiting]


def _with_unfinished(order: list[Operation], unfinished: dict[State, Operation], start: State) -> list[Operation]:
    """Return the order with those unfinished updates whose values were seen, each right before that."""
    found: list[Operation] = []
    now = start
    for one in paced(order):
        needed = cas_argument(one)[0] if one.f == "cas" and one.status != "fail" else value_after(one)
        if one.f != "write" and needed not in (UNSET, now) and needed in unfinished:
            found.append(unfinished.pop(needed))
        found.append(one)
        now = now if value_after(one) is UNSET else value_after(one)
    return found
