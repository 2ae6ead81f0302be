"""Compare the compiled kernels with the same kernels as plain Python, and both with brute force.

    PYTHONPATH=tests python -m support.oracles.fuzz_kernels --count 100000

Most histories are those of `support.oracles.fuzz`, decided by the automatic choice of engine, by the search, and by the
search with a small budget. Some are widened to up to 130 open operations, so that the search's masks take several
words. The others are longer histories of queues and stacks, and transactions, for which the forms are compared with
each other.
"""

import argparse
import sys
from collections import Counter
from random import Random

from msgspec.structs import replace

from splitbrain.checkers import Budget, History, check
from splitbrain.checkers.budget import Meter
from splitbrain.checkers.kernels.loader import find_uncompiled
from splitbrain.checkers.linearizability.batch import KeyDecisions
from splitbrain.checkers.linearizability.decision import Answer
from splitbrain.checkers.linearizability.witness import replay
from support.oracles import fuzz, fuzz_queues, isolation_oracle
from support.oracles.checker_oracle import is_linearizable
from support.oracles.kernel_forms import uncompiled

BATCH = 500
WIDTHS = (31, 32, 61, 62, 64, 65, 70, 124, 130)


def widen(history, model, width):
    """Add copies of a read that span the whole history, which does not change the verdict. None without a read."""
    read = next((op for op in history if op.status == "ok" and model.is_read_only(op) and model.is_relevant(op)), None)
    if read is None:
        return None
    ranked = [
        replace(op, call_time=op.call_rank, return_time=op.return_rank if op.returned else None) for op in history
    ]
    copies = [replace(read, process=f"idle {n}", call_time=-1, return_time=10**6) for n in range(width)]
    return History.of_operations([*copies, *ranked])


def decide(history, model, engine):
    """Return whether all keys are linearizable, after replaying their witnesses."""
    for part, decision in KeyDecisions(history, model, engine, Meter(Budget())):
        if decision.answer is not Answer.LINEARIZABLE:
            return False
        assert replay(part.at(decision.order), [*filter(model.is_relevant, part)], model) is None
    return True


def judge(seed):
    """Return what sort of history the seed makes, and the answers for it."""
    if seed % 10 == 8:
        return "queues", check(*fuzz_queues.made(seed // 10, 20)).verdict
    if seed % 10 == 9:
        model = ("list-append", "rw-register")[seed // 10 % 2]
        result = check(isolation_oracle.random_history(seed, model), model)
        return "transactions", (result.verdict, result.reason)
    random = Random(seed)
    history, model = fuzz.made(random, random.randrange(10**6), 10)
    plain, parts = fuzz.PLAIN.get(model.name, model), history.by_key() if model.splits_keys else [history]
    expected = all(is_linearizable([*filter(model.is_relevant, part)], plain) for part in parts)
    width = random.choice(WIDTHS)
    wide = widen(history, model, width) if seed % 10 < 2 else None
    for engine in ("auto", "search"):
        assert decide(wide or history, model, engine) == expected, f"seed {seed}, {model.name}, {engine}"
    budget = random.choice([Budget(steps=random.randrange(30)), Budget(bytes=random.randrange(200_000))])
    limited = {decision.answer for _, decision in KeyDecisions(wide or history, model, "search", Meter(budget))}
    assert Answer.OUT_OF_BUDGET in limited or (Answer.NOT_LINEARIZABLE not in limited) == expected, f"seed {seed}"
    return "more than 64 open operations" if wide and width > 64 else "others", expected


def compare(seeds):
    """Return how many histories there were of each sort. Raises AssertionError for a mismatch."""
    assert not find_uncompiled(), "the kernels are not compiled: run make setup"
    compiled = [*map(judge, seeds)]
    for same_engines in (False, True):
        with uncompiled(same_engines):
            for seed, outcome in zip(seeds, compiled, strict=True):
                assert judge(seed) == outcome, f"seed {seed}"
    return Counter(sort for sort, _ in compiled)


def main():
    options = argparse.ArgumentParser(description=__doc__)
    options.add_argument("--count", type=int, default=100_000)
    options.add_argument("--seed", type=int, default=0)
    given = options.parse_args()
    seeds = range(given.seed, given.seed + given.count)
    sorts = Counter()
    for start in range(0, len(seeds), BATCH):
        sorts += compare(seeds[start : start + BATCH])
        print(f"\r{sorts.total()} of {given.count}", end="", file=sys.stderr, flush=True)
    print(file=sys.stderr)
    print(f"{given.count} histories from seed {given.seed} on: no mismatch {dict(sorts)}")


if __name__ == "__main__":
    main()
