"""Compare the checks of reentrant locks, total queues, eventual consistency and logs with their definitions.

    PYTHONPATH=tests python -m support.oracles.fuzz_promises --count 20000

Each seed makes a small history for each model. A definition enumerates what may have happened, and shares no code with
the checker.
"""

import argparse
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import chain, combinations, permutations, product
from random import Random

from msgspec.structs import replace

from splitbrain.checkers import Operation, check

VALID, INVALID, UNKNOWN = "valid", "invalid", "unknown"
Row = tuple[str, object, object]


def subsets(items: Sequence[Operation]) -> Iterator[tuple[Operation, ...]]:
    return chain.from_iterable(combinations(items, size) for size in range(len(items) + 1))


def precedes(first: Operation, second: Operation) -> bool:
    return first.status != "info" and first.return_time < second.call_time


def select(operations: Iterable[Operation], f: str, *statuses: str) -> list[Operation]:
    return [op for op in operations if op.f == f and op.status in statuses]


def draw_status(random: Random) -> str:
    return random.choices(["ok", "info", "fail"], [8, 1, 1])[0]


def schedule(random: Random, rows: Iterable[tuple[int, str, Row]]) -> list[Operation]:
    """Give times to rows of (thread, status, (f, value, result)). Neighbours on different threads may overlap."""
    operations, free_at, crashes = [], Counter[int](), Counter[int]()
    for turn, (thread, status, (f, value, result)) in enumerate(rows):
        call = max(10 * turn, free_at[thread]) + random.random()
        free_at[thread] = end = call + random.choice([1, 1, 1, 15, 25]) + random.random()
        operations.append(
            Operation(
                process=thread + 10 * crashes[thread], f=f, value=value, result=result if status == "ok" else None,
                status=status, call_time=call, return_time=None if status == "info" else end,
            )
        )  # fmt: skip
        crashes[thread] += status == "info"
    return sorted(operations, key=lambda op: op.call_time)


# -- reentrant-lock


def make_lock(random: Random) -> list[Operation]:
    rows, held = [], []
    for _ in range(random.randint(1, 6)):
        owner = held[-1] if held and random.random() < 0.8 else random.choice("ab")
        f = "release" if random.random() < (0.5 if held else 0.1) else "acquire"
        rows.append((random.randrange(3), status := draw_status(random), (f, owner, None)))
        if status == "ok" or (status == "info" and random.random() < 0.5):
            held = [*held, owner] if f == "acquire" else held[:-1]
    return schedule(random, rows)


def define_lock(operations: Sequence[Operation]) -> str:
    """Some order never gives two owners unreleased acquisitions, and never releases more than was acquired."""

    def is_legal(order: Sequence[Operation]) -> bool:
        depth = Counter[object]()
        for op in order:
            depth[op.value] += 1 if op.f == "acquire" else -1
            if depth[op.value] < 0 or len(+depth) > 1:
                return False
        return not any(precedes(later, earlier) for earlier, later in combinations(order, 2))

    if not (done := [op for op in operations if op.status == "ok"]):
        return UNKNOWN
    maybe = [op for op in operations if op.status == "info"]
    return VALID if any(is_legal(o) for some in subsets(maybe) for o in permutations([*done, *some])) else INVALID


# -- total-queue


def make_queue(random: Random) -> list[Operation]:
    rows, queue = [], []
    for turn in range(size := random.randint(1, 8)):
        f = "drain" if turn == size - 1 and random.random() < 0.7 else random.choice(["enqueue", "enqueue", "dequeue"])
        value, result = random.randint(1, 4) if f == "enqueue" else None, None
        if f == "enqueue":
            queue += [value] * random.choice([0, 1, 1, 1, 1, 2]) + [5] * (random.random() < 0.03)
        elif f == "drain":
            result, queue = tuple(queue), []
        elif queue and random.random() < 0.8:
            result = queue.pop(random.randrange(len(queue)))
        rows.append((random.randrange(3), draw_status(random), (f, value, result)))
    return schedule(random, rows)


