"""Compare the put-and-take engine with the search.

    PYTHONPATH=tests python -m support.oracles.fuzz_queues --count 100000

Each seed makes a history of a queue or stack, too long for brute force, with unfinished operations and usually with
false replies. Both must agree, witnesses must replay, and the search must refute each core and each prefix named.
"""

import argparse
from collections import Counter
from dataclasses import replace
from random import Random

from splitbrain.checkers import Budget, History, Model, models
from splitbrain.checkers.budget import Meter
from splitbrain.checkers.linearizability.decision import Answer
from splitbrain.checkers.linearizability.queue import engine
from splitbrain.checkers.linearizability.search import engine as search
from splitbrain.checkers.linearizability.witness import replay
from splitbrain.checkers.models.queue import QUEUES
from support.samples.generated_histories import a_queue, simulated, swapped

MODELS = {name: models.get(name) for name in QUEUES}
PURE = {name: replace(model, datatype="") for name, model in MODELS.items()}
STEPS = 200_000


def made(seed: int, size: int) -> tuple[History, Model]:
    random, name = Random(seed), QUEUES[seed % len(QUEUES)]
    act = a_queue(random, name, values=size if random.random() < 0.1 else None)
    unfinished, dropped = random.choice([0, 0.1, 0.3]), random.choice([0, 0.5])
    operations = simulated(random, act, random.randint(4, size), random.randint(2, 6), unfinished, dropped)
    for _ in range(random.randint(0, 2)):
        operations = swapped(random, operations, reach=4)
    if random.random() < 0.3:
        del operations[random.randrange(len(operations))]
    return History.of_operations(operations), MODELS[name]


def compared(history: History, model: Model) -> str:
    """Return the outcome. Raises AssertionError for a mismatch."""

    def searched(part: History) -> Answer:
        return search.decide(part, model, Meter(Budget(steps=STEPS)), None).answer

    found = engine.decide(history, model, Meter(Budget()))
    if found is None:
        values = [one.value for one in history if one.value is not None]
        return "undecided" if len(values) == len(set(values)) else "repeated values"
    expected = searched(history)
    assert expected in (found.answer, Answer.OUT_OF_BUDGET), f"the search says {expected}"
    if found.answer is Answer.LINEARIZABLE:
        mistake = replay(history.at(found.order), history.operations, PURE[model.name])
        assert mistake is None, mistake
    elif found.core:
        assert searched(history.part(found.core)) is not Answer.LINEARIZABLE, "the core is linearizable"
        assert searched(history.prefix(found.blocked)) is not Answer.LINEARIZABLE, "the prefix is linearizable"
    elif expected is Answer.NOT_LINEARIZABLE:
        return "refuted without a core"
    return "too hard for the search" if expected is Answer.OUT_OF_BUDGET else found.answer.value


def outcomes(seeds: range, size: int) -> Counter[tuple[str, str]]:
    count: Counter[tuple[str, str]] = Counter()
    for seed in seeds:
        history, model = made(seed, size)
        try:
            count[model.name, compared(history, model)] += 1
        except Exception as error:
            error.add_note(f"seed {seed}, {model.name}")
            raise
    return count


def main() -> None:
    options = argparse.ArgumentParser(description=__doc__)
    options.add_argument("--count", type=int, default=100_000)
    options.add_argument("--seed", type=int, default=0)
    options.add_argument("--size", type=int, default=40)
    given = options.parse_args()
    count = outcomes(range(given.seed, given.seed + given.count), given.size)
    print(f"{given.count} histories from seed {given.seed} on: no mismatch")
    for (name, outcome), times in sorted(count.items()):
        print(f"{times:8} {name}: {outcome}")


if __name__ == "__main__":
    main()
