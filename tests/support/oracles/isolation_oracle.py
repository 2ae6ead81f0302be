"""Random histories of transactions, and what brute force says about them. It shares no code with the checker.

`make fuzz-isolation FUZZ_ARGS="--count 20000"` compares so many of each model, and stops at the first difference.
"""

import argparse
import re
import sys
from collections import Counter
from functools import cache
from itertools import combinations, groupby
from random import Random

import networkx as nx
from msgspec.structs import replace

from splitbrain.checkers import Budget, History, Operation, Verdict
from splitbrain.checkers.budget import Meter
from splitbrain.checkers.transactions.check import check_isolation

LEVELS = {  # whose earlier transactions count, and whether transactions may overlap
    "strict-serializable": ("all", False),
    "strong-session-serializable": ("own", False),
    "serializable": (None, False),
    "strong-snapshot-isolation": ("all", True),
    "strong-session-snapshot-isolation": ("own", True),
    "snapshot-isolation": (None, True),
}
SESSION_SNAPSHOTS = "strong-session-snapshot-isolation"
ATOMIC_LEVELS = ("read-atomic", "monotonic-atomic-view")
WEAK_LEVELS = ("read-committed", "read-uncommitted")
STORES = ("serial", "stale", "snapshot", "old snapshot", "no conflicts", "committed", "forked")
IN_PLACE_STORES = ("no locks", "write locks")


def executed(steps, store):
    """Return the steps with what they read, and the store afterwards."""
    store, done = dict(store), []
    for action, key, value in steps:
        if action != "r":
            store[key] = value if action == "w" else (*store.get(key, ()), value)
        done.append((action, key, store.get(key) if action == "r" else value))
    return tuple(done), store


def written(steps):
    return {key for action, key, _ in steps if action != "r"}


def recorded(random, write, kind, count, clients, keys, lost=0.1, lag=3):
    """Return the operations of clients on a store of that kind. `keys(n)` are those of the nth transaction.

    Stale reads see one of the latest `lag` states.
    """
    states, operations, running, values = [{}], [], {}, iter(range(1, 1 << 30))
    time = begun = 0
    unseen = {}  # for each process: the number of commits since its last transaction

    def client(process, names):
        call, choices = (
            time,
            [(random.random() < 0.5, random.choice(names)) for _ in range(random.choice((1, 2, 3, 3, 4)))],
        )
        steps = tuple((write, key, next(values)) if writes else ("r", key, None) for writes, key in choices)
        yield
        is_old = kind == "old snapshot" or (kind == "stale" and not written(steps))
        seen = random.choice(states) if is_old else states[-1]
        if kind == "session snapshot":
            seen = random.choice(states[-1 - unseen.get(process, lag) :])
        if kind not in ("serial", "stale"):
            yield
        if kind == "forked":
            seen = {key: state[key] for key in names if key in (state := random.choice(states))}
        result = executed(steps, seen)[0]
        if kind == "committed":
            result = tuple(executed(steps, random.choice(states[1 - lag :]))[0][place] for place in range(len(steps)))
        conflicts = "snapshot" in kind and any(seen.get(key) != states[-1].get(key) for key in written(steps))
        status = "fail" if conflicts or random.random() < lost / 2 else "ok"
        if status == "ok" and written(steps):
            states[:] = [*states[1 - lag :], executed(steps, states[-1])[1]]
            unseen.update({other: commits + 1 for other, commits in unseen.items()})
        unseen[process] = 0
        yield
        status = "info" if random.random() < lost else status
        timed = Operation(f="txn", process=process, value=steps, status=status, call_time=call, return_time=time)
        operations.append(replace(timed, result=result) if status == "ok" else timed)
        del running[process]

    while running or begun < count:
        time, process = time + 1, random.randrange(clients)
        if process not in running and begun < count:
            running[process], begun = client(process, keys(begun)), begun + 1
        if process in running:
            next(running[process], None)
    return operations


