"""The checker of transactions: against brute force, against its guide, and with input that it cannot judge."""

import re
from itertools import count
from random import Random
from xml.etree import ElementTree

import msgspec
import pytest

from splitbrain.checkers import Budget, History, ModelError, Operation, Verdict, check, formats, models
from splitbrain.checkers.budget import Meter
from splitbrain.checkers.svg.image import render_svg
from splitbrain.checkers.transactions.dependencies import Transactions
from splitbrain.checkers.transactions.graph import LevelGraph
from splitbrain.checkers.transactions.levels import parse_level
from support import ROOT
from support.oracles.isolation_oracle import compare, compare_on_request, random_history, recorded, replay
from support.samples.transaction_notation import history

DOCS = ROOT / "docs"
GUIDE = (DOCS / "transactions.md").read_text()
ANOMALIES = re.findall(r"^\| `([\w-]+)` \|[^|]*\| `((?:r|append) .*)` \| `?([\w-]+)`? \|$", GUIDE, re.MULTILINE)
EXAMPLES = re.findall(r"^\| \[.*\]\((.*\.edn)\) \|.*\| `(.*)` \| `(.*)` \|$", GUIDE, re.MULTILINE)
MODELS = ("list-append", "rw-register")


def found(result):
    return result.anomaly and result.anomaly.rule, " ".join(result.isolation.strongest) or "none"


@pytest.mark.integration
@pytest.mark.parametrize("model", MODELS)
def test_verdicts_witnesses_and_cycles_agree_with_brute_force(model):
    met = {name for seed in range(300) for name in compare(seed, model)}
    assert met >= {"strict-serializable", "serializable", "G2-item", "G-single-process", "lost-update", "garbage"}
    assert met >= {"read-committed", "read-uncommitted", "G1a", "G1b", "G1c"}
    assert ("G0" in met) == (model == "list-append")


@pytest.mark.integration
@pytest.mark.parametrize("model", MODELS)
def test_levels_that_are_checked_on_request_agree_with_brute_force(model):
    met = {name for seed in range(200) for name in compare_on_request(seed, model)}
    for level in ("strong-session-snapshot-isolation", "read-atomic", "monotonic-atomic-view"):
        assert met >= {f"{level}: strongest", f"{level}: implied", f"{level}: G-single"}
    assert "strong-session-snapshot-isolation: G-single-process" in met
    assert ("read-atomic: G-single by cases" in met) == (model == "rw-register")


@pytest.mark.integration
@pytest.mark.parametrize("model", MODELS)
def test_strict_serializability_is_linearizability_of_the_model(model):
    for seed in range(40):
        made = random_history(seed, model)
        assert check(made, model).verdict is check(made, model, engine="reference").verdict


@pytest.mark.parametrize(("name", "lines", "strongest"), ANOMALIES, ids=[row[0] for row in ANOMALIES])
def test_each_anomaly_is_what_the_guide_says(name, lines, strongest):
    made = history(*lines.split("`<br>`"))
    result = check(made, "list-append")
    assert found(result) == (name, strongest)
    assert result.anomaly.title in "".join(ElementTree.fromstring(render_svg(result.anomaly)).itertext())
    for level in parse_level(None).levels:
        holds = strongest != "none" and parse_level(strongest).sufficient.implies(level)
        assert check(made, "list-append", isolation=level.name).exit_code == (0 if holds else 1)


def test_the_examples_are_what_the_guide_says():
    assert (len(ANOMALIES), len(EXAMPLES)) == (17, 3)
    for path, name, strongest in EXAMPLES:
        made = formats.read(DOCS / path)
        assert found(check(made, models.guess(made))) == (name, strongest)
    assert check(made, "list-append", isolation="serializable").anomaly.table() in GUIDE


