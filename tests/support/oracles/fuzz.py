"""Compare the checkers with brute force on random histories.

    PYTHONPATH=tests python -m support.oracles.fuzz --count 1000000 --seed 0

This is what `make fuzz` runs. Each seed makes one history of 2 to `--size` operations. Half of them are of a cas
register with few or unique values, crashes, failed cas and ties in time. One in eight each is of two keys with text in
one state; of up to four keys with text, checked separately; and of all other models in turn. One in sixteen each is of
a versioned register whose replies were partly falsified; and of what workloads test, with unique values and a plainer
model as the oracle. Each is written as events with times that are equal, missing or out of order, and read again.

Both searches, the register engine, the versions engine, the rules and the choice of `auto` must agree with the oracle,
witnesses must replay, and cores must be refuted. One history in ten is checked as a whole: nothing may be unknown, and
the oracle must refute the window. The first mismatch is printed with its seed. With `--thorough N`, all that is done
for one history in N, and the others are only decided by `auto`, which is several times faster.
"""

import argparse
import os
import sys
from collections import Counter
from concurrent.futures import ProcessPoolExecutor
from dataclasses import replace
from functools import partial
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory

from splitbrain.checkers import Budget, History, Model, Operation, Verdict, check, models
from splitbrain.checkers.budget import Meter
from splitbrain.checkers.history.history import prefix_operations
from splitbrain.checkers.linearizability.batch import KeyDecisions
from splitbrain.checkers.linearizability.decision import Answer, Decision
from splitbrain.checkers.linearizability.dispatch import decide
from splitbrain.checkers.linearizability.register.zones import build_columns, check_zones
from splitbrain.checkers.linearizability.witness import replay
from support.oracles.checker_oracle import (
    NAMES,
    coin,
    is_linearizable,
    keyed_text_history,
    object_history,
    register_history,
    text_history,
    versioned_history,
)
from support.oracles.reference_services import SERVICES, plain, service_history
from support.samples.event_files import read_again

CAS, VERSIONED = models.cas_register(0), models.versioned_register(0)
TEXTS, KEYED, STARTED = models.get("kv-unsplit"), models.get("kv"), models.get("kv", "ab")
SERVED = {
    f"{name}, unique": replace(models.get(name, {"bank": 6}.get(name)), name=f"{name}, unique") for name in SERVICES
}
PLAIN = {f"{name}, unique": plain(name) for name in SERVICES}
OBJECTS = {name: coin() if name == "coin" else models.get(name) for name in NAMES}
BATCH = 2000


def main() -> int:
    """Return 0 if every history was judged like the oracle does, and 1 otherwise."""
    options = argparse.ArgumentParser(description=__doc__)
    options.add_argument("--count", type=int, default=1_000_000)
    options.add_argument("--seed", type=int, default=0)
    options.add_argument("--size", type=int, default=12)
    options.add_argument("--thorough", type=int, default=1)
    options.add_argument("--jobs", type=int, default=os.cpu_count() or 1)
    given = options.parse_args()
    end = given.seed + given.count
    done: Counter[str] = Counter()
    with TemporaryDirectory() as folder, ProcessPoolExecutor(given.jobs) as pool:
        batches = [(start, min(start + BATCH, end), given.size, folder) for start in range(given.seed, end, BATCH)]
        for count, mistake in pool.map(partial(judged, thorough=given.thorough), batches):
            done.update(count)
            if mistake:
                print(mistake)
                pool.shutdown(cancel_futures=True)
                return 1
            print(f"\r{done['histories']} of {given.count}", end="", file=sys.stderr, flush=True)
    print(file=sys.stderr)
    engines = ", ".join(f"{name} {count}" for name, count in sorted(done.items()) if name != "histories")
    print(f"{done['histories']} histories from seed {given.seed} on: no mismatch ({engines})")
    return 0


def judged(batch: tuple[int, int, int, str], thorough: int = 1) -> tuple[Counter[str], str]:
    """Return how many histories there were and which engines decided them, and the first mistake."""
    start, end, size, folder = batch
    count: Counter[str] = Counter()
    path = Path(folder) / f"{start}"
    for seed in range(start, end):
        random = Random(seed)
        history, model = made(random, seed, size)
        if random.randrange(thorough):
            mistake = decided_wrongly(history, model)
        else:
            history, mistake = read_again(random, history, path)
            mistake = mistake or judged_wrongly(history, model, count)
            count["by all engines"] += 1
            if not mistake and not random.randrange(10):
                mistake = checked_wrongly(history, model)
                count["checked"] += 1
        if mistake:
            return count, "\n  ".join([f"seed {seed}, {model.name}: {mistake}", *map(str, history)])
        count["histories"] += 1
    return count, ""