def recorded_in_place(random, write, kind, count, keys):
    """Return the operations of clients whose steps interleave on one shared state, so that reads are dirty."""
    log, operations, owners, values, time = [], [], {}, iter(range(1, 1 << 30)), 0

    def client(process):
        call, result, share = time, [], random.choice((0.3, 0.6, 0.9))
        choices = [(random.random() < share, random.choice(keys)) for _ in range(random.randint(1, 5))]
        steps = tuple((write, key, next(values)) if writes else ("r", key, None) for writes, key in choices)
        status = "fail" if random.random() < 0.1 else "ok"
        for step in steps:
            if step[0] != "r" and kind == "write locks" and owners.setdefault(step[1], process) != process:
                status = "fail"
                break
            result.append(executed([*log, step], {})[0][-1])
            log.extend([step] * (step[0] != "r"))
            yield True
        if status == "fail":
            log[:] = [step for step in log if step not in steps]
        for key in [key for key, owner in owners.items() if owner == process]:
            del owners[key]
        status = "info" if random.random() < 0.15 else status
        timed = Operation(f="txn", process=process, value=steps, status=status, call_time=call, return_time=time)
        operations.append(replace(timed, result=tuple(result)) if status == "ok" else timed)

    waiting = [client(process) for process in range(count)]
    concurrency = random.randint(2, 3)
    while waiting:
        time, chosen = time + 1, random.choice(waiting[:concurrency])
        if not next(chosen, False):
            waiting.remove(chosen)
    return operations


def damaged(random, operations, write):
    """Change one read: garbage, a duplicate, another order, an element less, or anybody's value."""
    reads = [(n, at) for n, one in enumerate(operations) for at, step in enumerate(one.result or ()) if step[0] == "r"]
    for number, place in random.sample(reads, min(1, len(reads))):
        steps = list(operations[number].result)
        _, key, old = steps[place]
        any_value = random.choice([0] + [s[2] for one in operations for s in one.value if s[:2] == (write, key)])
        old = old or ()
        others = [None, any_value] if write == "w" else [(*old, any_value), old + old[:1], old[::-1], old[1:], old[:-1]]
        if write != "w" and old:
            cut = random.randrange(len(old))
            others += [old[:cut] + old[cut + 1 :], (*old[:cut], any_value, *old[cut:]), old[cut:] + old[:cut]]
        steps[place] = "r", key, None if (new := random.choice(others)) == () else new
        operations[number] = replace(operations[number], result=tuple(steps))


def random_history(seed, model):
    random, write = Random(seed), "append" if model == "list-append" else "w"
    if random.random() < 0.4:
        keys, kind = "xyz"[: random.randint(1, 3)], random.choice(IN_PLACE_STORES)
        operations = recorded_in_place(random, write, kind, random.randint(2, 6), keys)
    else:
        keys, kind = "xyzu"[: random.randint(2, 4)], random.choice(STORES)
        operations = recorded(random, write, kind, random.randint(5, 9), random.randint(2, 8), lambda _: keys)
    while random.random() < 0.2:
        damaged(random, operations, write)
    return History.of_operations(operations)


def lagging_history(seed, model):
    """Return a history of a store with very stale reads, which tells the weaker levels apart."""
    random, write = Random(seed), "append" if model == "list-append" else "w"
    keys, kind = "xyzu"[: random.randint(2, 4)], random.choice(("session snapshot",) * 2 + ("forked", "committed"))
    count, clients = random.randint(5, 9), random.randint(2, 5)
    return History.of_operations(recorded(random, write, kind, count, clients, lambda _: keys, lag=6))


def precedes(one, other, whose):
    counts = whose == "all" or (whose == "own" and one.process == other.process)
    return counts and one.status == "ok" and one.return_time < other.call_time


def may_begin(ones, n, done, running, store, level):
    whose, may_overlap = LEVELS[level]
    one = ones[n]
    if one.status == "fail" or any(not may_overlap or written(one.value) & written(ones[m].value) for m in running):
        return False
    if one.status == "ok" and executed(one.value, store)[0] != one.result:
        return False
    return all(m in done for m, other in enumerate(ones) if precedes(other, one, whose))


def brute_force(history, level):
    """Try every interleaving of snapshots and commits."""
    ones = list(history)
    needed = {n for n, one in enumerate(ones) if one.status == "ok"}
    lists = [(n, key, value or ()) for n in needed for action, key, value in ones[n].result if action == "r"]
    lists = lists if any(step[0] == "append" for one in ones for step in one.value) else []

    @cache
    def can_finish(done, running, items):
        store, begun = dict(items), done | running
        if needed <= done:
            return True
        if any(n not in begun and value[: len(store.get(key, ()))] != store.get(key, ()) for n, key, value in lists):
            return False  # lists only grow
        wanted = {key for n in needed - begun for action, key, _ in ones[n].value if action == "r"}
        for n in running:
            after = frozenset(item for item in executed(ones[n].value, store)[1].items() if item[0] in wanted)
            if can_finish(done | {n}, running - {n}, after):
                return True
        ready = (n for n in range(len(ones)) if n not in begun and may_begin(ones, n, done, running, store, level))
        return any(can_finish(done, running | {n}, items) for n in ready)

    return can_finish(frozenset(), frozenset(), frozenset())


