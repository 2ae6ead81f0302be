"""What workloads check: the models against plain copies of each service, and what a valid verdict needs."""

import re
from collections import Counter
from random import Random

import pytest

from splitbrain.checkers import Budget, History, Operation, Verdict, check, models
from splitbrain.checkers.final_read import EMPTY, READ, FinalRead, check_with_final_read
from support.oracles.checker_oracle import is_linearizable
from support.oracles.reference_services import SERVICES, plain, service_history

ROUNDS = 300
"""10^5 and more were compared when this was written: set it so to repeat that."""
Step = tuple[str, object, object]


def sequence(*steps: Step, key: str | None = None) -> list[Operation]:
    """One after another: (f, value, result). A result of "?" means that there was no reply."""
    return [
        Operation(f=f, value=value, result=None if result == "?" else result, status="info" if result == "?" else "ok",
                  process=place, key=key, call_time=10 * place, return_time=10 * place + 5)
        for place, (f, value, result) in enumerate(steps)
    ]  # fmt: skip


def model_of(name: str) -> models.Model:
    return models.get(name, 6 if name == "bank" else None)


@pytest.mark.integration
@pytest.mark.parametrize("name", SERVICES)
def test_a_model_agrees_with_a_plain_copy_of_the_service(name: str) -> None:
    model, oracle, seen = model_of(name), plain(name), Counter[Verdict]()
    for seed in range(ROUNDS):
        random = Random(seed)
        history = service_history(random, name, random.randint(2, 8))
        truth = is_linearizable(history.operations, oracle)
        result = check(history, model)
        if result.verdict is not Verdict.UNKNOWN:
            assert (result.verdict is Verdict.VALID) == truth, f"seed {seed}: {result.reason}"
        else:
            assert truth, seed
            assert result.reason.startswith(("no operation completed", "no read succeeded")), seed
        seen[result.verdict] += 1
    assert min(seen[Verdict.VALID], seen[Verdict.INVALID]) > ROUNDS / 30


@pytest.mark.integration
@pytest.mark.parametrize(("name", "final"), [("set", READ), ("unordered-queue", EMPTY)])
def test_with_a_final_read_only_that_one_has_to_be_current(name: str, final: FinalRead) -> None:
    """The oracle has neither hints nor keys: the updates and the last read must have an order."""
    seen: Counter[Verdict] = Counter()
    for seed in range(ROUNDS):
        random = Random(seed)
        history = service_history(random, name, random.randint(2, 8))
        looks = [one for one in history if final.matches(one)]
        kept = [one for one in history if one not in looks[:-1]]
        added = {one.value for one in history if one.status != "fail"}
        found = [one.result or () for one in looks]
        truth = all(added.issuperset(one) and len({*one}) == len(one) for one in found)
        truth = truth and is_linearizable(kept, plain(name))
        updates = [one.return_rank for one in history if one.f != final.f and one.status == "ok"]
        is_known = not updates or (looks and looks[-1].call_rank > max(updates))
        verdict = check_with_final_read(history, model_of(name), final, Budget(), ignore_earlier=True).verdict
        if verdict is Verdict.UNKNOWN:
            assert truth, seed
            assert not is_known or not any(one.returned for one in kept), seed
        else:
            assert (verdict is Verdict.VALID) == truth, seed
            assert verdict is Verdict.INVALID or is_known, seed
        seen[verdict] += 1
    assert min(seen[verdict] for verdict in Verdict) > ROUNDS / 30


# -- each kind of fault, and what is said of it

ADD, ENQUEUE = ("add", 1, None), ("enqueue", 1, None)
FAULTS: dict[str, tuple[str, list[Step], str]] = {
    "lost element": ("set", [ADD, ("read", None, [])], "lost element"),
    "duplicated element": ("set", [ADD, ("read", None, [1, 1])], "with 1 more than once: a duplicated element"),
    "strange element": ("set", [ADD, ("read", None, [1, 9])], "nothing had added 9"),
    "lost value": ("queue", [ENQUEUE, ("dequeue", None, None)], "lost element"),
    "value out of order": (
        "queue",
        [ENQUEUE, ("enqueue", 2, None), ("dequeue", None, 2), ("dequeue", None, 1)],
        "out of order",
    ),
    "value delivered twice": (
        "unordered-queue",
        [ENQUEUE, ("dequeue", None, 1), ("dequeue", None, 1)],
        "delivered twice",
    ),
    "strange value": ("unordered-queue", [("dequeue", None, 1)], "dequeued 1, which was never added"),
    "lost addition": ("counter", [ADD, ADD, ("read", None, 1)], "the total was 2"),
    "two holders": ("lock", [("acquire", "a", None), ("acquire", "b", None)], "two holders"),
    "old token": (
        "fenced-lock",
        [("acquire", "a", 5), ("acquire", "b", 5)],
        "not greater than the 5 of process",
    ),
    "holder whose lease had not expired": (
        "fenced-lock",
        [("acquire", "a", 1), ("acquire", "b", 2), ("release", "a", None)],
        "which no order of the operations allows",
    ),
    "money from nowhere": (
        "bank",
        [("read", None, {"x": 1, "y": 5}), ("read", None, {"x": 2, "y": 5})],
        "a total of 7, but process . found 6",
    ),
    "debt": ("bank", [("read", None, [-1, 7])], "account 0 has -1, which is negative"),
    "identifier given twice": (
        "unique-ids",
        [("generate", None, 7), ("generate", None, 7)],
        "generated 7, which process . had already received",
    ),
}