def made(random: Random, seed: int, size: int) -> tuple[History, Model]:
    """Return the history of a seed, and its model."""
    count = random.randint(2, size)
    if seed % 16 == 15:
        name = [*SERVICES][seed // 16 % len(SERVICES)]
        return service_history(random, name, min(count, 8)), SERVED[f"{name}, unique"]
    if seed % 8 == 7:
        return versioned_history(random, count), VERSIONED
    if seed % 8 == 6:
        return text_history(random, min(count, 9)), TEXTS
    if seed % 8 == 4:
        name = [*OBJECTS][seed // 8 % len(OBJECTS)]
        return object_history(random, name, min(count, 9)), OBJECTS[name]
    if seed % 8 == 5:
        model = STARTED if random.random() < 0.2 else KEYED
        return keyed_text_history(random, random.randint(2, 2 * size), str(model.initial)), model
    return register_history(random, count, unique=seed % 2 == 1, blind_cas=seed % 4 < 2), CAS


def decided_wrongly(history: History, model: Model) -> str:
    """Return what the engine of `auto` said that brute force denies, or ""."""
    for part, decision in KeyDecisions(history, model, "auto", Meter(Budget())):
        operations = [operation for operation in part if model.is_relevant(operation)]
        if mistake := wrong(
            decision, part, operations, model, is_linearizable(operations, PLAIN.get(model.name, model))
        ):
            return mistake
    return ""


def judged_wrongly(history: History, model: Model, count: Counter[str]) -> str:
    """Return what an engine said that brute force denies, or ""."""
    if model.name == "kv":
        return judged_wrongly_by_key(history, model, count)
    operations = [operation for operation in history if model.is_relevant(operation)]
    linearizable = is_linearizable(operations, PLAIN.get(model.name, model))
    count["valid"] += linearizable
    if model.name in OBJECTS or model.name in SERVED:
        count[f"{model.name}: {'valid' if linearizable else 'invalid'}"] += 1
    mistake = wrong_rules(operations, model, linearizable, count)
    if mistake:
        return mistake
    for engine in ("search", "auto", "reference"):
        decision = decide(history, model, engine, Meter(Budget()))
        count[f"{engine}: {decision.engine}"] += 1
        mistake = wrong(decision, history, operations, model, linearizable)
        if mistake:
            return f"{engine}: {mistake}"
        answer = (
            decision.answer if engine == "reference" else KeyDecisions(history, model, engine, Meter(Budget())).answer
        )
        if operations and (answer is Answer.LINEARIZABLE) != linearizable:
            return f"{engine}: the answer is {answer}"
    return wrong_register(operations, linearizable, count) if model is CAS else ""


def judged_wrongly_by_key(history: History, model: Model, count: Counter[str]) -> str:
    """Return the same for every key, including those after a refuted one, and for the overall answer."""
    for engine in ("search", "auto", "reference"):
        linearizable = []
        for part, decision in KeyDecisions(history, model, engine, Meter(Budget())):
            operations = [operation for operation in part if model.is_relevant(operation)]
            linearizable.append(is_linearizable(operations, model))
            against = wrong_rules(operations, model, linearizable[-1], count)
            if against:
                return f"key {part.columns.keys}: {against}"
            count[f"{engine}: {decision.engine}, by key"] += 1
            mistake = wrong(decision, part, operations, model, linearizable[-1])
            if mistake:
                return f"{engine}: key {part.columns.keys}: {mistake}"
        answer = KeyDecisions(history, model, engine, Meter(Budget())).answer
        if (answer is Answer.LINEARIZABLE) != all(linearizable):
            return f"{engine}: the answer is {answer}"
    count["valid"] += all(linearizable)
    return ""


def checked_wrongly(history: History, model: Model) -> str:
    """Return what the whole check said that brute force denies, or ""."""
    result = check(history, model)
    if not any(operation.returned and model.is_relevant(operation) for operation in history):
        return ""
    parts = [list(part) for part in history.by_key()] if model.splits_keys else [history.operations]
    linearizable = all(is_linearizable(part, PLAIN.get(model.name, model)) for part in parts)
    is_unread_bank = model.name == "bank, unique" and not any(op.f == "read" and op.status == "ok" for op in history)
    unrefuted = Verdict.UNKNOWN if is_unread_bank else Verdict.VALID
    if result.verdict is not (unrefuted if linearizable else Verdict.INVALID):
        return f"check says {result.verdict}, {result.reason}"
    violation = result.violation
    if violation is None:
        return ""
    if is_linearizable(violation.window, violation.judge):
        return "the window is linearizable"
    before = [
        one for one in prefix_operations(violation.prefix, violation.blocked.return_rank - 1) if model.is_relevant(one)
    ]
    return "" if is_linearizable(before, PLAIN.get(model.name, model)) else f"{violation.blocked} is not the first"


def wrong(decision: Decision, history: History, operations: list[Operation], model: Model, linearizable: bool) -> str:
    """Return the mistake in a decision: its answer, its witness, or a core that holds no contradiction."""
    if (decision.answer is Answer.LINEARIZABLE) != linearizable:
        return f"the {decision.engine} says {decision.answer}"
    if decision.answer is Answer.LINEARIZABLE:
        return replay([history.operations[place] for place in decision.order], operations, model) or ""
    core = [history.operations[place] for place in sorted(decision.core)]
    judge = model.with_gaps if model.with_gaps and decision.engine == "versions" else model
    return f"the core of the {decision.engine} is linearizable" if core and is_linearizable(core, judge) else ""


def wrong_rules(operations: list[Operation], model: Model, linearizable: bool, count: Counter[str]) -> str:
    """Return what the rules of the model said that brute force denies, or ""."""
    found = model.find_anomaly and model.find_anomaly(operations)
    if not found:
        count["invalid, no rule sees it"] += not linearizable
        return ""
    count["rules"] += 1
    if linearizable:
        return f"the rules say {found.sentence}"
    return "the core of the rules is linearizable" if is_linearizable(list(found.core), found.judge(model)) else ""


def wrong_register(operations: list[Operation], linearizable: bool, count: Counter[str]) -> str:
    """Return the same for the register engine, which is also asked where `auto` would not."""
    columns = build_columns(operations, 0)
    if columns is None:
        return ""
    if isinstance(columns, int):
        return "the register engine refutes a cas that brute force allows" if linearizable else ""
    answer = check_zones(columns[0])
    if not answer.applies:
        return ""
    count["register"] += 1
    if (answer.witness is not None) != linearizable:
        return f"the register engine says {answer}"
    core = [operations[columns[1][row]] for row in answer.core]
    return "the core is linearizable" if core and is_linearizable(core, CAS) else ""


if __name__ == "__main__":
    sys.exit(main())
