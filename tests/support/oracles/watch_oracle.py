"""Compare the model `watch` with brute force: `python -m support.oracles.watch_oracle --count 20000`.

The oracle tries every way to give the writes revisions, and shares no code with the checker.
"""

import argparse
import sys
from collections import Counter
from itertools import pairwise, product
from random import Random

from msgspec.structs import replace

from splitbrain import Operation, Verdict, check
from splitbrain.checkers.models.properties import RELAXATIONS

NAMES, READS = "ab", ("scan", "watch")


def list_changes(op):
    return [(op.value, None)] if op.f == "delete" else [tuple(op.value)] if op.f == "put" else [*map(tuple, op.value)]


def take_snapshot(log, at):
    state = {name: (value, revision) for revision, name, value in log if revision <= at}
    return sorted([name, value, revision] for name, (value, revision) in state.items() if value is not None)


def generate(random, silent_share):
    """Return a history of a correct store, often damaged. That share of its acknowledgements has no revision."""
    ops, log, revision, positions, free = [], [], 0, {}, dict.fromkeys(range(9), -99)
    for step in range(random.randint(3, 6 if silent_share else 9)):
        f = random.choice(["put", "put", "put-many", "delete", "delete", "scan", "scan", "watch", "watch"])
        process = next(process for process in [*random.sample(range(3), 3), *free] if free[process] < 10 * step)
        name, status, value, result = random.choice(NAMES), "ok", None, None
        if f == "scan":
            at = revision if random.random() < 0.9 else random.randint(0, revision)
            result = {"revision": at, "items": take_snapshot(log, at)}
        elif f == "watch":
            after = None if process in positions and random.random() < 0.8 else random.randint(0, revision) // 2
            low = positions[process] if after is None else after
            positions[process] = high = random.choice([revision, random.randint(low, revision)])
            value, result = [0, after], {"events": [[*change] for change in log if low < change[0] <= high]}
            result |= {"through": high} if random.random() < 0.5 else {}
            if random.random() < 0.1:
                result["expired"] = positions.pop(process) + random.randint(0, 2)
        else:
            value = {"put": [name, f"v{step}"], "put-many": [[n, f"{n}{step}"] for n in NAMES], "delete": name}[f]
            status = random.choices(["ok", "info", "fail"], [6, 3, 1])[0]
            if status == "ok" or (status == "info" and random.random() < 0.6):
                revision += random.choice([1, 1, 1, 2])
                log += [(revision, *change) for change in list_changes(Operation(f=f, value=value, call_time=0))]
            result = revision if status == "ok" and random.random() >= silent_share else None
        call = max(free[process] + 1, 10 * step - random.choice([1, 1, 15, 25]))
        free[process] = end = 10 * step + random.choice([2, 2, 16, 26])
        ops.append(
            Operation(f=f, value=value, result=result, process=process, status=status, call_time=call, return_time=end)
        )
    if random.random() < 0.5:
        result = {"events": [*map(list, log)], "through": revision}
        ops.append(Operation(f="watch", value=[0, 0], result=result, process=9, call_time=200, return_time=201))
    for _ in range(random.choice([0, 1, 1, 2])):
        index = random.randrange(len(ops))
        ops[index] = damage(ops[index], random, silent_share)
    return ops


def damage(op, random, silent_share):
    shift = random.choice([-1, 1])
    if op.f not in READS:
        if op.result and random.random() < 0.5:
            return replace(op, result=max(1, op.result + shift))
        return replace(op, status=random.choice(["fail", "info", "ok" if silent_share else "info"]), result=None)
    rows, field, column = (op.result["items"], "revision", 2) if op.f == "scan" else (op.result["events"], "through", 0)
    match random.randrange(7) if rows else random.choice([0, 6]):
        case 0:
            op.result[field] = max(0, op.result.get(field, 2) + shift)
        case 1 | 2:
            rows.remove(random.choice(rows))
        case 3:
            rows.append([*random.choice(rows)])
        case 4:
            random.shuffle(rows)
        case 5:
            row = random.choice(rows)
            row[column] = max(1, row[column] + shift)
        case _:
            revision, name, value = random.randint(1, 5), random.choice(NAMES), f"v{random.randrange(4)}"
            rows.append([name, value, revision] if op.f == "scan" else [revision, name, random.choice([value, None])])
    return op