def define_queue(operations: Sequence[Operation]) -> str:
    """Valid as in Jepsen. Invalid if, whatever the indeterminate removals took, a value precedes an empty queue."""
    removals = select(operations, "dequeue", "ok") + select(operations, "drain", "ok")
    out = Counter(v for op in removals for v in (op.result if op.f == "drain" else [op.result]) if v is not None)
    if out.keys() - {op.value for op in operations if op.f == "enqueue"}:
        return INVALID
    acknowledged = select(operations, "enqueue", "ok")
    if not Counter(op.value for op in acknowledged) - out:
        return VALID if acknowledged or removals else UNKNOWN
    ends = [op for op in removals if op.f == "drain" or op.result is None]
    for end in ends if not select(operations, "drain", "info") else ():
        if not any(precedes(end, other) for other in removals):
            due = Counter(op.value for op in acknowledged if precedes(op, end))
            guesses = product(range(1, 5), repeat=len(select(operations, "dequeue", "info")))
            if all(due - out - Counter(taken) for taken in guesses):
                return INVALID
    return UNKNOWN


# -- eventual consistency


def make_replicated(random: Random, draw: Callable[[int], int], combine: Callable[[list[int]], object]) -> list:
    """Additions, reads that are stale or ahead, and then a final read by most threads, which may begin too early."""
    rows, applied = [], []
    for turn in range(random.randint(0, 6)):
        if random.random() < 0.3:
            seen = applied[: random.randint(0, turn)] + [draw(turn + 1)] * (random.random() < 0.2)
            rows.append((random.randrange(3), "ok", ("read", None, combine(seen))))
            continue
        status = random.choice(["ok", "ok", "ok", "info", "info", "fail"])
        rows.append((random.randrange(3), status, ("add", value := draw(turn), None)))
        applied += [value] * (random.random() < {"ok": 0.95, "info": 0.5, "fail": 0.1}[status])
    for thread in random.sample(range(3), random.choice([0, 2, 3, 3, 3])):
        seen = [value for value in applied if random.random() < 0.93] + [9] * (random.random() < 0.03)
        rows.append((thread, draw_status(random), ("final-read", None, combine(seen))))
    return schedule(random, rows)


def define_eventual(operations: Sequence[Operation], explains: Callable[[Operation, Sequence[Operation]], bool]) -> str:
    """Each final read is explained by the acknowledged additions and some choice of the indeterminate ones."""
    adds = [op for op in operations if op.f == "add"]
    final = [
        read
        for read in select(operations, "final-read", "ok")
        if all(precedes(op, read) or (op.status == "info" and op.call_time < read.call_time) for op in adds)
    ]
    worlds = [[*select(adds, "add", "ok"), *some] for some in subsets(select(adds, "add", "info"))]
    if not final:
        return UNKNOWN
    return VALID if all(any(explains(read, world) for world in worlds) for read in final) else INVALID


def has_unwritten(operations: Sequence[Operation], shows: Callable[[Operation, list[object]], bool]) -> bool:
    """Some read shows no choice of the updates that did not fail, and had begun before it returned."""
    reads = [op for op in operations if op.f.endswith("read") and op.status == "ok"]
    updates = [op for op in operations if not op.f.endswith("read") and op.status != "fail"]
    return not all(
        any(shows(read, [op.value for op in some]) for some in subsets([u for u in updates if not precedes(read, u)]))
        for read in reads
    )


def define_counter(operations: Sequence[Operation]) -> str:
    if has_unwritten(operations, lambda read, amounts: read.result == sum(amounts)):
        return INVALID
    return define_eventual(operations, lambda read, world: read.result == sum(op.value for op in world))


def define_set(operations: Sequence[Operation]) -> str:
    def explains(read: Operation, world: Sequence[Operation]) -> bool:
        earlier = [op for op in operations if op.f != "add" and op.status == "ok" and precedes(op, read)]
        seen = {op.value for op in select(operations, "add", "info") if any(op.value in one.result for one in earlier)}
        return seen <= {op.value for op in world} == set(read.result)

    if has_unwritten(operations, lambda read, elements: set(read.result) == set(elements)):
        return INVALID
    return define_eventual(operations, explains)


