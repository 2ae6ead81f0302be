"""Logs, in the plain form and in that of the kafka workloads."""

import pytest

from splitbrain.checkers import ModelError, check, formats
from support.processes import check_command
from support.samples.turns import turns, write_turns


def send(process, value, offset, *kind, key="k"):
    return (process, "send", [["send", key, value]], [["send", key, [offset, value]]], *kind)


def poll(process, *records, key="k"):
    return (process, "poll", [["poll"]], [["poll", {key: records}]])


def assign(process, *keys):
    return (process, "assign", keys, keys)


def seek(process, *keys):
    return (process, "assign", {"keys": keys, "seek-to-beginning?": True}, None)


def txn(process, *replies, kind="ok"):
    """A transaction of (key, offset, value) for each send, and {key: records} for each poll."""
    steps = [["poll"] if type(reply) is dict else ["send", reply[0], reply[2]] for reply in replies]
    ended = [["poll", reply] if type(reply) is dict else ["send", reply[0], reply[1:]] for reply in replies]
    return (process, "txn", steps, ended, kind)


def at_once(*rows):
    events = turns(*rows)
    return events[::2] + events[1::2]


UNANSWERED = (2, "poll", [["poll"]], None, "fail")
A, B, C = (0, "a"), (2, "b"), (3, "c")
SENT = [send(0, value, offset) for offset, value in (A, B, C)]
ALL = poll(9, A, B, C)


@pytest.mark.parametrize(
    ("rows", "anomaly", "size"),
    [
        ([*SENT, send(1, "d", 2)], "conflicting offsets", 2),
        ([*SENT, poll(1, A, B, C, (4, "c"))], "duplicated element", 2),
        ([*SENT, poll(1, A, C)], "lost write", 2),
        ([*SENT, poll(1, B, C)], "lost write", 2),
        ([*SENT, poll(1, A), poll(1), poll(1, C), ALL], "skipped record", 3),
        ([*SENT, poll(1, A, B), poll(1, B, C)], "out of order", 2),
        ([*SENT, poll(1, A), assign(1, "k", "x"), poll(1, C), ALL], "skipped record", 3),
        ([*SENT, poll(1, A, B), assign(1, "k"), poll(1, B, C)], "out of order", 2),
        ([*SENT, poll(1, A), assign(1, "k"), poll(1, A, B, C)], "out of order", 2),
        ([*SENT, poll(1, A), seek(1, "k"), poll(1, A), poll(1, A, B, C)], "out of order", 2),
        ([*SENT, poll(1, A), seek(1, "k"), poll(1, B, C)], "skipped record", 3),
        ([seek(1, "k"), *SENT, UNANSWERED, assign(1, "x", "k"), poll(1, B, C)], "lost write", 3),
        ([*SENT, assign(2, "x"), UNANSWERED, poll(1, B, C)], "lost write", 2),
        (
            [txn(0, ("k", 0, "a"), ("x", 0, "a"), kind="info"), send(1, "b", 0), poll(2, A, key="x")],
            "conflicting offsets",
            3,
        ),
        ([txn(0, ("k", 0, "a"), ("k", 2, "b"), kind="info"), poll(2, B)], "lost write", 2),
        ([txn(0, ("k", None, "b"), ("k", None, "a"), kind="info"), poll(2, A, B)], "out of order", 2),
        ([SENT[1], send(0, "a", None, "info"), poll(2, A, B)], "out of order", 3),
        ([send(0, "a", 1, "info"), poll(2, A)], "duplicated element", 2),
        ([*SENT, txn(1, {"k": [(6, "a")]}, kind="fail"), ALL], "duplicated element", 2),
        ([*SENT, txn(1, {"k": [A, C]}, kind="info"), ALL], "skipped record", 2),
        ([*SENT, poll(1, A, B), txn(1, {"k": [B]}, kind="fail"), ALL], "out of order", 2),
        ([send(0, "a", 0, "fail"), txn(1, {"k": [A]}, kind="fail")], "unexpected value", 2),
        ([(0, "append", "a", 0), (1, "poll", 1, []), (1, "poll", None, [A])], "out of order", 2),
        ([*SENT, poll(1, B, A), ALL], "out of order", 1),
        ([SENT[1], SENT[0]], "out of order", 2),
        ([send(0, "a", None, "fail"), poll(1, A)], "unexpected value", 2),
        ([poll(1, A), SENT[0]], "unexpected value", 2),
        ([poll(1, A)], "unexpected value", 1),
        ([(0, "txn", [["send", "k", "a"], ["poll"]], [["send", "k", A], ["poll", {"k": [A]}]])], "unexpected value", 1),
        ([(0, "append", "a", 0), (0, "append", "b", 2), (1, "poll", 0, [B])], "lost write", 2),
        ([(0, "append", "a", 0), (1, "poll", 1, [A])], "out of order", 1),
    ],
)
def test_an_anomaly_is_named_with_its_operations(rows, anomaly, size):
    result = check(turns(*rows), "log")
    assert (result.violation.anomaly, len(result.violation.window)) == (anomaly, size)
    assert "lineariz" not in result.render()


