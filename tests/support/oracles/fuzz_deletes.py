"""Compare the checks of histories with deletes, many of them indeterminate, with brute force.

    PYTHONPATH=tests python -m support.oracles.fuzz_deletes --count 20000

Each seed makes a small history for each check. A definition enumerates what may have happened, and shares no code with
the checker.
"""

import argparse
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from functools import cache, partial
from itertools import product
from random import Random

from msgspec import UNSET

from splitbrain.checkers import Budget, Operation, Result, check, models
from splitbrain.checkers.budget import Meter
from splitbrain.checkers.final_read import READ, check_with_final_read
from splitbrain.checkers.further_violations import find_all_violations
from splitbrain.checkers.history import History
from splitbrain.checkers.linearizability.counterexample.record import serialize_violation
from support.oracles.fuzz_promises import precedes, select

Operations = Sequence[Operation]


def place(random: Random, turn: int, status: str, **fields: object) -> Operation:
    """Return an operation that is pending at the time `turn`, and may overlap its neighbours."""
    call = turn - random.random() * random.choice([0.4, 0.4, 3])
    end = None if status == "info" else turn + random.random() * random.choice([0.4, 0.4, 3])
    return Operation(process=turn, status=status, call_time=call, return_time=end, **fields)


def draw_outcome(random: Random) -> tuple[str, bool]:
    """Return the status of an update, and whether it takes effect."""
    status = random.choices(["ok", "info", "fail"], [6, 3, 1])[0]
    return status, status == "ok" or (status == "info" and random.random() < 0.5)


def is_linearizable(operations: Operations, start: object, step: Callable) -> bool:
    """Try every order. `step` yields the states that an operation may lead to."""

    @cache
    def can_finish(left: frozenset[Operation], state: object) -> bool:
        if all(op.status == "info" for op in left):
            return True
        ready = [op for op in left if not any(precedes(other, op) for other in left)]
        return any(can_finish(left - {op}, after) for op in ready for after in step(state, op))

    return can_finish(frozenset(op for op in operations if op.status != "fail" or op.error), start)


# -- linearizable registers


def make_register(random: Random, size: int = 0, flaw_rate: float = 0.15) -> list[Operation]:
    """Return a history with an erase. At each turn, the store may go back to an earlier state, or skip a version."""
    size = size or random.randint(3, 10)
    names = [*random.choices(["read", "write", "cas", "erase"], [4, 3, 2, 1], k=size), "read"]
    names[random.randrange(size)] = "erase"
    states = [(None, 0)]
    operations = []
    for turn, f in enumerate(names):
        value, version = states[-1]
        if random.random() < flaw_rate:
            value, version = random.choice([*states, (value, version + 1)])
        status, has_effect = draw_outcome(random)
        new = 0 if random.random() < flaw_rate else turn  # so that some values repeat
        old = random.choice(states[-2:])[0]
        fields = {"value": {"write": new, "cas": (old, new)}.get(f)}
        if f == "read":
            status = "ok"
            fields["result"] = value
        elif f == "cas" and old != value:
            if status == "ok":
                status = "fail"
                fields |= {"error": "mismatch", "actual": random.choice([value, value, UNSET])}
        elif has_effect and f == "erase":
            value = None
            version = random.choice([0, version, version + 1])
        elif has_effect:
            value = new
            version += 1
        states.append((value, version))
        if f != "erase" and status != "info" and random.random() >= flaw_rate:
            fields["version"] = random.randrange(9) if value is None else version
        operations.append(place(random, turn, status, f=f, **fields))
    return operations


def step_register(model: str, state: tuple, op: Operation) -> Iterator[tuple]:
    value, version = state
    if op.f == "erase":
        yield from ((None, count) for count in (range(version + 2) if model == "versioned-register" else [-1]))
        return
    if op.f == "read" and op.result != value:
        return
    if op.f == "cas" and ((op.value[0] == value) == (op.status == "fail") or op.actual not in (UNSET, value)):
        return
    if op.f != "read" and op.status != "fail":
        value = op.value[1] if op.f == "cas" else op.value
        version += 1
    is_blind = op.status == "fail" and op.actual is UNSET
    if model == "cas-register" or op.version is None or value is None or is_blind:
        yield value, version
    elif op.version == version or (model == "revision-register" and op.version > version):
        yield value, op.version


def define_register(model: str, operations: Operations) -> bool:
    start = None, 0 if model == "versioned-register" else -1
    return is_linearizable(operations, start, partial(step_register, model))


# -- linearizable sets


def make_set(random: Random, size: int = 0, flaw_rate: float = 0.15) -> list[Operation]:
    """Return a history that ends with a read. Before each read, the store may lose or regain an element."""
    size = size or random.randint(3, 10)
    members = set()
    added = []
    operations = []
    for turn, f in enumerate(["add", *random.choices(["add", "remove", "read"], [2, 1, 2], k=size)]):
        if f == "read":
            if random.random() < flaw_rate:
                members ^= {random.choice(added)}
            operations.append(place(random, turn, "ok", f=f, result=tuple(members)))
            continue
        status, has_effect = draw_outcome(random)
        element = turn if f == "add" else random.choice(added)
        added.append(element)
        if has_effect:
            members = members | {element} if f == "add" else members - {element}
        operations.append(place(random, turn, status, f=f, value=element))
    return [*operations, place(random, size + 10, "ok", f="read", result=tuple(members))]


