"""Measure how fast the checkers decide, as JSON: `python benchmarks/checker.py [FAMILY...]`; `main` lists them.

etcd and kv need the public corpus (SPLITBRAIN_CORPUS). If PORCUPINE_DIR names a folder with the executable `driver`
(see porcupine_driver.go), the same histories are given to Porcupine in the same run, and the output has ratios.

Times are processor seconds from a history that was read, with the compiled loops loaded, the best of up to `REPEATS`
runs. `seconds` is the time to the engine's verdict, cold: all that earlier checks found out, about this history or any
other, is cleared before each run. `seconds warm` keeps it. `seconds proved` is cold, and includes the replay of the
witness, or the explanation and its confirmation.
"""

import json
import os
import statistics
import subprocess
import sys
import time
import tracemalloc
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from itertools import product
from pathlib import Path
from random import Random
from typing import TypeVar

import numpy as np
from checker_histories import (
    Act,
    a_counter,
    a_multi_register,
    a_queue,
    a_set,
    a_store,
    blind,
    never_written,
    overwritten,
    register_history,
    simulated,
    stale,
    swapped,
    unspoiled,
)
from checker_models import OBJECTS, events_of, valid, with_wrong_reply
from msgspec import UNSET
from splitbrain.checkers.jit.load_backend import load_numba_backend

from splitbrain.checkers import Budget, History, Model, Operation, check, formats, models
from splitbrain.checkers.budget import Meter
from splitbrain.checkers.history.columnar.columns import Columns
from splitbrain.checkers.history.columnar.lazy_operations import RecordedOperations
from splitbrain.checkers.linearizability.dispatch import KeyDecisions, decide
from splitbrain.checkers.linearizability.engine_result import Answer
from splitbrain.checkers.linearizability.register import zones as unique_register
from splitbrain.checkers.linearizability.register.zones_kernel import NEVER
from splitbrain.checkers.linearizability.search.transition_table_cache import clear_cache

REPEATS = 3
TIMEOUT_S = 10
BUDGET = Budget(seconds=TIMEOUT_S)
ENOUGH_S = 1.0  # spent on one history, after which it is not repeated
CORPUS = os.environ.get("SPLITBRAIN_CORPUS")
NUMBERS = {"read": 0, "write": 1, "cas": 2, "get": 3, "put": 4, "append": 5}
NUMBERS |= {"add": 6, "enqueue": 6, "push": 6, "remove": 7, "dequeue": 8, "pop": 8}
VERDICTS = {Answer.LINEARIZABLE: "valid", Answer.NOT_LINEARIZABLE: "invalid", Answer.OUT_OF_BUDGET: "unknown"}
Spoil = Callable[[Random, list[Operation]], list[Operation]]
Row = dict[str, object]
T = TypeVar("T")


def main() -> None:
    """Print one JSON object with a list of rows and a summary for every requested family."""
    every = etcd, kv, objects, five, crowded, queues, million, deep, proofs, unique, memory
    families = {one.__name__: one for one in every}
    json.dump({name: families[name]() for name in sys.argv[1:] or families}, sys.stdout, indent=1)
    print()


def public(pattern: str) -> list[Path]:
    found = sorted(Path(CORPUS, "porcupine").glob(pattern)) if CORPUS else []
    return found or sys.exit(f"set SPLITBRAIN_CORPUS to a folder with Porcupine's test data as porcupine/{pattern}")


def etcd() -> Row:
    """Measure the 102 logs of a cas register."""
    return compared([(path.name, formats.read(path), "cas-register") for path in public("jepsen-etcd/*.log")])


def kv() -> Row:
    """Measure the key-value histories by key, and those of ten clients with all keys in one state."""
    files = {path.stem: formats.read(path) for path in public("kv/*.txt")}
    by_key = compared([(name, history, "kv") for name, history in files.items()])
    whole = compared([(name, history, "kv-unsplit") for name, history in files.items() if name.startswith("c10")])
    return {"by key": by_key, "unsplit": whole}


