"""The options of `check` and `report` for weaker promises, and the hints that lead to them."""

import json

import pytest

from splitbrain.harness.cli import call
from support.processes.check_command import run
from support.samples.turns import write_turns

ACQUIRE, RELEASE = (0, "acquire", "a", "a"), (0, "release", "a", "a")
STALE = [(0, "add", 2, None), (1, "read", None, 0), (1, "read", None, 2)]
OVERDRAWN = [(0, "transfer", [0, 1, 7], None), (0, "read", None, [-2, 12])]
REDELIVERED = [(0, "enqueue", 1, None), (1, "dequeue", None, 1), (1, "drain", None, [1])]


@pytest.mark.parametrize(
    ("rows", "option", "unexplained"),
    [
        ([ACQUIRE, ACQUIRE, RELEASE], "--model reentrant-lock", (1, "acquire", "b", "b")),
        (REDELIVERED, "--model total-queue", (1, "dequeue", None, 5)),
        (STALE, "--consistency eventual", (1, "read", None, 1)),
        (OVERDRAWN, "--negative-balances", (1, "read", None, [-2, 13])),
    ],
)
def test_an_option_is_suggested_only_if_it_makes_the_history_valid(rows, option, unexplained, tmp_path):
    path = write_turns(tmp_path / "history.jsonl", *rows)
    strict = run(path)
    assert (strict.exit_code, option in strict.stdout) == (1, True)
    assert run(path, *option.split()).exit_code == 0
    assert option not in run(write_turns(path, *rows, unexplained)).stdout
    assert run(path, *option.split()).exit_code == 1


def test_a_long_history_is_not_checked_again_only_for_a_hint(tmp_path, monkeypatch):
    monkeypatch.setattr("splitbrain.checkers.inference.check.MAX_OPERATIONS_FOR_WEAKER_PROMISE", 2)
    strict = run(write_turns(tmp_path / "history.jsonl", *REDELIVERED))
    assert (strict.exit_code, "total-queue" in strict.stdout) == (1, False)


@pytest.mark.parametrize(
    ("rows", "options", "verdict"),
    [
        (STALE, ["--consistency", "eventual"], "valid"),
        (STALE[:2], ["--consistency", "eventual"], "invalid"),
        (OVERDRAWN, ["--negative-balances"], "valid"),
        (OVERDRAWN[1:], ["--negative-balances"], "valid"),
        (OVERDRAWN, [], "invalid"),
        ([OVERDRAWN[0], (0, "read", None, [5, 5]), (0, "read", None, [5, "x"])], [], "invalid"),
        ([REDELIVERED[0], (1, "drain", None, [])], ["--model", "total-queue"], "invalid"),
        ([(0, "append", "a", 0), (1, "append", "b", 0), (1, "poll", 0, [])], [], "invalid"),
    ],
)
def test_neither_check_nor_report_claims_linearizability(rows, options, verdict, tmp_path):
    path, page = write_turns(tmp_path / "history.jsonl", *rows), tmp_path / "page.html"
    assert call(["report", str(path), *options, "--output", str(page)]) == 0
    assert f"history.jsonl: {verdict}" in page.read_text()
    assert " ".join(options) in page.read_text()
    for text in (run(path, *options).stdout, page.read_text()):
        assert not [claim for claim in ("linearizable", "correct copy", "cannot be placed") if claim in text]


def test_json_says_that_a_broadcast_was_only_checked_for_eventual_consistency(tmp_path):
    path = write_turns(tmp_path / "history.jsonl", (0, "broadcast", 1, 1), (0, "read", None, [1]))
    (row,) = json.loads(run(path, "--json").stdout)["files"]
    assert (row["verdict"], row["model"], row["consistency"]) == ("valid", "set", "eventual")


@pytest.mark.parametrize(
    ("rows", "options", "message"),
    [
        ([(0, "push", 1, 1)], "--consistency eventual", "not for the model stack; omit it"),
        (STALE, "--consistency strong", "expected one of linearizable, eventual"),
        (STALE, "--model counter --negative-balances", "is for the model bank"),
        (STALE, "--consistency eventual --explain", "--explain needs a linearization"),
        (STALE, "--consistency eventual --isolation serializable", "has no isolation levels"),
    ],
)
def test_an_option_that_does_not_apply_is_refused(rows, options, message, tmp_path):
    ended = run(write_turns(tmp_path / "history.jsonl", *rows), *options.split())
    assert (ended.exit_code, message in ended.stderr, ended.stderr.count("\n")) == (254, True, 1), ended