def observations(operations, committed, level):
    """Return (reader, key, writers) for each read, or None if a read is impossible in any version order.

    `writers` are the committed transactions whose versions the read shows, oldest first. A reader may have buffered its
    own writes, so those at the end of a list show no order. At read-uncommitted a read may include writes that were
    rolled back, and may lack some appends of a writer, but not its last one if another writer follows.
    """
    origin = {
        (key, value): (writer, index)
        for writer, operation in enumerate(operations)
        for index, (action, key, value) in enumerate(operation.value)
        if action != "r"
    }
    are_lists = any(step[0] == "append" for operation in operations for step in operation.value)
    reads = [
        (reader, index, *step) for reader in committed for index, step in enumerate(operations[reader].result or ())
    ]
    observed = []
    for reader, index, _, key, value in (read for read in reads if read[2] == "r"):
        writes = [
            origin.get((key, item)) for item in (value if isinstance(value, tuple) else [value]) if item is not None
        ]
        if None in writes or len(set(writes)) < len(writes):
            return None  # never written, or applied twice
        if level == "read-committed" and any(writer not in committed for writer, _ in writes):
            return None  # G1a
        writes = [write for write in writes if write[0] in committed]
        if any(writer == reader and step > index for writer, step in writes):
            return None  # not written yet
        if any(first[0] == second[0] and first > second for first, second in combinations(writes, 2)):
            return None  # not in the order of their transaction
        while writes and writes[-1][0] == reader:
            writes.pop()
        runs = [(writer, list(run)) for writer, run in groupby(writes, key=lambda write: write[0])]
        for number, (writer, run) in enumerate(runs, 1):
            every = sorted(write for (name, _), write in origin.items() if name == key and write[0] == writer)
            if level == "read-committed" and run != (every if are_lists else every[-1:]):
                return None  # G1b, or a part of a version
            if number < len(runs) and run[-1] != every[-1]:
                return None  # G0: another transaction wrote between two writes of this one
        observed.append((reader, key, [writer for writer, _ in runs]))
    return observed


def may_commit_next(operations, transaction, done, observed, level):
    """Return whether all ww edges into the transaction, and at read-committed all wr edges, come from those `done`."""
    appended = {key for action, key, _ in operations[transaction].value if action == "append"}
    for reader, key, writers in observed:
        position = sum(key in written(operations[other].value) for other in done)
        if key in appended and writers[position : position + 1] not in ([], [transaction]):
            return False
        if level == "read-committed" and reader == transaction and not done.issuperset(writers):
            return False
    return True


def weak_brute_force(history, level):
    """Try every outcome of the unanswered transactions and every version order, for Adya's PL-1 or PL-2.

    PL-1 forbids G0, a cycle of ww edges. PL-2 also forbids G1a, G1b and G1c, a cycle of ww and wr edges. A graph has no
    cycle exactly if some order of its nodes agrees with all edges, and that order gives the version order of every key.
    """
    operations = list(history)
    certain = {number for number, operation in enumerate(operations) if operation.status == "ok"}
    unanswered = [number for number, operation in enumerate(operations) if operation.status == "info"]

    def has_order(committed):
        observed = observations(operations, committed, level)
        if observed is None or any(len(set(writers)) < len(writers) for *_, writers in observed):
            return False

        @cache
        def can_finish(done):
            ready = (
                number for number in committed - done if may_commit_next(operations, number, done, observed, level)
            )
            return done == committed or any(can_finish(done | {number}) for number in ready)

        return can_finish(frozenset())

    return any(has_order(certain.union(chosen)) for chosen in subsets(unanswered))


def subsets(items):
    return (chosen for size in range(len(items) + 1) for chosen in combinations(items, size))


def reads_atomically(operations, transaction, earlier):
    """Return whether the transaction reads the result of running some `earlier` ones in order, and its own writes.

    These are the axioms Int and Ext, which define read atomic (Cerone, Bernardi and Gotsman, 2015).
    """
    operation = operations[transaction]
    keys = {key for action, key, _ in operation.value if action == "r"}
    for visible in subsets([other for other in earlier if written(operations[other].value) & keys]):
        steps = [step for other in visible for step in operations[other].value]
        if executed(operation.value, executed(steps, {})[1])[0] == operation.result:
            return True
    return False