@pytest.mark.parametrize(
    ("rows", "verdict"),
    [
        pytest.param([*SENT, poll(1, A), poll(1), poll(1, B, C)], "valid", id="gaps and lag"),
        pytest.param([*SENT, poll(1, A, B), seek(1, "k"), poll(1), poll(1, A, B, C)], "valid", id="rewound"),
        pytest.param([*SENT, seek(2, "k"), UNANSWERED, poll(2, B, C), ALL], "valid", id="moved after a seek"),
        pytest.param([txn(0, ("k", 0, "x"), kind="info"), *SENT[1:], send(1, "a", 0), ALL], "valid", id="timed out"),
        pytest.param([txn(0, ("k", 1, "x"), kind="fail"), *SENT, ALL], "valid", id="aborted"),
        pytest.param([txn(0, ("k", 0, "a"), ("x", 0, "b"), kind="info"), poll(1, A)], "valid", id="half reached"),
        pytest.param([send(0, "b", None, "info"), SENT[0], poll(1, A, B)], "valid", id="took effect late"),
        pytest.param([*SENT, txn(1, {"k": [A, B]}, kind="fail"), poll(1, A, B, C)], "valid", id="rolled back"),
        pytest.param([*SENT, txn(1, {"k": [A, B]}, kind="fail"), poll(1, C), ALL], "valid", id="not rolled back"),
        pytest.param([*SENT, (1, "poll", [["poll"]], ["timeout"], "fail"), ALL], "valid", id="error as value"),
        pytest.param([send(0, "a", 0.0, key=1.0), poll(1, (0.0, "a"), key="1")], "valid", id="points"),
        pytest.param([(0, "append", "a", 0), (1, "poll", 0, [A]), (1, "poll", 0, []), (1, "poll", None, [A])], "valid"),
        pytest.param([SENT[0], txn(1, {"k": [A]}, kind="fail")], "unknown", id="polled only by an aborted one"),
        pytest.param([*SENT, ALL, (1, "poll", [["poll"]], [["poll"]])], "unknown", id="reply not recorded"),
        pytest.param([*SENT, poll(1, A), assign(1, "k"), poll(1, B, C)], "valid", id="still assigned"),
        pytest.param([*SENT, poll(1, A), assign(1, "x"), assign(1, "k"), poll(1, C), ALL], "valid", id="assigned anew"),
        pytest.param([*SENT, (1, "subscribe", ["k"], ["k"]), poll(1, A), assign(1, "k"), poll(1, C), ALL], "valid"),
        pytest.param([*SENT, (1, "subscribe", ["k"], ["k"]), poll(1, A), poll(1, C), ALL], "valid", id="rebalance"),
        pytest.param([*SENT, poll(1, A), (1, "crash", None, None, "info"), ALL], "valid", id="crash"),
        pytest.param([send(0, "a", None, "info"), send(1, "b", None, "info"), poll(2, B)], "valid", id="indeterminate"),
        pytest.param([send(0, "a", None, "fail"), SENT[0], poll(1, A)], "valid", id="retried"),
        pytest.param([*SENT, poll(1, A), (1, "poll", [["poll"]], None, "fail"), poll(1, C), ALL], "valid", id="commit"),
        pytest.param([send(0, "a", None), poll(1, A)], "valid", id="no offset"),
        pytest.param([send(0, "a", 0, key=1), poll(1, A, key="1")], "valid", id="keys in JSON"),
        pytest.param([send(0, "a", 0, key="x"), poll(1, A, key="x"), send(0, "b", 0), poll(1, (0, "b"))], "valid"),
        pytest.param([(0, "append", "a", "a"), (0, "append", 4, 4), (1, "poll", 0, [A, (1, 4)])], "valid", id="echo"),
        pytest.param([*SENT, poll(1, A, B)], "unknown", id="the end was not polled"),
        pytest.param([*SENT, (2, "poll", [["poll"]], None, "info"), poll(1, B, C)], "unknown", id="perhaps committed"),
        pytest.param([(0, "append", "a", 0), (0, "append", "b", 2), (1, "poll", 1, [B])], "unknown", id="began later"),
        pytest.param([poll(1)], "unknown", id="no record"),
    ],
)
def test_no_false_alarm(rows, verdict):
    assert check(turns(*rows), "log").verdict == verdict


