"""The definition of leases by brute force, and small histories to compare the checker on.

    PYTHONPATH=tests python -m support.oracles.lease_oracle --count 20000

The oracle tries every order of the operations and of the expiries, and gives each the earliest moment that is left. It
shares no code with the checker.
"""

import argparse
from collections import Counter
from math import inf
from random import Random
from typing import NamedTuple
from unittest.mock import patch

from msgspec.structs import replace

from splitbrain.checkers import Operation, check
from splitbrain.checkers.leases import search

LOCKS = ("mutex", "lock", "reentrant-lock", "fenced-lock")
KEYS = ("cas-register", "revision-register", "kv")
MODELS = (*LOCKS, *KEYS)


class World(NamedTuple):
    """`contents` is the holder or the value. `number` is the newest token or the version."""

    contents: object = None
    held_until: float = inf
    length: float = inf
    acquisitions: int = 0
    own_token: int | None = None
    number: int = -1


def is_valid(operations, model, margin=0):
    relevant = [op for op in operations if op.status != "fail" or op.error == "mismatch"]
    apply = apply_to_lock if model in LOCKS else apply_to_key
    seen = set()

    def explore(left, world, now):
        if all(relevant[index].status == "info" for index in left):
            return True
        if (left, world, now) in seen:
            return False
        seen.add((left, world, now))
        if world.contents is not None and world.held_until < inf:
            emptied = World(number=world.number if model in LOCKS else -1)
            if explore(left, emptied, max(now, world.held_until - margin)):
                return True
        for index in left:
            op = relevant[index]
            moment = max(now, op.call_time)
            if op.status != "info" and moment > op.return_time:
                continue
            after = apply(world, op, model, relevant)
            if after is not None and explore(left - {index}, after, moment):
                return True
        return False

    return explore(frozenset(range(len(relevant))), World(), -inf)


def grant(world, op, length):
    return world._replace(held_until=-inf if length == 0 else op.call_time + length, length=length)


def extend(world, op, length):
    granted = grant(world, op, length)
    return granted if length < world.length else granted._replace(held_until=max(granted.held_until, world.held_until))


def apply_to_lock(world, op, model, operations):
    owner = "anyone" if model == "mutex" else op.value
    is_holder = world.contents == owner
    if op.f == "release":
        if not is_holder:
            return None
        if world.acquisitions == 1:
            return World(number=world.number)
        world = world._replace(acquisitions=world.acquisitions - 1)
        return world if model == "reentrant-lock" else grant(world, op, 0)
    if op.f == "renew":
        own = [
            other.lease for other in operations if other.f != "release" and (model == "mutex" or other.value == owner)
        ]
        length = min(filter(None, own), default=0) if op.lease is None else op.lease
        return extend(world, op, length) if is_holder else None

    length = op.lease if op.lease is not None else 0 if model == "fenced-lock" else inf
    if world.contents is not None and (not is_holder or model == "mutex"):
        return None
    if is_holder and op.status == "info":
        return extend(world, op, length)
    token = op.result if model == "fenced-lock" and op.status == "ok" else None
    if token is None or token == world.own_token:
        return grant(world._replace(contents=owner, acquisitions=world.acquisitions + 1), op, length)
    return (
        grant(World(owner, acquisitions=1, own_token=token, number=token), op, length) if token > world.number else None
    )


def apply_to_key(world, op, model, operations):
    contents = world.contents
    length = inf if op.lease is None else op.lease
    if op.f in ("read", "get"):
        if op.status == "info":
            return world
        if (op.result or None) != contents:
            return None
        if op.version is None or contents is None:
            return world
        return world._replace(number=op.version) if op.version >= world.number else None
    if op.f == "renew":
        lengths = [other.lease for other in operations if other.status != "fail" and other.f not in ("read", "get")]
        length = min(filter(None, lengths), default=0) if op.lease is None else op.lease
        return None if contents is None else extend(world, op, length)
    if op.f == "delete":
        return World()
    if op.f == "append":
        granted = grant(world, op, length)
        if contents is not None:
            granted = (
                world if op.lease is None else granted._replace(held_until=min(granted.held_until, world.held_until))
            )
        return granted._replace(contents=(contents or "") + op.value)
    if op.f == "cas" and op.status == "fail":
        return world if contents != op.value[0] else None
    if op.f == "cas" and contents != op.value[0]:
        return None

    version = world.number + 1 if op.version is None or op.status == "info" else op.version
    if model == "revision-register" and version <= world.number:
        return None
    keeps_lease = op.f == "cas" and op.lease is None and contents is not None
    after = world if keeps_lease else grant(world, op, length)
    value = op.value[1] if op.f == "cas" else op.value
    return after._replace(contents=value, number=version if model == "revision-register" else -1)


