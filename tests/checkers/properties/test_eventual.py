"""Which reads of an eventually consistent set or counter are final, and what they must return."""

import pytest

from splitbrain.checkers import ModelError, check, models
from support.processes import check_command
from support.samples.turns import turns

ADD = (0, "add", 1, 1)


def read(process, result, *kind, f="read"):
    return (process, f, None, result, *kind)


@pytest.mark.parametrize(
    ("rows", "verdict"),
    [
        pytest.param([ADD, read(1, []), read(0, [1]), read(1, [1, 1])], "valid", id="stale, then complete"),
        pytest.param([ADD, read(1, []), read(0, [1])], "invalid", id="every process reads, and one lags"),
        pytest.param([ADD, read(1, [1]), read(2, [])], "invalid", id="the last read lags"),
        pytest.param([ADD, read(1, []), read(2, [1])], "unknown", id="a process may have stopped early"),
        pytest.param([ADD, read(1, []), read(1, None, "fail"), read(0, [1])], "valid", id="a final read failed"),
        pytest.param([ADD, read(1, []), read(1, None, "info"), read(0, [1])], "valid", id="a process crashed"),
        pytest.param([ADD, read(1, []), read(0, [1], f="final-read")], "valid", id="only marked reads are final"),
        pytest.param([read(1, []), ADD], "unknown", id="no read after the update"),
        pytest.param([ADD, read(0, [1, 2])], "invalid", id="never added"),
        pytest.param([(*ADD, "info"), read(1, [])], "valid", id="indeterminate"),
        pytest.param([(*ADD, "info"), read(1, [1]), read(1, [])], "invalid", id="read, and then lost"),
    ],
)
def test_set(rows, verdict):
    result = check(turns(*rows), "set", consistency="eventual")
    assert result.verdict == verdict
    assert "lineariz" not in result.render()


@pytest.mark.parametrize(("total", "verdict"), [(6, "valid"), (2, "valid"), (9, "valid"), (7, "invalid"), (5, "valid")])
def test_a_counter_has_gaps_between_its_possible_totals(total, verdict):
    rows = [ADD, (1, "add", 3, 3, "info"), (2, "add", -4, -4, "info"), (3, "add", 1, 1, "fail"), read(0, total)]
    assert check(turns(*rows), models.counter(5), consistency="eventual").verdict == verdict


def test_too_many_possible_totals_are_unknown(monkeypatch):
    monkeypatch.setattr("splitbrain.checkers.properties.eventual.MAX_DISTINCT_SUMS", 100)
    adds = [(power, "add", 3**power, None, "info") for power in range(1, 30)]
    assert check(turns(*adds, read(0, 2 * 3**28)), "counter", consistency="eventual").verdict == "unknown"


@pytest.mark.parametrize(("model", "empty", "full"), [("set", [], [1]), ("counter", 0, 1)])
def test_a_valid_verdict_counts_the_marked_reads_that_were_not_checked(model, empty, full):
    early, good = read(1, empty, f="final-read"), read(0, full, f="final-read")
    unanswered = [read(2, None, "fail", f="final-read"), read(3, None, "info", f="final-read")]
    result = check(turns(early, ADD, *unanswered, good), model, consistency="eventual")
    assert result.verdict == "valid"
    assert "3 of 4 marked final reads were not checked" in result.reason
    assert "marked" not in check(turns(ADD, good), model, consistency="eventual").reason


def test_initial_elements_must_survive():
    assert check(turns(ADD, read(0, [1])), models.set_model([7]), consistency="eventual").verdict == "invalid"


def test_a_broadcast_is_eventual_unless_told_otherwise():
    events = turns((0, "broadcast", 1, 1), read(1, []), read(1, [1]))
    assert check(events, "set").verdict == "valid"
    assert check(events, "set", consistency="linearizable").verdict == "invalid"


@pytest.mark.parametrize(
    ("model", "consistency", "row", "message"),
    [
        ("queue", "eventual", read(0, 1), "not for the model queue"),
        ("bank", "linearizable", read(0, [1]), "not for the model bank"),
        ("set", "causal", ADD, "no consistency named 'causal'"),
        ("set", "eventual", (0, "contains", 1, 1), "has no operation 'contains'"),
        ("set", "eventual", read(0, 1), "expected a list"),
        ("counter", "eventual", read(0, "1"), "expected an integer"),
    ],
)
def test_what_it_cannot_check_is_refused(model, consistency, row, message):
    with pytest.raises(ModelError, match=message):
        check(turns(row), model, consistency=consistency)


@pytest.mark.parametrize("separator", ["\n", " "])
@pytest.mark.parametrize(("marked", "code"), [([0], 0), ([1, 2], 1)])
def test_maelstrom_marks_its_final_reads(marked, code, separator, tmp_path):
    lines = [
        f"{{:type :{kind}, :f :{f}, :process {process}, :value {value}{' :final? true' * is_final}}}"
        for process, f, result, is_final in [
            (0, "broadcast", 1, False),
            *((process, "read", "[]", False) for process in (0, 1)),
            (1, "read", "[]", 1 in marked),
            *((process, "read", "[1]", True) for process in marked if process != 1),
        ]
        for kind, value in (("invoke", "nil" if f == "read" else result), ("ok", result))
    ]
    (tmp_path / "history.edn").write_text(separator.join(lines))
    assert check_command.run(tmp_path).exit_code == code