def five() -> Row:
    """Measure a cas register of five values: 10 to 30 clients, up to 240 crashed operations, valid and invalid."""
    kinds: dict[str, Spoil] = {"good": unspoiled, "never": never_written, "stale": stale}
    histories = []
    for count in (300, 1000):
        for clients in (10, 20, 30):
            for crashed in (0, 5, 30, 100, 240):
                for name, spoil in kinds.items():
                    random = Random(count * 7 + clients * 3 + crashed)
                    operations = register_history(random, count, clients, values=5, crashed=crashed)
                    spoiled = spoil(random, operations)
                    label = f"{count} operations, {clients} clients, {crashed} crashed, {name}"
                    histories.append((label, History.of_operations(spoiled), "cas-register"))
                    histories.append((f"{label}, blind", History.of_operations(blind(spoiled)), "cas-register"))
    return compared(histories, initial=0)


def objects() -> Row:
    """Measure three valid histories of each model whose values repeat, so that it has to be searched."""
    makers: dict[str, tuple[Callable[[Random], Act], int, int]] = {
        "multi-register": (partial(a_multi_register, registers=5, values=5), 1000, 10),
        "set": (partial(a_set, elements=10), 1000, 10),
        "queue": (partial(a_queue, name="queue", values=3), 200, 5),
        "stack": (partial(a_queue, name="stack", values=3), 200, 5),
        "counter": (a_counter, 10_000, 10),
        "kv": (partial(a_store, keys=100), 100_000, 10),
    }

    def made(model: str, random: Random) -> History:
        make, count, clients = makers[model]
        return as_read(simulated(random, make(random), count, clients))

    return {one: compared([(f"seed {seed}", made(one, Random(seed)), one) for seed in range(3)]) for one in makers}


def crowded() -> Row:
    """Measure a cas register of five values with many clients, in 20 histories of each kind.

    In such a crowd some open write nearly always explains a `stale` read. The last two kinds are certainly invalid.
    """

    def made(clients: int, spoil: Spoil) -> Iterator[tuple[str, History, str]]:
        for seed in range(20):
            random = Random(f"{spoil.__name__} {seed}")
            operations = spoil(random, register_history(random, 600, clients, values=5))
            yield f"seed {seed}", History.of_operations(operations), "cas-register"

    kinds = product((80, 128, 256), (unspoiled, stale, overwritten, never_written))
    return {f"{clients} clients, {spoil.__name__}": alone(made(clients, spoil), initial=0) for clients, spoil in kinds}


def proofs() -> Row:
    """Measure every model, valid and with one wrong reply, to compare `seconds proved` with `seconds`."""

    def made(count: int) -> Iterator[tuple[str, History, str]]:
        for name in OBJECTS:
            yield name, as_read(operations := valid(name, count)), name.split()[0]
            yield f"{name}, spoiled", as_read(with_wrong_reply(operations)), name.split()[0]

    return {f"{count} operations": alone(made(count)) for count in (1000, 10_000, 19_000, 45_000, 100_000)}


def queues(count: int = 10_000, seeds: int = 3) -> Row:
    """Measure unique values: 5 and 20 clients, 0 and 5 % unfinished, valid and with one swap."""

    def made(model: str) -> Iterator[tuple[str, History, str]]:
        for clients, unfinished, seed in product((5, 20), (0, 0.05), range(seeds)):
            name = f"{clients} clients, {unfinished:.0%} unfinished, seed {seed}"
            random = Random(name)
            operations = simulated(random, a_queue(random, model), count, clients, unfinished)
            yield name, as_read(operations), model
            yield f"{name}, swapped", as_read(swapped(random, operations)), model

    return {model: alone(made(model)) for model in ("queue", "stack")}


def million() -> Row:
    """Measure the same with 10^6 operations, and what one such check allocates, its history included."""
    random = Random(0)
    events = list(events_of(simulated(random, a_queue(random, "stack"), 10**6, 20, 0.05)))
    tracemalloc.start()
    check(History.of_events(events), "stack")
    peak = tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()
    return {**queues(10**6, seeds=1), "most bytes": peak}