def step_set(members: frozenset, op: Operation) -> Iterator[frozenset]:
    if op.f == "add":
        yield members | {op.value}
    elif op.f == "remove":
        yield members - {op.value}
    elif members == set(op.result):
        yield members


def define_set(operations: Operations) -> bool:
    return is_linearizable(operations, frozenset(), step_set)


def define_last_read(operations: Operations) -> bool:
    for read in select(operations, "read", "ok"):
        added = {op.value for op in select(operations, "add", "ok", "info") if not precedes(read, op)}
        if not added.issuperset(read.result):
            return False
    return define_set([*(op for op in operations if op.f != "read"), operations[-1]])


def check_last_read(operations: Operations) -> Result:
    history = History.of_operations(operations)
    return check_with_final_read(history, models.set_model(), READ, Budget(), ignore_earlier=True)


# -- eventual consistency, of a register and of a set with one element


def make_eventual(write: str, delete: str, random: Random) -> list[Operation]:
    """Return sequential operations of two threads, and two series of two final reads."""
    names = [write, "read", delete]
    for _ in range(random.randrange(3)):
        names.insert(random.randrange(4), random.choice(names))
    results = [(), (1,)] if write == "add" else [None, 1, 1, 2]
    processes = [0, 1]
    rows = []
    for turn, f in enumerate(names):
        thread = int(random.random() < 0.2)
        row = {"f": f, "process": processes[thread]}
        if f == "read":
            row["result"] = random.choice(results)
        else:
            row["status"] = draw_outcome(random)[0]
            row["value"] = {"erase": None, "write": names[: turn + 1].count(f)}.get(f, 1)
            processes[thread] += 2 * (row["status"] == "info")
        rows.append(row)
    result = random.choice(results)
    for process in processes * 2:
        if random.random() < 0.3:
            result = random.choice(results)
        rows.append({"f": "final-read", "process": process, "result": result})
    return [Operation(call_time=turn, return_time=turn + 0.5, **row) for turn, row in enumerate(rows)]


def define_eventual(write: str, delete: str, operations: Operations) -> bool:
    """Some update has won. Indeterminate ones may arrive later, but one of them has won by the last series."""
    absent = () if write == "add" else None

    def outcome(op: Operation) -> object:
        return {delete: absent, "add": (1,)}.get(op.f, op.value)

    writes = select(operations, write, "ok", "info")
    deletes = select(operations, delete, "ok", "info")
    reads = select(operations, "read", "ok")
    final = [op.result for op in select(operations, "final-read", "ok")]
    for read in reads + select(operations, "final-read", "ok"):
        if read.result not in (absent, *(outcome(op) for op in writes if not precedes(read, op))):
            return False
    if write == "add" and not deletes:  # as in Jepsen, an element is known once it is acknowledged or read
        known = [op for op in operations if op.result or (op.f == "add" and op.status == "ok")]
        misses = [op for op in operations[-4:] if not op.result]
        return not writes or not any(precedes(*pair) for pair in product(known, misses))
    for only, read, op in product(writes if len(writes) == 1 else [], reads, select(operations, delete, "ok")):
        if precedes(only, read) and precedes(read, op) and (read.process, read.result) == (op.process, outcome(only)):
            return set(final) == {absent}
    winners = {outcome(op) for op in writes + deletes}
    if not any(op.status == "ok" for op in writes + deletes):
        winners.add(absent)
    late = {outcome(op) for op in writes + deletes if op.status == "info"}
    allowed = [[winner] * 4 for winner in winners]
    for winner, last in product(winners, late):
        allowed += [[*first, last, last] for first in product({winner, *late}, repeat=2)]
    return final in allowed


CASES = {
    **{
        model: (make_register, partial(define_register, model), partial(check, model=model))
        for model in ("cas-register", "versioned-register", "revision-register")
    },
    "versioned-register by search": (
        make_register,
        partial(define_register, "versioned-register"),
        partial(check, model="versioned-register", engine="search"),
    ),
    "set-full": (make_set, define_set, partial(check, model="set")),
    "set": (make_set, define_last_read, check_last_read),
    **{
        f"eventual {model}": (
            partial(make_eventual, *names),
            partial(define_eventual, *names),
            partial(check, model=model, consistency="eventual"),
        )
        for model, names in {"register": ("write", "erase"), "set": ("add", "remove")}.items()
    },
}


def outcomes(name: str, seeds: range) -> Counter[str]:
    """Return how often each verdict occurred. Raises AssertionError for a mismatch."""
    make, define, run = CASES[name]
    count = Counter[str]()
    for seed in seeds:
        operations = make(Random(seed))
        expected = "valid" if define(operations) else "invalid"
        result = run(operations)
        rows = "\n".join(f"{op.call_time:6.1f} {op.return_time or 0:6.1f} {op}" for op in operations)
        assert result.verdict == expected, f"{name}, seed {seed}: not {expected}, but {result.render()}\n{rows}"
        if result.violation is not None:
            for violation in find_all_violations(result, Meter(Budget())).violations:
                assert serialize_violation(violation).rule
        count[expected] += 1
    return count


def main() -> None:
    options = argparse.ArgumentParser(description=__doc__)
    options.add_argument("--count", type=int, default=20_000)
    options.add_argument("--seed", type=int, default=0)
    given = options.parse_args()
    for name in CASES:
        count = outcomes(name, range(given.seed, given.seed + given.count))
        print(f"{name}: no mismatch in {count['valid']} valid and {count['invalid']} invalid histories", flush=True)


if __name__ == "__main__":
    main()