def has_final_reads(make: Callable[[Random], list[Operation]]) -> Callable[[Random], list[Operation]]:
    """Draw again until a history marks its final reads. Unmarked ones are tested by example."""
    return lambda random: next(ops for ops in iter(lambda: make(random), None) if ops and ops[-1].f == "final-read")


make_set = has_final_reads(lambda random: make_replicated(random, lambda turn: turn, tuple))
make_counter = has_final_reads(
    lambda random: make_replicated(random, lambda _: random.choice([-3, -1, 0, 1, 2, 4, 10**9 + 7]), sum)
)


def make_register(random: Random) -> list[Operation]:
    """Writes, reads of any of their values, and one final read."""
    rows = []
    for _ in range(random.randint(1, 6)):
        value = random.randint(1, 3)
        row = ("write", value, None) if random.random() < 0.7 else ("read", None, random.choice([None, value]))
        rows.append((random.randrange(3), draw_status(random), row))
    return schedule(random, [*rows, (0, draw_status(random), ("final-read", None, random.choice([None, 1, 2])))])


def define_register(operations: Sequence[Operation]) -> str:
    """Any write that has taken effect may win. `fuzz_deletes` has the cases with erases, and several final reads."""

    def shows(read: Operation, values: list[object]) -> bool:
        return read.result in (values or [None])

    if has_unwritten(operations, shows):
        return INVALID
    as_adds = [replace(op, f="add") if op.f == "write" else op for op in operations]
    return define_eventual(as_adds, lambda read, world: shows(read, [op.value for op in world]))


# -- log

OFFSETS = range(6)
SEEK = "seek-to-beginning?"


def make_log(random: Random) -> list[Operation]:
    rows, log, following = [], {}, Counter[int]()
    for turn in range(size := random.randint(1, 8)):
        thread, status, end = random.randrange(2), draw_status(random), max(log, default=-1)
        if turn < size - 1 and end < 3 and turn < 5 and random.random() < 0.6:
            offset = random.randint(0, 5) if random.random() < 0.15 else end + random.choice([1, 1, 2])
            if random.random() < {"ok": 0.93, "info": 0.5, "fail": 0.1}[status]:
                log[offset] = 10 + turn
            rows.append((thread, status, ("append", 10 + turn, offset)))
            continue
        start = random.choice([0, following[thread], following[thread], random.randint(0, 3)])
        records = [record for record in sorted(log.items()) if record[0] >= start][: random.choice([1, 9, 9, 9])]
        if random.random() < 0.12:
            records.insert(random.randint(0, len(records)), (random.choice(OFFSETS), 10 + random.randrange(size)))
        if records and random.random() < 0.08:
            del records[random.randrange(len(records))]
        following[thread] = records[-1][0] + 1 if records and status == "ok" else following[thread]
        rows.append((thread, status, ("poll", start, tuple(records))))
    return schedule(random, rows)


def define_log(operations: Sequence[Operation]) -> str:
    """Some log holds each acknowledged value once, at its offset, and each poll returned a prefix of a suffix of it."""
    done, maybe, polls = (select(operations, *kind) for kind in (("append", "ok"), ("append", "info"), ("poll", "ok")))

    def explains(log: Sequence[tuple[int, Operation]]) -> bool:
        for poll in polls:
            visible = [(offset, op) for offset, op in log if offset >= poll.value][: len(poll.result)]
            if tuple((offset, op.value) for offset, op in visible) != poll.result:
                return False
            if any(precedes(poll, op) for _, op in visible):
                return False
        return all(
            low < high and not (early.process == late.process and precedes(late, early))
            for (low, early), (high, late) in combinations(log, 2)
        )

    logs = (
        sorted([*((op.result, op) for op in done), *zip(offsets, some, strict=True)], key=lambda entry: entry[0])
        for some in subsets(maybe)
        for offsets in permutations(OFFSETS, len(some))
    )
    if not any(map(explains, logs)):
        return INVALID
    polled = {value for poll in polls for _, value in poll.result}
    return VALID if polled and all(op.value in polled for op in done) else UNKNOWN