@pytest.mark.parametrize(
    ("lines", "expected"),
    [
        (["append x 1 (no answer)", "then r x []", "then r x [1]"], (None, "strict-serializable")),
        (["append x 1; append y 1 (no answer)", "r x [1]; r y []"], ("G-single", "read-committed")),
        (["append x 1 (failed)", "then append x 1", "then r x [1]"], (None, "strict-serializable")),
        (["append x 1 (failed)", "append x 2", "r x [1]", "r x [2]"], ("G1a", "read-uncommitted")),
        (["append x 1 (no answer)", "append x 2", "r x [1]", "r x [2]"], ("incompatible-order", "read-uncommitted")),
        (["append x 1; append x 3", "append x 2", "append x 9 (failed)", "r x [9, 1, 2, 3]"], ("G0", "none")),
        (
            ["append x 1", "append x true", 'append x {"a": [1]}', 'r x [true, {"a": [1]}]'],
            (None, "strict-serializable"),
        ),
        (["append x 1; append x 2", "append x 5; r x [1, 5, 2]"], ("G0", "none")),
        (["append x 1; append y 2", "append x 5; append y 6; r x [5, 1]; r y [2, 6]"], ("G0", "none")),
        (["append x 1", "append x 5; r x [5, 1]"], ("G1c", "read-uncommitted")),
        (["append x 1", "append x 2", "append x 5; r x [1, 5]", "r x [1, 2, 5]"], ("lost-update", "read-committed")),
        (["append x 1; append x 2; r x [2, 1]"], ("reordered", "none")),
        (["append x 1; append x 2; append x 3", "r x [3, 1]"], ("reordered", "none")),
        (["append x 1; append x 2 (no answer)", "append x 5", "r x [1, 5, 2]"], ("G0", "read-uncommitted")),
        (["append x 1; append x 2", "append x 3", "r x [2, 3]", "r x [3]"], ("incompatible-order", "none")),
        (["w x 1", "w x 5; r x 1"], ("internal", "read-committed")),
        (["w x 1", "then w x 2", "then r x 1"], ("G-single-realtime", "strong-session-serializable")),
        (["w x 1", "r x 1; w x 2", "r x 1; w x 3"], ("lost-update", "read-committed")),
    ],
)
def test_outcomes_and_values(lines, expected):
    assert found(check(history(*lines), MODELS[lines[0].startswith("w")])) == expected


def test_a_file_of_jepsen_may_have_any_values_and_other_operations(tmp_path):
    setup = "{:type :invoke :f :init :process 5}\n{:type :ok :f :init :process 5}\n"
    bank = (DOCS / EXAMPLES[0][0]).read_text().replace("10]", "1.5]").replace(":ann", '"<a>\\u001b"')
    (tmp_path / "history.edn").write_text(setup + bank)
    made = formats.read(tmp_path)
    anomaly = check(made, models.guess(made)).anomaly
    assert msgspec.json.decode(msgspec.json.encode(anomaly), type=type(anomaly)).rule == "G-single"
    assert "\x1b" not in anomaly.table()
    assert "<a>" not in render_svg(anomaly)
    assert check(made.part([0]), "list-append").verdict is Verdict.UNKNOWN


def test_snapshot_isolation_may_need_a_proof_by_cases():
    """Each overlaps its two neighbours but not the one opposite, which no four intervals do."""
    ring = [f"r k{(n + 1) % 4} []; r k{(n - 1) % 4} []; append k{n} 1; append z{n % 2} {n}" for n in range(4)]
    assert len(check(history(*ring), "list-append", isolation="snapshot-isolation").anomaly.cases) == 4


def test_the_shortest_of_several_long_cycles_is_named():
    rings = [f"r {size}.{n} []; append {size}.{(n + 1) % size} 1" for size in (150, 120, 130) for n in range(size)]
    anomaly = check(history(*rings), "list-append").anomaly
    assert (len(anomaly.cycle), anomaly.shortest) == (120, True)
    assert anomaly.table().endswith("... 20 more")


