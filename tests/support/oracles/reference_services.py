"""Copies of the services that workloads test, as a few obvious lines each: they make histories, and judge them.

Shares no code with the models. Values are new each time, as those of workloads are.
"""

from collections.abc import Callable
from random import Random
from typing import Any, NamedTuple

from msgspec.structs import replace

from splitbrain.checkers import ILLEGAL, History, Model, Operation
from splitbrain.checkers.models.model import Illegal

REFUSED = "refused"
"""The reply to an operation that does nothing in that state."""


class Service(NamedTuple):
    """`choose` returns an operation and its argument, given a new number. `outcomes` returns each possible reply with
    the state after it. `lie` returns another reply.
    """

    initial: Any
    choose: Callable[[Random, int], tuple[str, Any]]
    outcomes: Callable[[Any, str, Any], list[tuple[Any, Any]]]
    lie: Callable[[Random, Any, int], Any]


def _set(state, f, value):
    return [(state, state)] if f == "read" else [(None, tuple(sorted({*state, value})))]


def _queue(state, f, value):
    if f == "enqueue":
        return [(None, (*state, value))]
    return [(state[0], state[1:])] if state else [(None, state)]


def _unordered_queue(state, f, value):
    if f == "enqueue":
        return [(None, tuple(sorted((*state, value))))]
    return [(one, state[:place] + state[place + 1 :]) for place, one in enumerate(state)] or [(None, state)]


def _stack(state, f, value):
    if f == "push":
        return [(None, (*state, value))]
    return [(state[-1], state[:-1])] if state else [(None, state)]


def _priority_queue(state, f, value):
    return _unordered_queue(state, f, value)[:1]


def _counter(state, f, value):
    return [(state, state)] if f == "read" else [(None, state + value)]


def _ids(state, f, value):
    return [(one, state | {one}) for one in range(12) if one not in state]


def _lock(state, f, owner):
    if f == "acquire":
        return [(None, owner)] if state is None else [(REFUSED, state)]
    return [(None, None)] if state == owner else [(REFUSED, state)]


def _fenced_lock(state, f, owner):
    """Any holder's lease may have expired. A client that got no reply may hold the lock without having used a token."""
    holder, token, unreleased = state
    if f == "acquire":
        kept = [(token, (owner, token, unreleased + 1))] if holder == owner and unreleased else []
        new = [(one, (owner, one, 1)) for one in range(token + 1, 12)]
        return [*kept, *new, (None, (owner, token, 0)), (REFUSED, state)]
    if holder != owner:
        return [(REFUSED, state)]
    return [(None, (owner, token, unreleased - 1) if unreleased > 1 else (None, token, 0))]


def _bank(state, f, value):
    """A read may be old, as long as it is of one moment; whoever moves the money, there are six pieces."""
    return [((one, 6 - one), state) for one in range(7)] if f == "read" else [(None, state)]


def _either(*names):
    """Return `choose`: the first operation takes a new value, the others none."""
    return lambda random, new: (name := random.choice(names), new if name == names[0] else None)


def _owned(random, new):
    return random.choice(["acquire", "release"]), random.choice("ab")


def _another_value(random, reply, new):
    return random.choice([None, *range(new + 2)])


def _another_list(random, reply, new):
    """Leave one out, add one, or name one twice."""
    left = tuple(one for one in reply if random.random() < 0.7)
    return random.choice([left, (*reply, random.randint(0, new)), (*reply, *reply[:1])])


SERVICES = {
    "set": Service((), _either("add", "read"), _set, _another_list),
    "queue": Service((), _either("enqueue", "dequeue"), _queue, _another_value),
    "unordered-queue": Service((), _either("enqueue", "dequeue"), _unordered_queue, _another_value),
    "stack": Service((), _either("push", "pop"), _stack, _another_value),
    "priority-queue": Service(
        (),
        lambda random, new: random.choice([("enqueue", 5 * new % 7), ("dequeue", None)]),
        _priority_queue,
        _another_value,
    ),
    "counter": Service(
        0,
        lambda random, new: random.choice([("add", 1), ("add", random.randint(0, 3)), ("read", None)]),
        _counter,
        lambda random, reply, new: max(0, reply + random.choice([-1, 1])),
    ),
    "unique-ids": Service(frozenset(), lambda *_: ("generate", None), _ids, lambda random, *_: random.randint(0, 11)),
    "lock": Service(None, _owned, _lock, lambda *_: None),
    "fenced-lock": Service((None, 0, 0), _owned, _fenced_lock, lambda random, *_: random.randint(1, 11)),
    "bank": Service(
        0,
        lambda random, new: random.choice([("read", None), ("transfer", ("x", "y", 1))]),
        _bank,
        lambda random, *_: (random.randint(-1, 6), random.randint(0, 6)),
    ),
}


def plain(name: str) -> Model:
    """Return the service as a model without hints, whose state is the set of all states that it may be in."""
    service = SERVICES[name]

    def step(states: frozenset[Any], one: Operation) -> frozenset[Any] | Illegal:
        every = [outcome for state in states for outcome in service.outcomes(state, one.f, one.value)]
        done = [outcome for outcome in every if outcome[0] != REFUSED]
        told = None if one.echoed else one.result
        return frozenset(after for reply, after in done if one.status != "ok" or _equal(reply, told)) or ILLEGAL

    return Model(f"plain {name}", frozenset({service.initial}), step)


def _equal(reply, result):
    if isinstance(reply, tuple) and isinstance(result, tuple):
        return sorted(reply) == sorted(result)
    return bool(reply == result)


def service_history(random: Random, name: str, size: int) -> History:
    """Return a history of that service, with ties in time and crashes. One reply in ten is a lie, in half of them."""
    service = SERVICES[name]
    state, operations, lies = service.initial, [], random.choice([0, 0.3])
    for new, moment in enumerate(sorted(random.randint(0, 2 * size) for _ in range(size))):
        f, argument = service.choose(random, new)
        reply, after = random.choice(service.outcomes(state, f, argument))
        one = Operation(
            process=new, f=f, value=argument, result=None if reply == REFUSED else reply,
            status="fail" if reply == REFUSED else "ok",
            call_time=moment - random.randint(0, 4), return_time=moment + random.randint(0, 4),
        )  # fmt: skip
        luck = random.random()
        if luck < 0.9:
            state = after
        if luck > 0.8:
            one = replace(one, status="info", result=None)
        elif random.random() < lies:
            one = replace(
                one, status="ok", result=None if reply in (None, REFUSED) else service.lie(random, reply, new)
            )
        operations.append(one)
    return History.of_operations(operations)
