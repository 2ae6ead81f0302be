"""Registers with very many open operations: the greedy order, and the thrifty pass."""

from random import Random

import pytest

from splitbrain.checkers import Budget, Operation, check, models
from splitbrain.checkers.budget import Meter
from splitbrain.checkers.linearizability.register.greedy import GreedyLinearizer
from splitbrain.checkers.linearizability.witness import replay
from support.oracles.checker_oracle import register_history
from support.samples.generated_histories import register_history as busy_register

MODEL = models.cas_register(0)


def test_every_order_that_is_found_is_a_linearization():
    histories = [register_history(Random(seed), 10) for seed in range(1000)]
    found = [(order, one) for one in histories if (order := GreedyLinearizer(MODEL, Meter(Budget())).linearize(one))]
    assert len(found) > 100
    assert not any(replay(order, [*filter(MODEL.is_relevant, history)], MODEL) for order, history in found)


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.usefixtures("both_kernels")
def test_a_highly_concurrent_register_needs_no_search(seed):
    random, held, operations = Random(seed), 0, []
    for moment in range(600):
        f, new = random.choice(["read", "read", "write", "write", "cas"]), random.randrange(5)
        said = {"result": held} if f == "read" else {"value": new if f == "write" else (held, new)}
        call, back = moment - random.randrange(128), moment + random.randrange(128)
        operations.append(Operation(f=f, call_time=call, return_time=back, **said))
        held = held if f == "read" else new
    result = check(operations, MODEL)
    assert (result.verdict, result.engine) == ("valid", "greedy")
    assert check([*operations, Operation(f="read", result=9, call_time=0, return_time=9)], MODEL).verdict == "invalid"


@pytest.mark.integration
@pytest.mark.usefixtures("compiled_kernels")
def test_a_write_that_is_needed_late_is_kept_without_the_widest_pass():
    operations = busy_register(Random("unspoiled 3"), 600, 80, values=5)
    assert check(operations, MODEL, engine="search", budget=Budget(steps=1_000_000)).verdict == "valid"