def make_kafka(random: Random) -> list[Operation]:
    """A log whose consumers are assigned the key "k", another key or both just before some of their polls."""
    operations = []
    for op in make_log(random):
        if op.f == "poll" and random.random() < 0.5:
            keys, status = random.choice([("k",), ("k", "other"), ("other",)]), draw_status(random)
            times = {"call_time": op.call_time - 2e-9, "return_time": None if status == "info" else op.call_time - 1e-9}
            value = {"keys": keys, SEEK: random.choice([True, False, False, None])}
            operations.append(Operation(process=op.process, f="assign", value=value, status=status, **times))
        operations.append(op)
    return operations


def as_kafka(operations: Sequence[Operation]) -> list[Operation]:
    """Return the history in the form of Maelstrom's kafka workload, in which polls name no offset."""
    return [
        replace(op, f="send", value=[["send", "k", op.value]], result=[["send", "k", [op.result, op.value]]])
        if op.f == "append"
        else replace(op, value=[["poll"]], result=[["poll", {"k": op.result}]] if op.status == "ok" else None)
        if op.f == "poll"
        else op
        for op in operations
    ]


def define_kafka(operations: Sequence[Operation]) -> str:
    """An `assign` with an unknown flag may have rewound its consumer. Invalid means that no choice explains it."""
    unknown = [op for op in select(operations, "assign", "ok") if op.value[SEEK] is None]
    verdicts = {define_consumers(operations, rewinds) for rewinds in subsets(unknown)}
    return next(verdict for verdict in (VALID, UNKNOWN, INVALID) if verdict in verdicts)


def define_consumers(operations: Sequence[Operation], rewinds: Sequence[Operation]) -> str:
    """A poll continues that of its process. A first one begins anywhere, but not beyond a record that nobody polled."""
    positions, rewritten, firsts, elsewhere, unanswered = {}, [], [], set(), []
    for op in operations:
        if op.f == "poll" and op.status == "ok" and op.result:
            firsts += [op] * (op.process not in positions)
            rewritten.append(replace(op, value=positions.get(op.process, op.result[0][0])))
            positions[op.process] = op.result[-1][0] + 1
        else:
            rewritten.append(op)
        if op.f == "poll" and op.status != "ok":
            positions.pop(op.process, None)
            unanswered += [op] * (op.process not in elsewhere)
        elif op.f == "assign" and op.status != "fail":
            elsewhere.discard(op.process)
            if op.status == "info" or "k" not in op.value["keys"]:
                positions.pop(op.process, None)
                elsewhere.update([op.process] * (op.status == "ok"))
            elif op.value[SEEK] or (op in rewinds and op.process in positions):
                positions[op.process] = 0
    polled = {value for poll in select(operations, "poll", "ok") for _, value in poll.result}
    for poll, append in product(firsts, select(operations, "append", "ok")):
        is_excused = any(not precedes(poll, other) for other in unanswered)
        if append.value not in polled and append.result < poll.result[0][0] and not is_excused:
            return INVALID
    return define_log(rewritten)


def make_transactions(random: Random) -> list[Operation]:
    """Concurrent transactions that send records, and then poll both logs from the beginning, mostly seeing a prefix."""
    sent, ends, rows = {"x": [], "y": []}, Counter[str](), []
    for process in range(random.randint(2, 4)):
        status, sends = random.choice(["ok", "ok", "ok", "info", "info", "fail"]), []
        is_committed = random.random() < {"ok": 0.97, "info": 0.6, "fail": 0.1}[status]
        for number, key in enumerate(random.choices("xy", k=random.randint(0, 2))):
            ends[key] = max(0, ends[key] + random.choice([1] * 14 + [2, 0, -1]))
            sends.append(("send", key, (ends[key], 10 * process + number)))
            sent[key] += [(sends[-1][2], process)] * (is_committed and random.random() < 0.95)
        rows.append((process, status, sends))
    operations = []
    for process, status, sends in rows:
        is_dirty = random.random() < 0.3
        seen = {
            key: sorted(record for record, sender in records if sender < process or (is_dirty and sender != process))
            for key, records in sent.items()
        }
        seek = {"keys": ("x", "y"), SEEK: True}
        steps = [*(("send", key, value) for _, key, (_, value) in sends), ("poll",)]
        operations += [
            Operation(process=process, f="assign", value=seek, call_time=0, return_time=1),
            Operation(
                process=process, f="txn", value=steps, result=[*sends, ("poll", seen)], status=status,
                call_time=2, return_time=3,
            ),
        ]  # fmt: skip
    return operations


