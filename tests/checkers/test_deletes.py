"""Histories with deletes and damaged values: their verdicts, and the rules in their signatures."""

from random import Random

import pytest

from splitbrain.checkers import Budget, Event, Operation, check, check_versions, models
from splitbrain.checkers.anomalies.signature import find_violated_rule
from splitbrain.checkers.budget import Meter
from splitbrain.checkers.damaged_values import mark_damaged
from splitbrain.checkers.further_violations import find_all_violations
from splitbrain.checkers.history import History
from splitbrain.checkers.linearizability.indeterminate import unfinished
from support.oracles import fuzz_deletes
from support.processes import check_command
from support.samples.turns import turns, write_turns

REGISTERS = ["register", "cas-register", "versioned-register", "revision-register"]
DESCRIPTION = "the value 1 has 4096 of its 4097 bytes"
DAMAGED = mark_damaged(DESCRIPTION)
ERASE = {"f": "erase"}


def write(value, version=None, **fields):
    return {"f": "write", "value": value, "version": version, **fields}


def read(result, version=None, **fields):
    return {"f": "read", "result": result, "version": version, **fields}


def final(*results):
    return [read(result, f="final-read", process=process) for process, result in enumerate(results)]


def in_turn(*rows):
    return History.of_operations(Operation(call_time=t, return_time=t + 0.5, **row) for t, row in enumerate(rows))


def list_rules(result):
    if result.verdict == "valid":
        return []
    violations = find_all_violations(result, Meter(Budget())).violations
    return sorted({find_violated_rule(violation).rule for violation in violations})


@pytest.mark.parametrize("name", fuzz_deletes.CASES)
def test_verdicts_agree_with_brute_force(name):
    assert fuzz_deletes.outcomes(name, range(100)).keys() == {"valid", "invalid"}


@pytest.mark.parametrize("name", ["cas-register", "versioned-register", "revision-register", "set", "set-full"])
def test_many_indeterminate_updates_need_no_complete_search(name):
    make, _, run = fuzz_deletes.CASES[name]
    result = run(make(Random(1), size=200, flaw_rate=0))
    assert (result.verdict, result.engine) == ("valid", "results")


@pytest.mark.parametrize(("version", "model"), [(1, "versioned"), (3, "versioned"), (4, "versioned"), (5, "revision")])
def test_versions_restart_or_go_on(version, model):
    history = in_turn(write(1, 1), write(2, 2), ERASE, read(None, 9), write(3, version), write(4, version + 1))
    name, result = check_versions(history)
    assert (name, result.verdict) == (f"{model}-register", "valid")


@pytest.mark.parametrize("model", REGISTERS)
@pytest.mark.parametrize(
    ("rows", "rules"),
    [
        ([ERASE, read(None), read(1, 1)], ["resurrected value"]),
        ([read(1, 1), ERASE, read(None), read(1, 1), read(None)], ["resurrected value"]),
        ([ERASE | {"status": "info"}, read(1, 1), read(None)], []),
        ([ERASE | {"status": "fail"}, read(None), read(None)], ["lost write"]),
        ([ERASE, write(2, 1), read(None), read(None)], ["lost write"]),
        ([read(None), read(None), ERASE, read(None)], ["lost write"]),
        ([read(DAMAGED, 1), read(DAMAGED, 1)], ["damaged value"]),
        ([read(DAMAGED, 1), ERASE, read(1, 1)], ["damaged value", "resurrected value"]),
    ],
)
def test_the_anomalies_of_registers(model, rows, rules):
    assert list_rules(check(in_turn(write(1, 1), *rows), model)) == rules


def test_a_key_that_is_not_erased_keeps_its_engine():
    rows = read(None, 0), write(1, status="info"), read(1, 1), ERASE | {"key": "other"}
    result = check(in_turn(*rows), "versioned-register")
    assert [part.engine for part in result.keys if part.key is None] == ["versions"]


@pytest.mark.parametrize(("model", "old", "new"), [("register", None, None), ("versioned-register", 1, 2)])
def test_lagging_behind_an_erase_is_like_lagging_behind_a_write(model, old, new):
    erased = in_turn(write(1, old), ERASE, read(1, old), read(1, old), read(None))
    overwritten = in_turn(write(1, old), write(2, new), read(1, old), read(1, old), read(2, new))
    assert find_violated_rule(check(erased, model).violation) == find_violated_rule(check(overwritten, model).violation)


def test_a_restarted_version_shows_that_an_erase_took_effect():
    result = check(in_turn(write(1, 1), ERASE | {"status": "info"}, write(2, 1)), "versioned-register")
    assert [effect for _, effect in unfinished(result, "versioned-register")] == ["must"]


