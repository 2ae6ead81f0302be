"""A long history of every model, valid and with one wrong reply, for `checker_cases.py` and `checker_limits.py`."""

from collections.abc import Callable, Mapping
from functools import partial
from itertools import count as numbers
from pathlib import Path
from random import Random

from checker_histories import Act, a_counter, a_multi_register, a_queue, a_set, a_store, simulated
from msgspec import UNSET, json
from msgspec.structs import replace

from splitbrain.checkers import Event, Operation

CLIENTS = 5


def a_register(random: Random, values: int | None = None, cas: bool = True) -> Act:
    held, fresh = None, numbers()

    def act(_: bool) -> tuple[str, object, object, None]:
        nonlocal held
        f = random.choice(["read", "write", "cas"] if cas else ["read", "write"])
        if f == "read":
            return f, None, held, None
        old, held = held, random.randrange(values) if values else next(fresh)
        return f, held if f == "write" else (old, held), None, None

    return act


def a_growing_set(random: Random) -> Act:
    size = 0

    def act(_: bool) -> tuple[str, object, object, None]:
        nonlocal size
        if random.random() < 0.5:
            element = random.randrange(2 * size + 1)
            return "contains", element, element < size, None
        size += 1
        return "add", size - 1, None, None

    return act


def a_lock(_: Random, owners: bool = True, tokens: bool = False) -> Act:
    turns = numbers()

    def act(_: bool) -> tuple[str, object, object, None]:
        token, releases = divmod(next(turns), 2)
        owner = f"client {token % CLIENTS}" if owners else None
        return ("release", owner, None, None) if releases else ("acquire", owner, token if tokens else None, None)

    return act


def a_bank(random: Random) -> Act:
    balances = [20] * 5

    def act(_: bool) -> tuple[str, object, object, None]:
        payer, payee = random.sample(range(len(balances)), 2)
        if random.random() < 0.5 or not balances[payer]:
            return "read", None, [*balances], None
        balances[payer] -= 1
        balances[payee] += 1
        return "transfer", (payer, payee, 1), None, None

    return act


def identifiers(_: Random) -> Act:
    fresh = numbers()
    return lambda _: ("generate", None, next(fresh), None)


def by_key(random: Random, make: Callable[[Random], Act], keys: int) -> Act:
    acts = [make(random) for _ in range(keys)]

    def act(happens: bool) -> tuple[str, object, object, str]:
        key = random.randrange(keys)
        return *acts[key](happens)[:3], str(key)

    return act


OBJECTS: Mapping[str, Callable[[Random], Act]] = {
    "register": partial(a_register, cas=False),
    "cas-register": a_register,
    "cas-register of five values": partial(a_register, values=5),
    "cas-register by key": partial(by_key, make=a_register, keys=100),
    "versioned-register": a_register,
    "revision-register": a_register,
    "multi-register": partial(a_multi_register, registers=5, values=5),
    "kv": partial(a_store, keys=100),
    "kv of many keys": partial(a_store, keys=10_000),
    "kv of one key": partial(a_store, keys=1),
    "set": partial(a_set, elements=10),
    "set that grows": a_growing_set,
    "counter": a_counter,
    **{name: partial(a_queue, name=name) for name in ("queue", "stack", "priority-queue", "unordered-queue")},
    "unordered-queue of three values": partial(a_queue, name="unordered-queue", values=3),
    "mutex": partial(a_lock, owners=False),
    "lock": a_lock,
    "fenced-lock": partial(a_lock, tokens=True),
    "bank": a_bank,
    "unique-ids": identifiers,
}
"""The first word of a name is the model."""


def valid(name: str, count: int, clients: int = CLIENTS) -> list[Operation]:
    """Return the operations on that object, in the order in which they took effect."""
    random = Random(name)
    operations = simulated(random, OBJECTS[name](random), count, clients)
    if name in ("versioned-register", "revision-register"):
        version = 0
        return [replace(one, version=(version := version + (one.f != "read"))) for one in operations]
    return operations


def with_wrong_reply(operations: list[Operation]) -> list[Operation]:
    """Return the same with a wrong reply after nine tenths of them, mostly one that was right long before."""
    replies = [place for place, one in enumerate(operations) if one.result is not None]
    if not replies:  # a lock, which is acquired while it is held
        place = len(operations) * 9 // 20 * 2 + 1
        return [*operations[:place], replace(operations[place], f="acquire"), *operations[place + 1 :]]
    place = replies[len(replies) * 9 // 10]
    late, found = operations[place], list(operations)
    early = next(one for one in map(operations.__getitem__, replies) if one.result != late.result)
    is_bank = any(one.f == "transfer" for one in operations[:100])  # whose reads may be old
    found[place] = replace(late, result=[*late.result, 1] if is_bank else early.result, version=early.version)
    return found


def write_history(path: Path, operations: list[Operation]) -> None:
    """Write the operations as JSON lines. An indeterminate operation has no completion."""
    # At equal times a return comes first, since the call may be the same client's next.
    moments = [(one.call_time, True, one) for one in operations]
    moments += [(one.return_time, False, one) for one in operations if one.status != "info"]
    moments.sort(key=lambda moment: moment[:2])
    encoder = json.Encoder()
    with path.open("wb") as file:
        for index, (_, is_call, one) in enumerate(moments):
            event = Event(
                index=index,
                time=1000 * index,
                type="invoke" if is_call else one.status,
                process=one.process,
                f=one.f,
                key=one.key,
                value=one.value if is_call or one.result is None else one.result,
                error=UNSET if is_call or one.error is None else one.error,
                version=UNSET if is_call or one.version is None else one.version,
                actual=UNSET if is_call else one.actual,
            )
            file.write(encoder.encode(event) + b"\n")