def define_transactions(operations: Sequence[Operation]) -> str:
    """Some transactions commit in some order, and each poll returned a prefix of each log, all committed by then."""
    transactions = [op for op in operations if op.f == "txn"]
    done = select(transactions, "txn", "ok")

    def list_records(ops: Iterable[Operation], key: str) -> list[tuple[int, int]]:
        return [step[2] for op in ops for step in op.result[:-1] if step[1] == key]

    def explains(order: Sequence[Operation], key: str) -> bool:
        log = sorted(list_records(order, key))
        if len(dict(log)) < len(log) or any(list_records([op], key) != sorted(list_records([op], key)) for op in order):
            return False
        for op in transactions:
            seen, earlier = op.result[-1][1][key], order[: order.index(op)] if op in order else order
            if seen != log[: len(seen)] or not set(seen) <= set(list_records(earlier, key)):
                return False
        return True

    orders = (order for some in subsets(select(transactions, "txn", "info")) for order in permutations([*done, *some]))
    if not any(explains(order, "x") and explains(order, "y") for order in orders):
        return INVALID
    acknowledged = {(key, record) for key in "xy" for record in list_records(done, key)}
    polled = {(key, record) for op in done for key, seen in op.result[-1][1].items() for record in seen}
    has_records = acknowledged or any(any(op.result[-1][1].values()) for op in transactions)
    return VALID if has_records and acknowledged <= polled else UNKNOWN


CASES = {
    "reentrant-lock": (make_lock, define_lock, lambda ops: check(ops, "reentrant-lock")),
    "total-queue": (make_queue, define_queue, lambda ops: check(ops, "total-queue")),
    "eventual set": (make_set, define_set, lambda ops: check(ops, "set", consistency="eventual")),
    "eventual counter": (make_counter, define_counter, lambda ops: check(ops, "counter", consistency="eventual")),
    "eventual register": (make_register, define_register, lambda ops: check(ops, "register")),
    "log": (make_log, define_log, lambda ops: check(ops, "log")),
    "kafka": (make_kafka, define_kafka, lambda ops: check(as_kafka(ops), "log")),
    "kafka transactions": (make_transactions, define_transactions, lambda ops: check(ops, "log")),
}


def outcomes(name: str, seeds: range) -> Counter[str]:
    """Return how often each verdict occurred. Raises AssertionError for a mismatch."""
    make, define, run = CASES[name]
    count = Counter[str]()
    for seed in seeds:
        operations = make(Random(seed))
        expected, result = define(operations), run(operations)
        rows = "\n".join(f"{op.call_time:6.1f} {op.return_time or 0:6.1f} {op}" for op in operations)
        assert result.verdict == expected, f"{name}, seed {seed}: not {expected}, but {result.render()}\n{rows}"
        assert expected != INVALID or result.violation.blocked in result.violation.window
        count[expected] += 1
    return count


def main() -> None:
    options = argparse.ArgumentParser(description=__doc__)
    options.add_argument("--count", type=int, default=20_000)
    options.add_argument("--seed", type=int, default=0)
    given = options.parse_args()
    for name in CASES:
        count = outcomes(name, range(given.seed, given.seed + given.count))
        print(f"{name}: no mismatch in {', '.join(f'{times} {verdict}' for verdict, times in sorted(count.items()))}")


if __name__ == "__main__":
    main()