@pytest.mark.parametrize(
    ("results", "rules"),
    [
        ([[1, 2]], ["resurrected element"]),
        ([[1, 2], [2]], ["stale read"]),
        ([[]], ["lost element"]),
        ([[1]], ["lost element", "resurrected element"]),
    ],
)
def test_the_anomalies_of_sets(results, rules):
    updates = [{"f": "add", "value": 1}, {"f": "add", "value": 2}, {"f": "remove", "value": 1}]
    assert list_rules(check(in_turn(*updates, *map(read, results)), "set")) == rules


def test_a_slow_stale_read_may_overlap_a_remove():
    updates = in_turn({"f": "add", "value": 1}, {"f": "add", "value": 2}, {"f": "remove", "value": 1})
    slow = Operation(process=1, f="read", result=[], call_time=0.7, return_time=9)
    assert list_rules(check([*updates, slow], "set")) == ["stale read"]


@pytest.mark.parametrize("consistency", ["linearizable", "eventual"])
@pytest.mark.parametrize("reply", [read(DAMAGED), {"f": "cas", "value": [1, 2], "status": "fail", "actual": DAMAGED}])
def test_the_message_quotes_the_damage(reply, consistency):
    history = in_turn(write(1), reply)
    result = check(history, models.guess(history), consistency=consistency)
    assert list_rules(result) == ["damaged value"]
    assert DESCRIPTION in result.reason


def test_a_map_that_was_written_is_no_damage():
    assert check(in_turn(write(DAMAGED), *final(DAMAGED)), "register").verdict == "valid"


@pytest.mark.parametrize(
    ("rows", "rules"),
    [
        ([write(2), *final(1, 1)], []),
        ([write(2), *final(1, 2)], ["diverged replicas"]),
        ([write(2), *final(1, 2), *final(2, 2)], ["diverged replicas"]),
        ([write(2, status="info", process=9), *final(1, 1), *final(2, 2)], []),
        ([write(2, status="info", process=9), *final(1, 1), *final(1, 2)], ["diverged replicas"]),
        ([write(2, status="fail"), *final(2, 2)], ["unexpected value"]),
        (final(None, 1), ["lost write"]),
        ([read(DAMAGED, key="other"), *final(None, 2)], ["damaged value", "lost write", "unexpected value"]),
        ([read(1), ERASE, *final(1, None)], ["resurrected value"]),
        ([read(1, process=1), ERASE, *final(1, 1)], []),
    ],
)
def test_the_anomalies_of_eventual_registers(rows, rules):
    assert list_rules(check(in_turn(write(1), *rows), "cas-register")) == rules


@pytest.mark.parametrize(
    ("fault", "position", "verdict"), [("clock", 0, "valid"), ("clock", 6, "invalid"), ("kill", 0, "invalid")]
)
@pytest.mark.parametrize(
    ("model", "update", "delete", "state"), [("register", "write", "erase", 1), ("set", "add", "remove", [1])]
)
def test_a_delete_may_lose_only_after_a_clock_fault(model, update, delete, state, fault, position, verdict):
    events = turns((0, update, 1, 1), (0, "read", None, state), (0, delete, 1, 1), (0, "final-read", None, state))
    events.insert(position, Event(type="info", process="nemesis", f=f"start-{fault}"))
    assert check(events, model, consistency="eventual").verdict == verdict


@pytest.mark.parametrize("f", ["read", "final-read"])
@pytest.mark.parametrize(("result", "code"), [(None, 0), (1, 1), (DAMAGED, 1)])
def test_the_command_guesses_the_model(f, result, code, tmp_path):
    rows = (0, "write", 1, 1), (0, "read", None, 1), (0, "erase", None, None), (0, f, None, result)
    path = write_turns(tmp_path / "history.jsonl", *rows)
    assert check_command.run(path, "--graph", tmp_path / "graph.svg").exit_code == code


@pytest.mark.parametrize("name", ["erase", "delete", "del", "remove"])
@pytest.mark.parametrize(("update", "query"), [("write", "read"), ("put", "get")])
def test_a_value_that_comes_back_is_resurrected_whatever_the_delete_is_called(tmp_path, name, update, query):
    rows = [(1, update, "x", "x"), (1, name, None, None), *((2, query, None, value) for value in (None, "x", "x"))]
    ended = check_command.run(write_turns(tmp_path / "history.jsonl", *rows))
    assert ended.exit_code == 1
    assert "resurrected value" in ended.stdout