@pytest.mark.parametrize(
    "rows",
    [
        [SENT[0], send(0, "a", 1)],
        [(0, "append", "a", "soon")],
        [(0, "poll", 0, ["ab"])],
        [(0, "poll", 0, 3)],
        [(0, "poll", 0, [{1: 2, 3: 4}])],
        [(0, "send", 1, 1)],
        [send(0, 7, 0), poll(1, (0, "7"))],
        [(0, "send", [["send", "k", "a"]], [["send", "k", [0, "b"]]])],
        [(0, "poll", [["poll"]], [["poll", [A]]])],
        [(0, "txn", [["r", "k", None]], [["r", "k", 1]])],
    ],
)
def test_a_malformed_operation_is_refused_with_its_line(rows):
    with pytest.raises(ModelError, match=r"^history:\d: "):
        check(turns(*rows), "log")


@pytest.mark.parametrize(
    ("records", "verdict"), [([(0, 0), (1, 1)], "valid"), ([(0, 1), (1, 0)], "unknown"), ([(0, 0), (0, 1)], "invalid")]
)
def test_results_that_may_be_offsets_or_echoes_are_read_both_ways(records, verdict):
    result = check(turns((0, "append", 0, 0), (1, "append", 1, 1), (2, "poll", 0, records)), "log")
    assert (result.verdict, "if that is its offset" in result.reason) == (verdict, verdict == "unknown")


@pytest.mark.integration
@pytest.mark.parametrize("kind", ["ok", "info"])
@pytest.mark.parametrize("size", [2, 3, 2000])
def test_transactions_that_poll_one_another_in_a_cycle_are_g1c(size, kind):
    ring = [txn(n, (n, *A), {(n + 1) % size: [A]}, kind=kind) for n in range(size)]
    last = (size, "poll", [["poll"]], [["poll", {n: [A] for n in range(size)}]])
    violation = check(at_once(*ring, last), "log").violation
    assert (violation.anomaly, len(violation.window)) == ("G1c", size)
    assert check(at_once(txn(0, (0, *A), {}), *ring[1:], last), "log").verdict == "valid"


def test_the_order_of_writes_makes_no_cycle():
    first, second = txn(0, ("k", *A), ("x", *B), {"y": [A]}), txn(1, ("k", *B), ("x", *A), ("y", *A), {})
    assert check(at_once(first, second, poll(2, A, B), poll(3, A, B, key="x")), "log").verdict == "valid"


def test_all_keys_are_checked_on_request():
    events = turns(poll(1, A, key="x"), poll(1, A, key="y"))
    assert check(events, "log", all_keys=True).reason.endswith("2 keys are invalid.")


