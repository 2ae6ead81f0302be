"""What clients reply in their own way: `false` for an update that did nothing, null for a missing key, and so on."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from splitbrain.checkers import HistoryError, Model, ModelError, Operation, Verdict, check, formats, models, unfinished
from splitbrain.checkers.models.guess import guess
from splitbrain.checkers.models.model import ILLEGAL
from splitbrain.checkers.models.replies.normalize import normalize_history
from splitbrain.checkers.models.set import _new_observations

VALID, INVALID = Verdict.VALID, Verdict.INVALID

Call = tuple[str, object, object]
"""An operation, its argument and its reply."""

REFUSED: dict[str, tuple[list[Call], Verdict]] = {
    "a cas that answered false wrote nothing": ([("cas", [7, 1], False), ("read", None, 1)], INVALID),
    "nor did it find its value": ([("write", 7, None), ("cas", [7, 1], False)], INVALID),
    "and it may well have found another": ([("write", 7, None), ("cas", [8, 1], False), ("read", None, 7)], VALID),
    "a refused write left no value": ([("write", 1, False), ("read", None, 1)], INVALID),
    "false itself can be written": ([("write", False, False), ("read", None, False)], VALID),
    "who is refused does not hold the lock": ([("acquire", "a", True), ("acquire", "b", False)], VALID),
    "a refused release does not free it": (
        [("acquire", "a", True), ("release", "a", False), ("acquire", "b", True)],
        INVALID,
    ),
    "a previous value of false is no refusal": ([("write", True, False), ("read", None, True)], VALID),
    "nor is a status of 0, if none says 1": ([("write", 1, None), ("cas", [1, 2], 0), ("read", None, 2)], VALID),
    "but a number of rows is": ([("cas", [None, 1], 1), ("cas", [7, 2], 0), ("read", None, 1)], VALID),
    "a lock that is nobody's": ([("acquire", None, True), ("acquire", None, None)], VALID),
    "an element that was there already": ([("add", 1, True), ("add", 1, False), ("read", None, [1])], VALID),
}


def written(path: Path, calls: list[Call]) -> Path:
    """Write the calls, one after the other, as events."""
    events = [
        {"process": 0, "type": kind, "f": f, "value": value}
        for f, argument, reply in calls
        for kind, value in (("invoke", argument), ("ok", reply))
    ]
    path.write_text("\n".join(map(json.dumps, events)))
    return path


@pytest.mark.parametrize("held", ["as operations", "in columns"])
@pytest.mark.parametrize("case", REFUSED)
def test_an_update_that_answered_false_did_nothing(
    case: str, held: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    if held == "in columns":
        monkeypatch.setattr("splitbrain.checkers.history.columnar.columns.MAX_CACHED_OPERATIONS", 0)
    calls, verdict = REFUSED[case]
    history = formats.read(written(tmp_path / "history.jsonl", calls))
    assert check(history, guess(history)).verdict is verdict
    operations = [
        Operation(f=f, value=argument, result=reply, call_time=2 * n, return_time=2 * n + 1)
        for n, (f, argument, reply) in enumerate(calls)
    ]
    assert check(operations, guess(history)).verdict is verdict


def test_a_model_of_the_users_own_gets_the_reply_itself() -> None:
    def step(is_held: bool, operation: Operation) -> object:
        return True if operation.result is not is_held else ILLEGAL

    for reply, verdict in ((False, VALID), (True, INVALID)):
        tries = [("acquire", True), ("acquire", reply)]
        operations = [
            Operation(f=f, result=result, call_time=2 * n, return_time=2 * n + 1) for n, (f, result) in enumerate(tries)
        ]
        assert check(operations, Model("try-lock", False, step)).verdict is verdict


@pytest.mark.parametrize("held", ["as operations", "in columns"])
def test_a_missing_key_may_read_as_null(held: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    if held == "in columns":
        monkeypatch.setattr("splitbrain.checkers.history.columnar.columns.MAX_CACHED_OPERATIONS", 0)
    calls: list[Call] = [("get", None, None), ("put", "x", None), ("get", None, "x")]
    for more, verdict in ([], VALID), ([("get", None, None)], INVALID):
        history = formats.read(written(tmp_path / "history.jsonl", [*calls, *more]))
        assert check(history, "kv").verdict is verdict


def test_a_last_line_that_is_whole_needs_no_line_break(tmp_path: Path) -> None:
    history = formats.read(written(tmp_path / "history.jsonl", [("write", 1, 1), ("read", None, 7)]))
    assert check(history, "register").verdict is INVALID


EDN = "{{:process 0, :type :{}, :f :{}, :value {}}}\n"


def test_in_edn_an_update_may_have_its_argument_in_the_reply_alone(tmp_path: Path) -> None:
    path = tmp_path / "history.edn"
    for read, verdict in ((5, VALID), (6, INVALID)):
        events = [("invoke", "write", "nil"), ("ok", "write", 5), ("invoke", "read", "nil"), ("ok", "read", read)]
        path.write_text("".join(EDN.format(*event) for event in events))
        assert check(formats.read(path), "register").verdict is verdict


def test_null_may_be_written_where_others_write_something(tmp_path: Path) -> None:
    path = tmp_path / "history.edn"
    events = [("invoke", "write", 7), ("ok", "write", '"OK"'), ("invoke", "write", "nil"), ("ok", "write", '"OK"')]
    path.write_text(
        "".join(EDN.format(*event) for event in [*events, ("invoke", "read", "nil"), ("ok", "read", "nil")])
    )
    assert check(formats.read(path), "register").verdict is VALID


def test_a_cas_that_answered_false_is_ignored_where_failed_ones_are(tmp_path: Path) -> None:
    path = tmp_path / "history.edn"
    events = [("invoke", "write", 7), ("ok", "write", 7), ("invoke", "cas", "[7 1]"), ("ok", "cas", "false")]
    path.write_text("".join(EDN.format(*event) for event in events))
    assert check(formats.read(path), "cas-register").verdict is VALID
    assert check(formats.read(path, failed_cas="observe"), "cas-register").verdict is INVALID


def test_a_cas_of_unknown_outcome_stays_unknown_whatever_its_event_holds(tmp_path: Path) -> None:
    path = tmp_path / "history.edn"
    events = [("invoke", "write", 7), ("ok", "write", 7), ("invoke", "cas", "[7 1]"), ("info", "cas", "false")]
    read = [("invoke", "read", "nil"), ("ok", "read", 1)]
    later = "".join(EDN.format(*event) for event in read).replace(":process 0", ":process 1")
    path.write_text("".join(EDN.format(*event) for event in events) + later)
    assert check(formats.read(path), "cas-register").verdict is VALID


@pytest.mark.parametrize("most", [0, 50_000])
def test_a_put_that_answered_false_did_nothing_either(
    most: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("splitbrain.checkers.history.columnar.columns.MAX_CACHED_OPERATIONS", most)
    for got, verdict in ((None, VALID), ("x", INVALID)):
        history = formats.read(written(tmp_path / "history.jsonl", [("put", "x", False), ("get", None, got)]))
        assert check(history, "kv").verdict is verdict


def test_a_long_history_without_such_replies_stays_in_its_columns(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("splitbrain.checkers.history.columnar.columns.MAX_CACHED_OPERATIONS", 0)
    calls: list[Call] = [("write", 0, 0), ("write", None, None), ("read", None, None), ("cas", [None, 0], [None, 0])]
    history = formats.read(written(tmp_path / "history.jsonl", calls))
    assert normalize_history(history, models.cas_register()) is history


def test_tokens_of_0_and_1_may_be_numbers_of_rows(tmp_path: Path) -> None:
    calls: list[Call] = [("acquire", "a", 0), ("release", "a", None), ("acquire", "b", 1)]
    with pytest.raises(ModelError, match="fit several models, fenced-lock, lock"):
        guess(formats.read(written(tmp_path / "history.jsonl", calls)))


def test_tokens_are_compared_even_if_nobody_names_himself(tmp_path: Path) -> None:
    for token, verdict in ((6, VALID), (4, INVALID)):
        calls: list[Call] = [("acquire", None, 5), ("release", None, None), ("acquire", None, token)]
        history = formats.read(written(tmp_path / "history.jsonl", calls))
        assert guess(history) == "fenced-lock"
        assert check(history, "fenced-lock").verdict is verdict


def test_versions_that_do_not_count_updates_are_ignored() -> None:
    def write(n: int, version: int) -> Operation:
        return Operation(f="write", version=version, call_time=n, call_rank=2 * n, return_rank=2 * n + 1)

    def guessed(*versions: int) -> str:
        return guess([write(n, version) for n, version in enumerate(versions)])

    assert guessed(1, 2, 3) == "versioned-register"
    assert guessed(1, 17) == "versioned-register", "the second one is a violation"
    assert guessed(17, 18, 25) == "register"


def test_what_many_reads_say_again_is_not_looked_at_again() -> None:
    count = 100
    adds = [Operation(f="add", value=n, call_time=n, call_rank=9 * n, return_rank=9 * n + 1) for n in range(count)]
    reads = [
        Operation(f="read", result=tuple(range(n)), call_time=n, call_rank=9 * n + 2, return_rank=9 * n + 3)
        for n in range(count)
    ]
    removal = Operation(f="remove", value=50, call_time=0, call_rank=600, return_rank=601)
    assert len(list(_new_observations(reads, adds))) == count - 1
    assert len(list(_new_observations(reads, [*adds, removal]))) == count - 1 + sum(
        read.return_rank > 601 for read in reads
    )


def test_a_run_counts_versions_from_0_whatever_they_look_like() -> None:
    twice = [Operation(f="write", version=2, call_time=0, return_time=1, call_rank=0, return_rank=1)]
    assert guess(twice) == "register"
    assert guess(twice, counted=True) == "versioned-register"


def test_versions_of_etcd_are_recognised_behind_missing_keys_and_concurrent_writes() -> None:
    missing = Operation(f="read", version=0, call_time=0, call_rank=0, return_rank=1)
    after = Operation(f="write", version=2, call_time=2, call_rank=2, return_rank=3)
    assert guess([missing, after]) == "register"
    crowd = [Operation(f="write", version=n + 2, call_time=0, call_rank=n, return_rank=9 + n) for n in range(5)]
    assert guess(crowd) == "register"
    zookeeper = [Operation(f="write", version=n, call_time=n, call_rank=2 * n, return_rank=2 * n + 1) for n in (0, 1)]
    assert guess(zookeeper) == "register"


@pytest.mark.parametrize(("reply", "verdict"), [(0, VALID), (None, VALID), (True, INVALID), (1, INVALID)])
def test_locks_refuse_in_several_ways(reply: object, verdict: Verdict, tmp_path: Path) -> None:
    calls: list[Call] = [("acquire", "a", True), ("acquire", "b", reply)]
    assert check(formats.read(written(tmp_path / "history.jsonl", calls)), "lock").verdict is verdict


def test_null_fields_are_absent_ones(tmp_path: Path) -> None:
    path = tmp_path / "history.jsonl"
    every = '"version":null,"error":%s,"actual":null}\n'
    path.write_text(
        '{"process":0,"type":"invoke","f":"write","value":5,' + every % "null"
        + '{"process":0,"type":"ok","f":"write","value":5,' + every % "null"
        + '{"process":0,"type":"invoke","f":"cas","value":[5,6],' + every % "null"
        + '{"process":0,"type":"fail","f":"cas","value":[5,6],' + every % '"timeout"'
    )  # fmt: skip
    assert check(formats.read(path), "cas-register").verdict is VALID


def test_an_unfinished_update_without_its_argument_is_refused(tmp_path: Path) -> None:
    path = tmp_path / "history.edn"
    events = [("invoke", "add", "nil"), ("ok", "add", 1), ("invoke", "add", "nil")]
    path.write_text("".join(EDN.format(*event) for event in events))
    with pytest.raises(HistoryError, match=r"history.edn:3: add did not complete, and only completions say"):
        formats.read(path)


def test_reads_of_collections_are_no_register(tmp_path: Path) -> None:
    history = formats.read(written(tmp_path / "history.jsonl", [("write", 1, None), ("read", None, [1])]))
    with pytest.raises(ModelError, match="do not fit"):
        guess(history)
    pairs = formats.read(written(tmp_path / "pairs.jsonl", [("write", [1, 2, 3], None), ("read", None, [1, 2, 3])]))
    assert guess(pairs) == "register"


@pytest.mark.parametrize("value", [iter([1]), map(str, [1]), {1: 2}.values(), (n for n in [1])])
def test_a_value_that_equals_nothing_is_refused(value: object) -> None:
    with pytest.raises(HistoryError, match="equals nothing else"):
        check([Operation(f="read", result=value, call_time=0, return_time=1)], "register")


def test_the_fate_of_unfinished_operations_is_known_on_every_key() -> None:
    operations = [
        Operation(f=f, value=1, result=1, key=key, process=f"{key}{f}", call_time=n, return_time=end)
        for key in "xy"
        for n, (f, end) in enumerate([("write", None), ("read", 2)])
    ]
    fates = [(operation.key, fate) for operation, fate in unfinished(check(operations, "register"), "register")]
    assert fates == [("x", "must"), ("y", "must")]