def is_valid(ops, consistency):
    writes = [index for index, op in enumerate(ops) if op.f not in READS and op.status != "fail"]
    shown = {index: op.result["revision"] for index, op in enumerate(ops) if op.f == "scan"}
    for index, op in enumerate(ops):
        if op.f == "watch":
            shown[index] = max([0, *(event[0] for event in op.result["events"])])
    known = [*shown.values(), *(ops[index].result or 0 for index in writes)]
    known += [op.result.get("through", 0) for op in ops if op.f == "watch"]
    top = max([0, *known]) + sum(ops[index].status == "ok" and not ops[index].result for index in writes)

    def extend(chosen, rest):
        if not rest:
            log = sorted((revision, *change) for i, revision in chosen.items() for change in list_changes(ops[i]))
            return explains(ops, log, shown | chosen, consistency)
        index, op = rest[0], ops[rest[0]]
        if op.status == "info" and extend(chosen, rest[1:]):
            return True
        options = ({op.result} if op.result else {*range(1, top + 1)}) - {*chosen.values()}
        candidates = (chosen | {index: revision} for revision in options)
        return any(follows_time(ops, shown | more, consistency) and extend(more, rest[1:]) for more in candidates)

    return extend({}, sorted(writes, key=lambda index: not ops[index].result))


def follows_time(ops, revisions, consistency):
    for (i, first), (j, second) in product(revisions.items(), repeat=2):
        a, b = ops[i], ops[j]
        if second > first or a.status != "ok" or a.return_time >= b.call_time or b.f == "watch":
            continue
        is_session = a.process == b.process and all(op.status == "ok" for op in ops[i:j] if op.process == a.process)
        if b.f != "scan" or (second < first and (is_session or "session-scans" not in consistency)):
            return False
    return True


def explains(ops, log, revisions, consistency):
    streams, is_strict = {}, "redelivers" not in consistency
    for index, op in enumerate(ops):
        if op.f == "scan" and sorted(op.result["items"]) != take_snapshot(log, op.result["revision"]):
            return False
        if op.f != "watch":
            continue
        low = streams[op.process] if op.value[1] is None else op.value[1]
        events, through = [*map(tuple, op.result["events"])], op.result.get("through")
        streams[op.process] = high = max(low, through or 0, revisions[index])
        new = events if is_strict else [event for event in dict.fromkeys(events) if event[0] > low]
        if not {*events} <= {*log} or Counter(new) != Counter(change for change in log if low < change[0] <= high):
            return False
        if any(a[0] > b[0] for a, b in pairwise(new)) or op.result.get("expired", high + 1) <= high:
            return False
        if is_strict and through not in (None, high):
            return False
        revisions[index] = high if high > low else revisions[index]
    return follows_time(ops, revisions, consistency)


def compare(seed, silent_share=0.0):
    """Return whether the seed's history is valid by brute force, and the checker's result."""
    random = Random(seed)
    ops, consistency = generate(random, silent_share), random.choice([None, None, *RELAXATIONS])
    # A well-covered second key, so that no verdict is unknown for lack of coverage.
    events = [[number, "a", f"x{number}"] for number in range(1, 11)]
    others = [Operation(f="put", key=1, value=event[1:], call_time=0, process=20 + event[0]) for event in events]
    poll = Operation(f="watch", key=1, value=[0, 0], result={"events": events}, call_time=1, return_time=2, process=20)
    others += [poll, replace(poll, key=None, result={"events": []}, process=19)]
    return is_valid(ops, consistency or ""), check([*ops, *others], "watch", consistency=consistency)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--count", type=int, default=20_000)
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--silent", type=float, default=0.0, help="the share of writes that return no revision")
    given, outcomes = parser.parse_args(), Counter()
    for seed in range(given.seed, given.seed + given.count):
        expected, result = compare(seed, given.silent)
        outcomes[str(result.violation.anomaly if result.violation else result.verdict)] += 1
        if result.verdict is (Verdict.INVALID if expected else Verdict.VALID):
            outcomes["disagreements"] += 1
            print(f"seed {seed}: {result.verdict}: {result.reason}")
    print(dict(outcomes))
    sys.exit(bool(outcomes["disagreements"]))


if __name__ == "__main__":
    main()