def deep() -> Row:
    """Measure a set of 100,000 adds and a read, and a queue and a stack that are filled as far and emptied."""
    random, size = Random(0), 100_000
    elements = iter(range(size))
    adds = simulated(random, lambda _: ("add", next(elements), None, None), size, 5)
    made = {"set": [*adds, Operation(f="read", result=[*range(size)], call_time=size, return_time=size + 1)]}
    for model in ("queue", "stack"):
        made[model] = simulated(random, a_queue(random, model, depth=size), 2 * size, 5)
    return alone((model, as_read(operations), model) for model, operations in made.items())


def as_read(operations: list[Operation]) -> History:
    """Return the history of ok and unfinished operations in the form that reading a file gives it."""
    return History.of_events(events_of(operations))


def compared(histories: list[tuple[str, History, str]], initial: int | None = None) -> Row:
    """Return a row for every history, with Porcupine's figures if available, and the totals."""
    rows = [measured(*one, initial) for one in histories]
    peer = porcupine(histories, initial)
    for row in rows:
        if row["name"] in peer:
            row["porcupine"] = peer[str(row["name"])]
    return {"rows": rows, **summary(rows)}


def alone(histories: Iterable[tuple[str, History, str]], initial: int | None = None) -> Row:
    """Return the same without Porcupine."""
    rows = [measured(*one, initial) for one in histories]
    return {"rows": rows, **summary(rows)}


def measured(name: str, history: History, model_name: str, initial: int | None) -> Row:
    model, row = models.get(model_name, initial), Row(name=name)
    decide(history, model, "search", Meter(Budget(steps=1000)), load=True)  # short histories do not wait for numba
    proved(history, model)  # loads all code that it takes, and warms the history
    _, row["seconds warm"] = repeated(decided, lambda: history, model)
    row["verdict"], row["seconds"] = repeated(decided, partial(cold, history), model)
    row["proved"], row["seconds proved"] = repeated(proved, partial(cold, history), model)
    return row


def cold(history: History) -> History:
    """Forget all transitions, and return the history as it was when it had just been read."""
    clear_cache()
    operations, columns = history.operations, history.columns
    if isinstance(operations, RecordedOperations):
        operations = operations[:]
    return History(operations, history.source, Columns(operations, columns.keys, columns.key, columns.events))


def repeated(answer: Callable[[History, Model], str], given: Callable[[], History], model: Model) -> tuple[str, float]:
    """Return the answer and the best time."""
    said, best, spent = "", float("inf"), 0.0
    for _ in range(REPEATS):
        said, seconds = timed(partial(answer, given(), model))
        best, spent = min(best, seconds), spent + seconds
        if spent > ENOUGH_S:
            break
    return said, best


def decided(history: History, model: Model) -> str:
    """Return what the engines decide, key by key until one is refuted."""
    return VERDICTS[KeyDecisions(history, model, "auto", Meter(BUDGET, time.process_time), load=True).answer]


def proved(history: History, model: Model) -> str:
    """Return what `check` decides, including all evidence."""
    return check(history, model, budget=BUDGET, clock=time.process_time).verdict


def timed(action: Callable[[], T]) -> tuple[T, float]:
    """Return the result of the action, and its seconds."""
    start = time.process_time()
    return action(), time.process_time() - start