MAELSTROM = """
{:index 0, :time 1, :type :invoke, :process 0, :f :assign, :value ["9" "7"]}
{:index 1, :time 2, :type :ok, :process 0, :f :assign, :value ["9" "7"]}
{:index 2, :time 3, :type :invoke, :process 0, :f :send, :value [[:send "9" 1]]}
{:index 3, :time 4, :type :ok, :process 0, :f :send, :value [[:send "9" [0 1]]]}
{:index 4, :time 5, :type :info, :process :nemesis, :f :start-partition, :value :one}
{:index 5, :time 6, :type :invoke, :process 1, :f :send, :value [[:send "9" 2]]}
{:index 6, :time 7, :type :info, :process 1, :f :send, :value [[:send "9" 2]], :error :net-timeout}
{:index 7, :time 8, :type :invoke, :process 0, :f :poll, :value [[:poll]]}
{:index 8, :time 9, :type :ok, :process 0, :f :poll, :value [[:poll {"9" [[0 1]], "7" []}]]}
{:index 9, :time 10, :type :invoke, :process 0, :f :crash, :value nil}
{:index 10, :time 11, :type :info, :process 0, :f :crash, :value nil}
{:index 11, :time 12, :type :invoke, :process 2, :f :assign, :value ["9"], :seek-to-beginning? true}
{:index 12, :time 13, :type :ok, :process 2, :f :assign, :value ["9"], :seek-to-beginning? true}
{:index 13, :time 14, :type :invoke, :process 2, :f :poll, :value [[:poll]], :poll-ms 1000}
{:index 14, :time 15, :type :ok, :process 2, :f :poll, :value [[:poll {"9" [[0 1] [1 2]]}]], :poll-ms 1000}
"""


@pytest.mark.parametrize(("last", "code"), [("[1 2]", 0), ("[1 1]", 1)])
def test_a_store_of_maelstrom_needs_no_options(last, code, tmp_path):
    (tmp_path / "history.edn").write_text(MAELSTROM.replace("[1 2]", last))
    ended = check_command.run(tmp_path, "--graph", tmp_path / "why.svg")
    assert (ended.exit_code, (tmp_path / "why.svg").exists()) == (code, bool(code)), ended
    assert "model: log (guessed)" in ended.stdout


@pytest.mark.parametrize(("last", "verdict"), [([1], "valid"), ([True], "invalid")])
def test_a_long_file_whose_lists_are_not_frozen_is_judged_like_its_events(last, verdict, tmp_path):
    rows = [row for offset in range(600) for row in (send(0, [offset], offset), poll(1, (offset, [offset])))]
    rows += [(0, "append", [1], 0), (1, "poll", 0, [(0, last)])]
    history = formats.read(write_turns(tmp_path / "history.jsonl", *rows))
    assert check(history, "log").verdict == check(turns(*rows), "log").verdict == verdict


def test_a_long_file_keeps_what_timed_out_transactions_reported(tmp_path):
    rows = [row for offset in range(600) for row in (send(0, offset, offset), poll(1, (offset, offset)))]
    path = write_turns(tmp_path / "history.jsonl", *rows, send(2, "a", 1, "info", key="x"), poll(1, A, key="x"))
    assert check(formats.read(path), "log").violation.anomaly == "duplicated element"


@pytest.mark.parametrize(
    ("offset_of_last", "kind", "verdict"), [(1, "ok", "invalid"), (2, "ok", "invalid"), (1, "info", "valid")]
)
def test_a_record_without_an_offset_is_lost_if_its_neighbours_leave_no_room(offset_of_last, kind, verdict):
    sent = [send(0, "a", None), send(1, "b", None, kind), send(2, "c", None)]
    result = check(turns(*sent, poll(3, A, (offset_of_last, "c"))), "log")
    assert result.verdict == verdict
    assert verdict == "valid" or result.violation.anomaly == "lost write"


def test_a_record_without_an_offset_may_follow_a_concurrent_record():
    events = turns(send(0, "a", None)) + at_once(send(1, "b", None), send(2, "c", None)) + turns(poll(3, A, (1, "c")))
    assert check(events, "log").verdict == "unknown"