@pytest.mark.parametrize(
    ("store", "level"),
    [("serial", "strict-serializable"), ("stale", "serializable"), ("snapshot", "strong-snapshot-isolation")],
)
def test_long_histories_of_registers_are_decided(store, level):
    made = History.of_operations(recorded(Random(1), "w", store, 500, 10, lambda n: range(n // 25, n // 25 + 5)))
    replay(made, check(made, "rw-register", isolation=level).schedule, level)


@pytest.mark.integration
def test_registers_with_very_stale_reads_are_decided_by_trying_commits_in_real_time_order():
    operations = recorded(Random(0), "w", "stale", 2000, 50, lambda n: range(n // 25, n // 25 + 100), lag=200)
    assert check(operations, "rw-register", isolation="serializable", budget=Budget(steps=200_000)).verdict == "valid"


def test_a_write_may_commit_before_its_call_at_a_level_without_real_time():
    assert check(history("r x 2; w x 1", "then w x 2"), "rw-register", isolation="serializable").verdict == "valid"


@pytest.mark.parametrize("budget", [Budget(steps=1), Budget(bytes=100), Budget(seconds=0)])
def test_without_budget_the_verdict_is_unknown(budget):
    result = check(history("w x 1", "then w x 2", "then r x 1"), "rw-register", budget=budget)
    assert result.verdict is Verdict.UNKNOWN
    assert "budget" in result.reason


@pytest.mark.usefixtures("python_kernels")
def test_time_may_run_out_within_any_pass(monkeypatch):
    given = history("append x 1; r y []", "append y 1; r x []", "then r x [1]")

    def readings_until_decided():
        verdicts = (
            check(given, "list-append", budget=Budget(seconds=n), clock=count().__next__).verdict for n in count()
        )
        readings, verdict = next((n, one) for n, one in enumerate(verdicts) if one is not Verdict.UNKNOWN)
        assert verdict is Verdict.INVALID
        return readings

    between_passes = readings_until_decided()
    monkeypatch.setattr("splitbrain.checkers.budget.ITEMS_PER_CLOCK_READ", 1)
    assert readings_until_decided() > between_passes + 20


def test_a_history_in_which_nothing_succeeded_proves_nothing():
    assert check(history("append x 1 (failed)"), "list-append").verdict is Verdict.UNKNOWN
    assert check([], "list-append").verdict is Verdict.UNKNOWN


@pytest.mark.parametrize(
    ("level", "lines"),
    [
        ("strict-serializable", ["append x 1", "then append y 1"]),
        ("serializable", ["r x []", "append x 1"]),
        ("read-committed", ["append x 1", "r x [1]"]),
        ("read-uncommitted", ["append x 1", "append x 2", "r x [1, 2]"]),
    ],
)
def test_a_wrong_order_does_not_replay(level, lines):
    graph = LevelGraph(Transactions(history(*lines), True, Meter(Budget())), parse_level(level).sufficient)
    graph.replay_order()
    graph.order.reverse()
    with pytest.raises(AssertionError, match="does not replay"):
        graph.replay_order()


@pytest.mark.parametrize(
    ("value", "result", "message"),
    [
        ([["append", "x", 1]], None, '1 is written to "x" twice'),
        ([["r", "x", None]], [["r", "x", ["1"]]], '1 was read as "1"'),
        ([["r", "x", None]], [["r", "x", "1"]], "expected a list"),
        ([["r", "x", None]], [["r", "y", []]], "expected the same steps"),
        ([["r", "x", None]], None, "without a result"),
        ([["w", "x", 2]], None, "expected .*append"),
        ([["append", "x"]], None, "expected .*append"),
        (7, None, "7 is not a transaction"),
    ],
)
def test_what_cannot_be_judged_is_refused_with_its_place(value, result, message):
    wrong = Operation(f="txn", value=value, result=result, call_time=5, return_time=6)
    with pytest.raises(ModelError, match=f"operation 1: .*{message}"):
        check([*history("append x 1"), wrong], "list-append")


def test_registers_have_levels_only_when_their_model_is_named():
    made = history("r x null", "w x 1")
    with pytest.raises(ModelError, match="multi-register has no isolation levels"):
        check(made, models.guess(made), isolation="serializable")
    with pytest.raises(ModelError, match="there are strict-serializable"):
        check(made, "rw-register", isolation="linear")


def test_a_dirty_read_may_be_of_an_attempt_that_was_retried_in_another_order():
    rest = "r x [1,2]", "then append x 2; append x 1", "then r x [2,1]"
    retried = history("append x 1; append x 2 (failed)", *rest)
    assert check(retried, "list-append", isolation="read-uncommitted").exit_code == 0
    assert check(retried, "list-append", isolation="read-committed").exit_code == 1
    assert check(history("append x 3 (failed)", *rest), "list-append", isolation="read-uncommitted").exit_code == 1