def draw_history(random, model, size=7):
    """Return operations that overlap in part, with leases about as long as the gaps between them."""
    lengths = random.choice([[4], [4], [9], [2, 7], [None, 5], [0, 3, None]])
    operations = []
    time = 0
    for number in range(random.randint(2, size)):
        time += random.choice([0, 1, 1, 2, 5])
        f, value, result, version = draw_call(random, model, number)
        status = random.choices(["ok", "info", "fail"], [7, 2, 1])[0]
        op = Operation(
            f=f,
            value=value,
            result=result if status == "ok" else None,
            version=version if status == "ok" else None,
            status=status,
            error="mismatch" if f == "cas" and status == "fail" else None,
            process=number,
            call_time=time,
            return_time=None if status == "info" else time + random.choice([0, 0, 1, 3, 8]),
            lease=None if f in ("release", "read", "get", "delete") else random.choice(lengths),
        )
        operations.append(op)
    first = draw_call(random, model, 0, is_first=True)
    operations[0] = replace(
        operations[0], f=first[0], value=first[1], result=first[2], version=None, lease=4, error=None
    )
    return operations


def draw_call(random, model, number, is_first=False):
    if model in LOCKS:
        f = "acquire" if is_first else random.choices(["acquire", "release", "renew"], [5, 2, 1])[0]
        token = max(2, number + random.choice([0, 1, 2, 2, 2, 2])) if (model, f) == ("fenced-lock", "acquire") else None
        return f, None if model == "mutex" else random.choice("aabbc"), token, None
    values = ["x", "y"]
    version = number + random.choice([-2, 0, 1, 1]) + 2 if model == "revision-register" else None
    read, write, other = ("get", "put", "append") if model == "kv" else ("read", "write", "cas")
    f = write if is_first else random.choices([read, write, other, "delete", "renew"], [6, 3, 2, 1, 1])[0]
    if f == read:
        return f, None, random.choice([None, None, *values, "xy" if model == "kv" else "x"]), version
    if f == "cas":
        return f, (random.choice([None, *values]), random.choice([*values, "z"])), None, version
    if f in (write, "append"):
        return f, random.choice([*values, *values, f"v{number}"]), None, version
    return f, None, None, None


def compare(operations, model, margin=0, engine="auto"):
    """Assert that the checker agrees with the oracle, and return the result."""
    result = check(operations, model, lease_margin=margin, engine=engine)
    if all(op.status == "info" or (op.status == "fail" and op.error is None) for op in operations):
        assert result.verdict == "unknown"
        return result
    expected = "valid" if is_valid(operations, model, margin) else "invalid"
    assert result.verdict == expected, "\n".join([model, result.reason, *map(repr, operations)])
    return result


def compare_shortcuts(operations, model):
    """Assert that the oracle agrees with the rules that reject a history without trying every order."""
    with patch.object(search, "_PATIENCE_STEPS", 0):
        compare(operations, model)


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--count", type=int, default=20_000)
    parser.add_argument("--seed", type=int, default=0)
    arguments = parser.parse_args()
    verdicts = Counter()
    for seed in range(arguments.seed, arguments.seed + arguments.count):
        for model in MODELS:
            random = Random(f"{seed}/{model}")
            operations = draw_history(random, model, size=9)
            result = compare(operations, model, margin=random.choice([0, 0, 1]))
            compare_shortcuts(operations, model)
            verdicts[model, str(result.verdict)] += 1
    for (model, verdict), count in sorted(verdicts.items()):
        print(f"{model:<18} {verdict:<8} {count}")


if __name__ == "__main__":
    main()
