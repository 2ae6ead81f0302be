"""Random histories of real objects, valid and spoiled, for the benchmarks and the fuzz tests of the checkers.

Every operation takes effect at one moment between its call and its return, a crashed one at some moment after its call.
"""

import heapq
from collections.abc import Callable, Sequence
from itertools import count as numbers
from random import Random

from msgspec import UNSET
from msgspec.structs import replace

from splitbrain.checkers import Operation

Act = Callable[[bool], tuple[str, object, object, str | None]]
"""`act(happens)` chooses an operation and applies it if it happens. It returns its name, argument, result and key."""


def register_history(
    random: Random, count: int, clients: int, *, values: int | None, crashed: int = 0, cas: float = 1 / 3
) -> list[Operation]:
    """Return `count` operations by `clients` clients, `crashed` of them unfinished; writes draw from that many values.

    With `values` None every write is of a new value. A failed cas says what it saw.
    """
    crash = set(random.sample(range(count), crashed))
    free = [(random.random(), client) for client in range(clients)]
    heapq.heapify(free)
    moments: list[tuple[float, int]] = []
    spans: list[tuple[int, int, int, float]] = []
    for number in range(count):
        now, client = heapq.heappop(free)
        length = random.expovariate(1.0) + 0.01
        happens = now + random.random() * (length if number not in crash else 4 * clients)
        moments.append((happens, number))
        spans.append((int(now * 1e6), int((now + length) * 1e6), client, random.random()))
        heapq.heappush(free, (now + length + random.random() * 0.1, client))
    return _played(random, sorted(moments), spans, crash, values, cas)


def _played(
    random: Random,
    moments: list[tuple[float, int]],
    spans: list[tuple[int, int, int, float]],
    crash: set[int],
    values: int | None,
    cas: float,
) -> list[Operation]:
    """Return the operations with the results of a register in which each takes effect at its moment."""
    state = 0
    operations: dict[int, Operation] = {}
    for fresh, (_, number) in enumerate(moments, 1):
        call, back, client, luck = spans[number]
        new = fresh if values is None else random.randrange(values)
        f = "cas" if luck < cas else "write" if luck < cas + (1 - cas) / 2 else "read"
        operation = Operation(f=f, process=client, call_time=call, return_time=back, status="ok")
        if f == "read":
            operation = replace(operation, result=state)
        elif f == "write":
            operation, state = replace(operation, value=new), new
        else:
            old = state if values is None and random.random() < 0.7 else random.randrange(values or fresh)
            saw, hit = state, state == old
            operation = replace(operation, value=(old, new))
            if hit:
                state = new
            else:
                operation = replace(operation, status="fail", error="mismatch", actual=saw)
        if number in crash:
            operation = replace(
                operation,
                status="info",
                result=None,
                actual=UNSET,
                error=None,
                return_time=None,
                process=number + 10_000,
            )
        operations[number] = operation
    return [operations[number] for number in sorted(operations)]


def blind(operations: list[Operation]) -> list[Operation]:
    """Return the same, but failed cas do not report what they saw."""
    return [replace(one, actual=UNSET) if one.status == "fail" else one for one in operations]


def unspoiled(_: Random, operations: list[Operation]) -> list[Operation]:
    return operations


def overwritten(random: Random, operations: list[Operation]) -> list[Operation]:
    """Return the same with one read, in the last quarter, of a value that was written only before all others."""
    return [Operation(f="write", value=-1, call_time=-2, return_time=-1), *never_written(random, operations)]


def never_written(random: Random, operations: list[Operation]) -> list[Operation]:
    """Return the same with one read, in the last quarter, of a value that was never written."""
    return _spoiled(random, operations, lambda _: -1)