def summary(rows: list[Row]) -> Row:
    """Return totals, geometric means and ratios."""
    ours = [float(str(row["seconds"])) for row in rows]
    said: Row = {
        "total": sum(ours),
        "total warm": sum(float(str(row["seconds warm"])) for row in rows),
        "geometric mean": statistics.geometric_mean(ours),
        "slowest": max(ours),
        "unknown": sum(row["verdict"] == "unknown" for row in rows),
        "total proved": sum(float(str(row["seconds proved"])) for row in rows),
        "slowest proved": max(float(str(row["seconds proved"])) for row in rows),
        "geometric mean proved": statistics.geometric_mean(float(str(row["seconds proved"])) for row in rows),
        "proved in more than twice the time and 0.1 s": [
            row["name"]
            for row, own in zip(rows, ours, strict=True)
            if float(str(row["seconds proved"])) > 2 * own + 0.1
        ],
        "unknown proved": sum(row["proved"] == "unknown" for row in rows),
    }
    both = [(float(str(row["seconds"])), row["porcupine"]) for row in rows if "porcupine" in row]
    if both:
        peers = [float(peer["seconds"]) for _, peer in both]  # type: ignore[index]
        said["porcupine total"] = sum(peers)
        said["porcupine geometric mean"] = statistics.geometric_mean(peers)
        said["porcupine unknown"] = sum(peer["verdict"] == "unknown" for _, peer in both)  # type: ignore[index]
        said["ratio of totals"] = sum(peers) / sum(own for own, _ in both)
        said["ratio of geometric means"] = statistics.geometric_mean(peers) / statistics.geometric_mean(
            [own for own, _ in both]
        )
    return said


def porcupine(histories: list[tuple[str, History, str]], initial: int | None) -> dict[str, Row]:
    """Return Porcupine's answers for the same histories, or nothing without PORCUPINE_DIR."""
    folder = os.environ.get("PORCUPINE_DIR")
    if folder is None:
        return {}
    asked = "\n".join(question(*one, initial) for one in histories)
    answer = subprocess.run([Path(folder) / "driver"], input=asked, capture_output=True, text=True, check=True)
    rows = [json.loads(line) for line in answer.stdout.splitlines()]
    return {row["name"]: row for row in rows}


def question(name: str, history: History, model: str, initial: int | None) -> str:
    """Return a history in the driver's format: values as text, times as ranks, -1 for never."""
    operations = [
        {
            "Key": str(one.key),
            "F": NUMBERS[one.f],
            "A": str(one.value[0] if one.f == "cas" else one.value),
            "B": str(one.value[1]) if one.f == "cas" else "",
            "Out": str(one.actual if one.status == "fail" else one.result),
            "Numbers": flattened(one.result if one.value is None else one.value),
            "Saw": one.actual is not UNSET,
            "Status": ("ok", "fail", "info").index(one.status),
            "Call": one.call_rank,
            "Ret": one.return_rank if one.returned else -1,
        }
        for one in history
        if one.status != "fail" or one.error == "mismatch" or one.actual is not UNSET
    ]
    start = "" if model.startswith("kv") else str(initial)
    return json.dumps(
        {"Name": name, "Model": model, "Init": start, "Timeout": TIMEOUT_S, "Repeat": REPEATS, "Ops": operations}
    )


def flattened(value: object) -> list[int]:
    if isinstance(value, tuple):
        return [number for item in value for number in flattened(item)]
    return [value if isinstance(value, int) else -1]


def unique() -> Row:
    """Measure a register of unique values from columns in memory, including the witness or the core."""
    loops = load_numba_backend()
    assert loops is not None, "this family measures the compiled loops"
    for stale_read in (False, True):  # loads all that a yes and a no take
        unique_register.check_zones(columns(1000, 10, 0.05, True, stale_read), loops)
    rows: list[Row] = []
    sizes, seconds, most_bytes = (10**5, 10**6, 10**7), dict[tuple[int, str], float](), 0.0
    for count in sizes:
        for name, parameters in unique_variants():
            given = columns(count, *parameters)
            tracemalloc.start()
            unique_register.check_zones(given, loops)
            peak = tracemalloc.get_traced_memory()[1]
            tracemalloc.stop()
            answer, seconds[count, name] = timed(partial(unique_register.check_zones, given, loops))
            held = sum(part.nbytes for part in (given.kind, given.old, given.new, given.call, given.ret))
            size = round((held + peak) / count, 1)
            most_bytes = max(most_bytes, size)
            rows.append(
                {
                    "name": f"{count} operations, {name}",
                    "verdict": "valid" if answer.witness is not None else "invalid",
                    "seconds": seconds[count, name],
                    "bytes an operation": size,
                }
            )
    slowest = {count: max(seconds[name] for name in seconds if name[0] == count) for count in sizes}
    return {"rows": rows, "slowest": slowest, "most bytes an operation": most_bytes}


