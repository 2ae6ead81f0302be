"""Versions that grow with each update, by any amount: correct stores pass whatever they count, others are found."""

import json
from collections.abc import Callable, Iterator
from itertools import count
from pathlib import Path
from random import Random

import pytest
from msgspec.structs import replace

from splitbrain.checkers import History, Operation, Verdict, check, check_versions, models
from support.oracles.checker_oracle import is_linearizable
from support.plugins.sweeps import sweep
from support.processes.check_command import run

MODEL = models.revision_register()


def grown(random: Random) -> Iterator[int]:
    """Versions of a store: of one that begins at 0, of one that is older, or times."""
    version = random.choice([0, 1, 7, 1_700_000_000_000])
    while True:
        yield version
        version += random.choice([1, 1, 2, 1000])


def of_a_correct_store(random: Random, size: int) -> list[Operation]:
    """Operations of a store, each of which takes place at some moment between its call and its return."""
    moments = sorted((place + 4 * random.random(), place) for place in range(size))
    versions, tells_newest = grown(random), random.random() < 0.5
    value, version, newest = None, 0, 0
    operations = []
    for moment, place in moments:
        times = {"process": place, "call_time": moment - random.random(), "return_time": moment + random.random()}
        if random.random() < 0.3:  # another key was updated
            newest = next(versions)
        seen = newest if tells_newest else version
        f, new = random.choice(["read", "write", "cas"]), None if random.random() < 0.1 else place
        if f == "read":
            one = Operation(f=f, result=value, version=seen, **times)
        elif f == "cas" and random.random() < 0.3:
            one = Operation(f=f, value=(-1, new), status="fail", error="mismatch", actual=value, version=seen, **times)
        else:
            one = Operation(f=f, value=(value, new) if f == "cas" else new, version=next(versions), **times)
            value, version, newest = new, one.version or 0, one.version or 0
        is_lost = random.random() < 0.1
        operations.append(replace(one, status="info", version=None, return_time=None) if is_lost else one)
    return operations


@pytest.mark.slow
@pytest.mark.rotated
@pytest.mark.parametrize("first", sweep(range(0, 2000, 250), few=1))
def test_correct_stores_are_valid_and_wrong_versions_are_judged_as_by_brute_force(first: int) -> None:
    for seed in range(first, first + 250):
        random = Random(seed)
        operations = of_a_correct_store(random, random.randrange(3, 8))
        relevant = [one for one in History.of_operations(operations) if MODEL.is_relevant(one)]
        if not any(one.returned for one in relevant):
            continue
        assert check(operations, MODEL).verdict is Verdict.VALID, seed
        assert check_versions(History.of_operations(operations))[1].verdict is Verdict.VALID, seed
        place = random.randrange(len(operations))
        operations[place] = replace(operations[place], version=random.randrange(9))
        relevant = [one for one in History.of_operations(operations) if MODEL.is_relevant(one)]
        right = is_linearizable(relevant, MODEL)
        assert check(operations, MODEL).verdict is (Verdict.VALID if right else Verdict.INVALID), seed


def one_after_the_other(*steps: tuple[str, object, int | None], key: object = "lamp") -> Iterator[dict[str, object]]:
    """Events of operations: the name, the value and the version."""
    for f, value, version in steps:
        yield {"process": 0, "type": "invoke", "f": f, "key": key, "value": None if f == "read" else value}
        yield {"process": 0, "type": "ok", "f": f, "key": key, "value": value, "version": version}


HISTORIES: dict[str, tuple[int, str, list[tuple[str, object, int | None]]]] = {
    "counts": (0, "versioned-register", [("write", 1, 1), ("write", 2, 2), ("read", 2, 2)]),
    "of the whole store": (0, "revision-register", [("write", 1, 1), ("write", 2, 3), ("read", 2, 3)]),
    "from 0": (0, "revision-register", [("read", None, 0), ("write", 1, 0), ("write", 2, 1), ("read", 2, 1)]),
    "after a delete": (0, "revision-register", [("write", 1, 7), ("write", None, 8), ("write", 2, 1), ("read", 2, 1)]),
    "the same twice": (1, "versioned-register", [("write", 1, 1), ("write", 2, 1)]),
    "backwards": (1, "revision-register", [("write", 1, 50), ("write", 2, 40)]),
    "an old read": (1, "revision-register", [("write", 1, 50), ("write", 2, 60), ("read", 1, 50)]),
}


@pytest.mark.parametrize("name", HISTORIES)
def test_what_versions_are_is_seen_from_the_history(name: str, tmp_path: Path) -> None:
    code, model, steps = HISTORIES[name]
    path = tmp_path / "history.jsonl"
    path.write_text("".join(json.dumps(event) + "\n" for event in one_after_the_other(*steps)))
    done = run(path, "--json")
    (row,) = json.loads(done.stdout)["files"]
    assert (done.exit_code, row["model"]) == (code, model)


def test_a_later_key_may_show_that_versions_are_of_the_whole_store() -> None:
    revision = count(1)
    operations = [
        Operation(f="write", key=time // 5, value=time, version=next(revision), call_time=time, return_time=time + 0.5)
        for time in range(15)
    ]
    assert check_versions(History.of_operations(operations))[1].verdict is Verdict.VALID


@pytest.mark.parametrize(("lost", "silent"), [(0.0, False), (0.05, False), (0.0, True)])
def test_long_histories_are_decided_by_their_versions(lost: float, silent: bool) -> None:
    """Neither unfinished updates nor those that do not tell their version are in the way."""
    random, operations = Random(1), []
    value, version = None, 0
    for place in range(1000):
        f = random.choice(["read", "write"])
        if f == "write":
            value, version = place, version + random.randrange(1, 9)
        times = {"process": place, "call_time": place - 3 * random.random(), "return_time": place + 3 * random.random()}
        if f == "read":
            operations.append(Operation(f=f, result=value, version=version, **times))
        elif random.random() < lost:
            operations.append(Operation(f=f, value=value, process=place, call_time=times["call_time"], status="info"))
        else:
            operations.append(Operation(f=f, value=value, version=None if silent else version, **times))
    result = check(operations, MODEL)
    assert (result.verdict, result.engine) == (Verdict.VALID, "results")


MAKERS: list[Callable[[], object]] = [models.revision_register, lambda: models.get("revision-register", 5)]


@pytest.mark.parametrize("made", MAKERS)
def test_it_has_a_name(made: Callable[[], models.Model]) -> None:
    assert made().name == "revision-register"