def stale(random: Random, operations: list[Operation]) -> list[Operation]:
    """Return the same with one read, in the last quarter, of what an early read saw."""
    early = [one.result for one in operations[: len(operations) // 4] if one.f == "read" and one.status == "ok"]
    return _spoiled(random, operations, lambda now: next((value for value in early if value != now), now))


def _spoiled(random: Random, operations: list[Operation], result: Callable[[object], object]) -> list[Operation]:
    late = range(3 * len(operations) // 4, len(operations))
    reads = [place for place in late if operations[place].f == "read" and operations[place].status == "ok"]
    spoiled = list(operations)
    place = random.choice(reads)
    spoiled[place] = replace(spoiled[place], result=result(spoiled[place].result))
    return spoiled


def simulated(
    random: Random, act: Act, count: int, clients: int, unfinished: float = 0.0, dropped: float = 0.5
) -> list[Operation]:
    """Return the operations of busy clients. A share is `unfinished`, and of those a share `dropped` has no effect."""
    free = sorted((random.random(), client) for client in range(clients))
    spans = []
    for _ in range(count):
        (now, client), length = free[0], random.expovariate(1.0) + 0.01
        spans.append((now + random.random() * length, now, now + length, client))
        heapq.heapreplace(free, (now + length + random.random() * 0.1, client))
    operations = []
    for number, (_, call, back, client) in enumerate(sorted(spans)):
        crashed = random.random() < unfinished
        f, value, result, key = act(not crashed or random.random() >= dropped)
        one = Operation(f=f, value=value, result=result, key=key, process=client, call_time=call, return_time=back)
        if crashed:
            one = replace(one, status="info", result=None, return_time=None, process=clients + number)
        operations.append(one)
    return operations


def interleaved(random: Random, act: Act, count: int, clients: int) -> list[Operation]:
    """Return the operations of clients that are idle a third of the time, in the order of their returns.

    At each tick a random client takes its next step: it calls, its operation takes effect, or it returns.
    """
    call_times: dict[int, int] = {}
    effects: dict[int, tuple[str, object, object, str | None]] = {}
    operations: list[Operation] = []
    ticks = numbers()
    while len(operations) < count:
        client, now = random.randrange(clients), next(ticks)
        if client in effects:
            (f, value, result, key), call = effects.pop(client), call_times.pop(client)
            operations.append(
                Operation(f=f, value=value, result=result, key=key, process=client, call_time=call, return_time=now)
            )
        elif client in call_times:
            effects[client] = act(True)
        elif len(operations) + len(call_times) < count:
            call_times[client] = now
    return operations


def jepsen_register_history(random: Random, count: int, clients: int) -> list[Operation]:
    """Return reads, writes and cas of five values, as in Jepsen's tests. A failed cas says nothing about the value."""
    held: int | None = None

    def act(_: bool) -> tuple[str, object, object, None]:
        nonlocal held
        (f,) = random.choices(["read", "write", "cas"], [4, 3, 3])
        old, new = random.randrange(5), random.randrange(5)
        if f == "read":
            return f, None, held, None
        if f == "cas" and held != old:
            return f, (old, new), "fail", None
        held = new
        return f, new if f == "write" else (old, new), None, None

    operations = interleaved(random, act, count, clients)
    return [replace(one, status="fail", result=None) if one.result == "fail" else one for one in operations]


def an_account(random: Random) -> Act:
    """Return the object that `account_model.py` describes."""
    balance = 0

    def act(happens: bool) -> tuple[str, object, object, None]:
        nonlocal balance
        (f,), amount = random.choices(["balance", "deposit", "withdraw"], [30, 35, 35]), random.randint(1, 9)
        if f == "balance":
            return f, None, balance, None
        if f == "withdraw" and amount > balance:
            return f, amount, "refused", None
        balance += (amount if f == "deposit" else -amount) * happens
        return f, amount, "done", None

    return act


def a_queue(random: Random, name: str, values: int | None = None, depth: int = 0) -> Act:
    """Return a queue or stack of that model, with that many values or unique ones. With a `depth`, it is filled so far
    and then emptied.
    """
    put, take = ("push", "pop") if name == "stack" else ("enqueue", "dequeue")
    heap: list[tuple[float, int]] = []
    turns = numbers()

    def act(happens: bool) -> tuple[str, object, object, None]:
        turn = next(turns)
        if turn >= depth if depth else random.random() < 0.5:
            return take, None, heapq.heappop(heap)[1] if heap and happens else None, None
        unique = random.randrange(100) * 10**7 + turn if name == "priority-queue" else turn
        value = random.randrange(values) if values else unique
        if happens:
            rank = {"queue": turn, "stack": -turn, "priority-queue": value, "unordered-queue": random.random()}[name]
            heapq.heappush(heap, (rank, value))
        return put, value, None, None

    return act


def a_set(random: Random, elements: int) -> Act:
    held: set[int] = set()

    def act(happens: bool) -> tuple[str, object, object, None]:
        f, element = random.choice(["add", "remove", "read"]), random.randrange(elements)
        if f == "read":
            return f, None, sorted(held), None
        if happens:
            (held.add if f == "add" else held.discard)(element)
        return f, element, None, None

    return act


def a_counter(random: Random) -> Act:
    total = 0

    def act(happens: bool) -> tuple[str, object, object, None]:
        nonlocal total
        if random.random() < 0.5:
            return "read", None, total, None
        amount = random.randint(1, 3)
        total += amount * happens
        return "add", amount, None, None

    return act


def a_multi_register(random: Random, registers: int, values: int) -> Act:
    held: dict[int, int] = {}

    def act(happens: bool) -> tuple[str, object, object, None]:
        names = random.sample(range(registers), 2)
        if random.random() < 0.5:
            return "read", None, [(name, held.get(name)) for name in names], None
        written = [(name, random.randrange(values)) for name in names]
        held.update(written if happens else ())
        return "write", written, None, None

    return act


def a_store(random: Random, keys: int, functions: Sequence[str] = ("get", "put", "append")) -> Act:
    texts: dict[str, str] = {}

    def act(happens: bool) -> tuple[str, object, object, str]:
        f, key = random.choice(functions), str(random.randrange(keys))
        if f == "get":
            return f, None, texts.get(key, ""), key
        value = f"{random.randrange(10**6)} "
        if happens:
            texts[key] = value if f == "put" else texts.get(key, "") + value
        return f, value, None, key

    return act


def swapped(random: Random, operations: list[Operation], reach: int = 100) -> list[Operation]:
    """Return the same with the results of two takes exchanged, at most that many takes apart. It may still be valid."""
    takes = [place for place, one in enumerate(operations) if one.value is None and one.status == "ok"]
    spoiled = list(operations)
    if len(takes) > 1:
        number = random.randrange(len(takes) - 1)
        first, second = takes[number], random.choice(takes[number + 1 : number + 1 + reach])
        spoiled[first] = replace(operations[first], result=operations[second].result)
        spoiled[second] = replace(operations[second], result=operations[first].result)
    return spoiled