def unique_variants() -> Iterator[tuple[str, tuple[int, float, bool, bool]]]:
    """Yield all variants: 10 and 50 clients, 0 and 5 % crashed, with and without cas, valid and with one stale read."""
    for clients in (10, 50):
        for crashed in (0.0, 0.05):
            for cas in (False, True):
                for spoiled in (False, True):
                    words = f"{clients} clients, {crashed:.0%} crashed, {'cas' if cas else 'no cas'}"
                    yield f"{words}, {'stale' if spoiled else 'good'}", (clients, crashed, cas, spoiled)


def columns(count: int, clients: int, crashed: float, cas: bool, spoiled: bool) -> unique_register.RegisterColumns:
    """Return the columns of a register whose writes are all different, created with numpy for speed."""
    random = np.random.default_rng(1)
    each = -(-count // clients)
    length = random.exponential(1.0, (clients, each)) + 0.01
    ends = np.cumsum(random.exponential(0.05, (clients, each)) + length, axis=1)
    call, back = (ends - length).ravel()[:count], ends.ravel()[:count]
    order = np.argsort(call)
    call, back = call[order], back[order]
    moment = call + random.random(count) * (back - call)
    luck = random.random(count)
    kind = np.where(luck < 0.5, 0, np.where(luck < (0.75 if cas else 1.0), 1, 2)).astype(np.int64)
    dead = (random.random(count) < crashed) & (kind != 0)
    never = dead & (random.random(count) < 0.5)
    kind[never] = 1
    happening = np.argsort(moment)
    updates = happening[(kind[happening] != 0) & ~never[happening]]
    written = np.zeros(count, np.int64)
    written[updates] = np.arange(1, len(updates) + 1)
    written[never] = len(updates) + 1 + np.arange(never.sum())
    before = np.searchsorted(moment[updates], moment)
    seen = np.where(before > 0, written[updates[np.maximum(before - 1, 0)]], 0)
    new = np.where(kind == 0, seen, written)
    ranks = np.empty(2 * count, np.int64)
    ranks[np.argsort(np.concatenate([call, np.where(dead, np.inf, back)]), kind="stable")] = np.arange(2 * count)
    if spoiled:
        reads = np.flatnonzero(kind == 0)
        new[reads[int(len(reads) * 0.9)]] = new[reads[10]]
    return unique_register.RegisterColumns(
        kind=kind,
        old=np.where(kind == 2, seen, 0),
        new=new,
        call=ranks[:count].copy(),
        ret=np.where(dead, NEVER, ranks[count:]),
        initial=0,
        values=int(new.max()) + 1,
    )


def memory() -> Row:
    """Measure how far a search that explodes on 100,000 operations exceeds its limits of time and memory."""
    adds = [Operation(f="add", value=2**n, process=n, call_time=0, return_time=10**7 + n) for n in range(50)]
    reads = [
        Operation(f="read", result=-1 if n == 0 else 0, process=100, call_time=10 * n, return_time=10 * n + 5)
        for n in range(100_000)
    ]
    history = History.of_operations([*adds, *reads])
    result, seconds = timed(lambda: check(history, "counter", budget=Budget(seconds=3)))
    tracemalloc.start()
    limited, _ = timed(lambda: check(history, "counter", budget=Budget(bytes=100_000_000)))
    peak = tracemalloc.get_traced_memory()[1]
    return {
        "seconds of 3": seconds,
        "bytes of 100000000": peak,
        "reasons": [result.reason, limited.reason],
    }


if __name__ == "__main__":
    main()