def reads_monotonically(operations, transaction, earlier, observed):
    """Return whether no read is older than a write of a transaction that an earlier read showed (Bailis, 2013)."""
    operation, shown = operations[transaction], set()
    reads = [value for action, _, value in operation.result if action == "r"]
    own = [(key, writers) for reader, key, writers in observed if reader == transaction]
    for value, (key, writers) in zip(reads, own, strict=True):
        versions = [other for other in earlier if key in written(operations[other].value)]
        later = versions[versions.index(writers[-1]) + 1 :] if writers else versions
        if shown.intersection(later) and ("w", key, value) not in operation.value:
            return False
        shown.update(writers)
    return True


def may_commit_atomically(operations, transaction, earlier, observed, level):
    """Return whether the transaction may commit after those `earlier`, at read-committed and at an atomic level."""
    if not may_commit_next(operations, transaction, frozenset(earlier), observed, "read-committed"):
        return False
    if operations[transaction].status != "ok":
        return True
    if level == "read-atomic":
        return reads_atomically(operations, transaction, earlier)
    return reads_monotonically(operations, transaction, earlier, observed)


def atomic_brute_force(history, level):
    """Try every outcome of the unanswered transactions and every commit order."""
    operations = list(history)
    certain = {number for number, operation in enumerate(operations) if operation.status == "ok"}
    unanswered = [number for number, operation in enumerate(operations) if operation.status == "info"]

    def has_order(committed):
        observed, dead_ends = observations(operations, committed, "read-committed"), set()

        def can_finish(order):
            versions = frozenset(
                (key, tuple(number for number in order if key in written(operations[number].value)))
                for _, key, _ in observed
            )
            if (frozenset(order), versions) in dead_ends:
                return False
            dead_ends.add((frozenset(order), versions))
            rest = committed.difference(order)
            ready = (number for number in rest if may_commit_atomically(operations, number, order, observed, level))
            return not rest or any(can_finish((*order, number)) for number in ready)

        return observed is not None and can_finish(())

    return any(has_order(certain.union(chosen)) for chosen in subsets(unanswered))


def replay(history, schedule, level):
    ones, done, running, store = list(history), set(), set(), {}
    for event in schedule:
        if event >= 0:
            assert event not in done | running
            assert may_begin(ones, event, done, running, store, level)
            running.add(event)
        else:
            running.remove(~event)
            done.add(~event)
            store = executed(ones[~event].value, store)[1]
    assert all(n in done for n, one in enumerate(ones) if one.status == "ok")


def confirm_edge(ones, edge, supposed):
    def writes(one):
        return [value for action, key, value in one.value if action != "r" and key == edge.key]

    def reads(one):
        found = [value for action, key, value in one.result or () if action == "r" and key == edge.key]
        return [() if value is None else value if isinstance(value, tuple) else (value,) for value in found]

    first, second = ones[edge.before], ones[edge.after]
    are_lists = any(step[0] == "append" for step in second.value)
    if edge.kind in ("process", "realtime"):
        return precedes(first, second, "own" if edge.kind == "process" else "all")
    if edge.kind == "wr":
        return any(value in read for value in writes(first) for read in reads(second))
    if edge.kind == "ww":
        every = [read for one in ones.values() for read in reads(one) if are_lists]
        ahead = [read[: read.index(value)] for read in every for value in writes(first) if value in read]
        is_shown = any(value not in read for read in ahead for value in writes(second))
        return writes(first) and writes(second) and (is_shown or (edge.before, edge.key, edge.after) in supposed)
    if are_lists:
        return any(value not in read for value in writes(second) for read in reads(first))
    older = [(writes(ones[name])[-1],) for name, key, later in supposed if (key, later) == (edge.key, edge.after)]
    return writes(second) and any(read in [(), *older, *reads(second)] for read in reads(first))


def cover_every_order(cases):
    """Return whether one of these sets of (earlier, key, later) holds, however the writes are ordered."""
    if not cases or not all(cases):
        return bool(cases)
    pair = min(min(cases, key=len))
    return all(cover_every_order([c - {way} for c in cases if way[::-1] not in c]) for way in (pair, pair[::-1]))


def confirm(history, anomaly):
    """Check every edge of a proof against the operations, and that its cases leave no way out."""
    ones = {f"T{number}": one for number, one in enumerate(history, 1)}
    cases = [(set(re.findall(r"(T\d+) \w+ to (\w) before (T\d+)", one.supposing)), one.cycle) for one in anomaly.cases]
    for supposed, cycle in [(set(), anomaly.cycle), *cases]:
        for place, edge in enumerate(cycle):
            assert cycle[place - 1].after == edge.before
            assert confirm_edge(ones, edge, supposed), edge
    assert not cases or anomaly.cases_left_out or cover_every_order([supposed for supposed, _ in cases])