@pytest.mark.parametrize("fault", FAULTS)
def test_a_fault_is_found_and_named(fault: str) -> None:
    name, steps, reason = FAULTS[fault]
    result = check(sequence(*steps), name)
    assert result.verdict is Verdict.INVALID
    assert result.violation is not None
    assert len(result.violation.window) <= 3
    assert re.search(reason, result.reason)


ALLOWED: dict[str, tuple[str, list[Step]]] = {
    "whoever got no reply may hold the lock": (
        "lock",
        [("acquire", "a", "?"), ("release", "a", None), ("acquire", "b", None)],
    ),
    "or may not": ("lock", [("acquire", "a", "?"), ("acquire", "b", None)]),
    "a lease may expire": ("fenced-lock", [("acquire", "a", 1), ("acquire", "b", 2), ("release", "b", None)]),
    "a dequeue without a reply may have taken any value": (
        "unordered-queue",
        [ENQUEUE, ("enqueue", 2, None), ("dequeue", None, "?"), ("dequeue", None, 1), ("dequeue", None, None)],
    ),
    "a read of the bank may be old": (
        "bank",
        [("transfer", ["x", "y", 1], None), ("read", None, [6, 0]), ("read", None, [5, 1]), ("read", None, [6, 0])],
    ),
}


@pytest.mark.parametrize("why", ALLOWED)
def test_no_false_alarm(why: str) -> None:
    name, steps = ALLOWED[why]
    assert check(sequence(*steps), name).verdict is Verdict.VALID


@pytest.mark.parametrize(("balances", "verdict"), [("?", Verdict.UNKNOWN), ([1, 5], Verdict.VALID)])
def test_a_bank_needs_a_successful_read(balances: object, verdict: Verdict) -> None:
    assert check(sequence(("transfer", [0, 1, 5], None), ("read", None, balances)), "bank").verdict is verdict


def test_each_key_needs_its_own_final_read() -> None:
    read_x = sequence(("add", 1, None), ("read", None, [1]), key="x")
    added_y = sequence(("add", 2, None), key="y")
    result = check_with_final_read(History.of_operations([*read_x, *added_y]), models.get("set"), READ, Budget())
    assert result.verdict is Verdict.UNKNOWN
    assert "no operation read it after [0: add [y] 2 -> ok] had completed" in result.reason


@pytest.mark.parametrize("name", ["set", "queue", "unordered-queue", "counter", "unique-ids"])
def test_many_operations_at_once_are_no_trouble(name: str) -> None:
    """Ten clients that never pause, and one operation in fifty without a reply: a search would take for ever."""
    history = busy_history(Random(1), name, clients=10, size=600)
    result = check(history, name, budget=Budget(steps=20_000))
    assert result.verdict is Verdict.VALID, result.reason


def busy_history(random: Random, name: str, clients: int, size: int) -> History:
    """Return a history of a correct service, of which every client always wants something."""
    service = SERVICES[name]
    free = [0.0] * clients
    moments = []
    for new in range(size):
        client = free.index(min(free))
        call = free[client]
        moment = call + random.expovariate(1)
        free[client] = moment + random.expovariate(1)
        moments.append((moment, new, client, call, free[client]))
    state, operations = service.initial, []
    for _, new, client, call, back in sorted(moments):
        f, argument = service.choose(random, new)
        argument = 1 if name == "counter" and f == "add" else argument
        if name == "unique-ids":
            reply = new
        else:
            reply, state = random.choice(service.outcomes(state, f, argument))
        lost = random.random() < 0.02
        operations.append(
            Operation(
                process=client if not lost else f"{new}", f=f, value=argument, result=None if lost else reply,
                status="info" if lost else "ok", call_time=call, return_time=None if lost else back,
            )
        )  # fmt: skip
    return History.of_operations(operations)


def test_a_queue_that_looked_empty_for_a_moment_has_lost_nothing() -> None:
    """In any order, a `dequeue` may find nothing although something is there: only the last one tells what was lost."""
    model, empty, found = models.get("unordered-queue"), ("dequeue", None, None), ("dequeue", None, 1)

    def verdict(*steps: Step) -> Verdict:
        history = History.of_operations(sequence(*steps))
        return check_with_final_read(history, model, EMPTY, Budget(), ignore_earlier=True).verdict

    assert verdict(ENQUEUE, empty, found, empty) is Verdict.VALID
    assert verdict(ENQUEUE, empty, found) is Verdict.UNKNOWN
    assert verdict(ENQUEUE, empty) is Verdict.INVALID


def test_two_holders_are_found_although_one_of_them_released_the_lock_often() -> None:
    often = [
        Operation(f=f, value="a", call_time=2 * n, return_time=2 * n + 1)
        for n, f in enumerate(["acquire", "release"] * 100)
    ]
    twice = [Operation(f="acquire", value=owner, call_time=900, return_time=901) for owner in "ab"]
    find_anomaly = models.lock().find_anomaly
    assert find_anomaly is not None
    anomaly = find_anomaly(History.of_operations([*often, *twice]).operations)
    assert anomaly is not None
    assert {one.value for one in anomaly.core} == {"a", "b"}