def girth(history):
    """Return the length of the shortest cycle with real time, for lists whose reads are all possible."""
    ones, graph = list(history), nx.DiGraph()
    writer = {(key, value): n for n, one in enumerate(ones) for action, key, value in one.value if action != "r"}
    reads = [
        (n, key, [writer[key, element] for element in value or () if writer[key, element] != n])
        for n, one in enumerate(ones)
        for action, key, value in one.result or ()
        if action == "r"
    ]
    committed = {n for n, one in enumerate(ones) if one.status == "ok"}.union(*(seen for _, _, seen in reads))
    graph.add_edges_from((n, m) for n in committed for m in committed if precedes(ones[n], ones[m], "all"))
    for n, key, seen in reads:
        order = max((other for _, name, other in reads if name == key), key=len)
        unread = [m for m in committed if key in written(ones[m].value) and m not in order]
        nx.add_path(graph, [*seen, n])
        graph.add_edges_from((one, m) for one in (n, *seen[-1:]) for m in order[len(seen) :][:1] or unread)
    graph.remove_edges_from(list(nx.selfloop_edges(graph)))
    return min(map(len, nx.simple_cycles(graph)))


def compare(seed, model):
    """Compare the checker with brute force at the seven default levels, and return the names of what it found."""
    history = random_history(seed, model)
    if not any(one.status == "ok" for one in history):
        return []
    result = check_isolation(history, model, None, Meter(Budget()))
    anomalies = result.isolation.anomalies
    for level in WEAK_LEVELS:
        verdict = check_isolation(history, model, level, Meter(Budget())).verdict
        assert verdict is (Verdict.VALID if weak_brute_force(history, level) else Verdict.INVALID), (seed, level)
    for level in (level for level in LEVELS if level != SESSION_SNAPSHOTS):
        if any(level in anomaly.rules_out for anomaly in anomalies):
            assert not brute_force(history, level), (seed, level)
            continue
        if level in result.isolation.strongest and level != result.isolation.level:
            result = check_isolation(history, model, level, Meter(Budget()))
        assert result.verdict is Verdict.VALID, (seed, level)
        replay(history, result.schedule, level)  # by the rules of brute force, which would find it too
    for anomaly in anomalies:
        confirm(history, anomaly)
    not_failed = {number for number, operation in enumerate(history) if operation.status != "fail"}
    reads_versions = observations(list(history), not_failed, "read-committed") is not None
    if model == "list-append" and reads_versions and anomalies and all(one.cycle or one.cases for one in anomalies):
        assert min(len(one.cycle) for one in anomalies if one.cycle) == girth(history), seed
    return [*result.isolation.strongest, *(one.rule for one in anomalies)]


def compare_on_request(seed, model):
    """Compare the checker with brute force at the other three levels, and return each with what decided it."""
    history, found = (lagging_history if seed % 2 else random_history)(seed, model), []
    operations = list(history)
    for level in (SESSION_SNAPSHOTS, *ATOMIC_LEVELS) if any(one.status == "ok" for one in operations) else ():
        result = check_isolation(history, model, level, Meter(Budget()))
        if result.verdict is not Verdict.VALID:
            assert result.verdict is Verdict.INVALID, (seed, level)
            assert not (atomic_brute_force if level in ATOMIC_LEVELS else brute_force)(history, level), (seed, level)
            confirm(history, result.anomaly)
            found.append(f"{level}: {result.anomaly.rule}{' by cases' * bool(result.anomaly.cases)}")
            continue
        if level in ATOMIC_LEVELS:  # by the rules of brute force, which would find this order too
            order = [~event for event in result.schedule if event < 0]
            observed = observations(operations, set(order), "read-committed")
            assert all(one.status != "ok" or number in order for number, one in enumerate(operations)), (seed, level)
            for index, number in enumerate(order):
                assert operations[number].status != "fail", (seed, level)
                assert may_commit_atomically(operations, number, order[:index], observed, level), (seed, level)
        else:
            replay(history, result.schedule, level)
        found.append(f"{level}: {'strongest' if level in result.isolation.strongest else 'implied'}")
    return found


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description="Compare verdicts on isolation levels with brute force.")
    parser.add_argument("--count", type=int, default=2000)
    parser.add_argument("--seed", type=int, default=0)
    options = parser.parse_args()
    for name in ("list-append", "rw-register"):
        found = Counter()
        for seed in range(options.seed, options.seed + options.count):
            print(f"\rseed {seed}", end="", file=sys.stderr)
            found.update(compare(seed, name) + compare_on_request(seed, name))
        print(f"\n{name}: {options.count} histories, no difference: {dict(sorted(found.items()))}")
