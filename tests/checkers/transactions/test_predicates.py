"""Histories of inserts and selects: their levels, the names of their anomalies, and the wording of proofs."""

import json
from itertools import combinations, permutations
from random import Random

import pytest

from splitbrain.checkers import Budget, check, formats, models
from splitbrain.checkers.budget import Meter
from splitbrain.checkers.lost_writes import find_lost_writes
from splitbrain.checkers.transactions import predicates
from splitbrain.harness.workloads.transactions import Predicate
from support.samples.transaction_notation import history

LEVELS = ("strict-serializable", "serializable", "snapshot-isolation", "repeatable-read", "read-committed")
SKEW = ("select x []; insert x 1", "select x []; insert x 2")


@pytest.mark.parametrize(
    ("lines", "rule", "strongest"),
    [
        (SKEW, "G2", "snapshot-isolation"),
        (("insert x 1; insert x 2", "select x []; select x [2, 1]"), "PMP", "repeatable-read"),
        (("insert x 1; insert x 2", "select x [1]"), "G-single", "repeatable-read"),
        (("insert x 1", "insert x 2", "select x [1]", "select x [2]"), "G-nonadjacent", "repeatable-read"),
        (("insert x 1", "select x [1]; select x []"), "G-single", "read-committed"),
        (("insert x 1 (no answer)", "select x [1]", "then select x []"), "G-single-realtime", "serializable"),
        (("insert x 1; select x []",), "internal", "read-committed"),
        (("insert x 1 (failed)", "select x [1]"), "G1a", None),
        (("insert x 1; select y [1]", "insert y 1; select x [1]"), "G1c", None),
        (("select x [1]; insert x 1",), "future-read", None),
        (("insert x 1", "select x [1, 1]"), "duplicate", None),
        (("insert x 1", "select y [1]"), "garbage", None),
    ],
)
def test_anomalies_have_their_names_and_levels_and_cite_the_recorded_steps(lines, rule, strongest):
    made = history(*lines)
    anomaly = check(made, models.guess(made)).anomaly
    assert anomaly.rule == rule
    assert {txn.steps for txn in anomaly.window} <= {line.removeprefix("then ") for line in lines}
    assert {edge.key for edge in anomaly.cycle} <= {"x", "y", None}
    assert "append" not in anomaly.table()
    violated = (*LEVELS, None).index(strongest)
    verdicts = [check(made, "predicate", isolation=level).verdict for level in LEVELS]
    assert verdicts == ["invalid"] * violated + ["valid"] * (len(LEVELS) - violated)


@pytest.mark.parametrize("rows", ['["1"]', "[[1]]", "1", '"busy"', '{"row": 1}'])
def test_a_malformed_select_is_unknown_but_hides_no_anomaly(rows):
    lines = ("insert y 1", "select y [1]", f"then select y {rows}")
    assert Predicate().check(history(*lines), Budget()).verdict == "unknown"
    assert check(history(*SKEW, *lines), "predicate").anomaly.rule == "G2"


@pytest.mark.parametrize("level", LEVELS)
def test_selects_that_never_find_a_row_do_not_pass(level):
    assert check(history("insert x 1", "then select x []"), "predicate", isolation=level).verdict != "valid"


def test_only_a_failed_insert_may_be_repeated():
    assert check(history("insert x 1 (failed)", "insert x 1", "select x [1]"), "predicate").verdict == "valid"
    with pytest.raises(models.ModelError, match='1 is written to "x" twice'):
        check(history("insert x 1 (no answer)", "insert x 1"), "predicate")


def test_a_lost_insert_is_a_lost_write():
    made = history("insert x 1", "then select x [1]", "then insert x 2", "then select x [2]", "then select x [2]")
    lost, is_complete = find_lost_writes(made, check(made, "predicate").isolation, Meter(Budget()), ())
    assert (len(lost), is_complete) == (1, True)


def test_edn_may_have_sets_of_rows_and_only_completions(tmp_path):
    path = tmp_path / "history.edn"
    path.write_text("".join(f"{{:type :ok :value [[:select :x #{{}}] [:insert :x {row}]]}}\n" for row in (1, 2)))
    made = formats.read(path)
    assert check(made, models.guess(made), isolation="serializable").anomaly.rule == "G2"


def draw_history(random):
    """Return up to four transactions, whose selects mostly see whole transactions and their own inserts."""
    plans = [
        [(random.choice(["insert", "select"]), random.choice("xxy"), 3 * n + i) for i in range(random.randint(1, 3))]
        for n in range(random.randint(2, 4))
    ]
    inserts = [step[1:] for plan in plans for step in plan if step[0] == "insert"]
    lines = []
    for n, plan in enumerate(plans):
        visible, texts = {n, *(other for other in range(n) if random.random() < 0.5)}, []
        for action, group, number in plan:
            rows = [row for other, row in inserts if other == group]
            rows = [row for row in rows if (row // 3 in visible and row < number) != (random.random() < 0.1)]
            texts.append(f"{action} {group} {number if action == 'insert' else json.dumps(rows)}")
        outcome = random.choice([""] * 8 + [" (failed)", " (no answer)"])
        lines.append("then " * (random.random() < 0.2) + "; ".join(texts) + outcome)
    return history("insert z 0; select z [0]", *lines)


def can_run(op, snapshot, level):
    """Return whether a transaction's selects are possible if the transactions of `snapshot` have committed."""
    rows = {step[1:] for other in snapshot for step in other.value if step[0] == "insert"}
    kept = set()
    for action, group, value in op.value if op.status == "ok" else ():
        found = {(group, row) for row in (value if action == "select" else [value])}
        required = {"read-committed": set(), "repeatable-read": kept}.get(level, rows)
        if action == "select" and not {row for row in required if row[0] == group} <= found <= rows:
            return False
        rows, kept = rows | found, kept | found
    return True


def holds(made, level):
    """Return whether any order of commits explains the history. Its first transaction is independent of the others."""
    certain, possible = ([op for op in list(made)[1:] if op.status == status] for status in ("ok", "info"))
    return any(
        all(
            any(can_run(op, order[:end], level) for end in range(0 if "snapshot" in level else index, index + 1))
            for index, op in enumerate(order)
        )
        for count in range(len(possible) + 1)
        for committed in combinations(possible, count)
        for order in permutations([*certain, *committed])
        if "strict" not in level or all(a.call_rank < b.return_rank for a, b in combinations(order, 2))
    )


@pytest.mark.rotated
@pytest.mark.integration
@pytest.mark.parametrize("seeds", [120, pytest.param(2000, marks=pytest.mark.slow)])
def test_verdicts_agree_with_brute_force(seeds, monkeypatch):
    monkeypatch.setattr(predicates, "_FANOUT", 2)  # so that these small groups have blocks
    met = set()
    for seed in range(seeds):
        made = draw_history(Random(seed))
        expected = ["valid" if holds(made, level) else "invalid" for level in LEVELS]
        assert [check(made, "predicate", isolation=level).verdict for level in LEVELS] == expected, seed
        assert check(made, "predicate", engine="reference").verdict == expected[0], seed
        met.add(expected.count("valid"))
    assert len(met) == len(LEVELS) + 1


@pytest.mark.integration
@pytest.mark.parametrize("level", ["read-atomic", "monotonic-atomic-view", "repeatable-read"])
def test_blocks_change_no_level(level, monkeypatch):
    for seed in range(100):
        made = draw_history(Random(seed))
        strongest = []
        for fanout in (2, 100):
            monkeypatch.setattr(predicates, "_FANOUT", fanout)
            strongest.append(check(made, "predicate", isolation=level).isolation.strongest)
        assert strongest[0] == strongest[1], seed


@pytest.mark.parametrize("is_seen", [False, True])
@pytest.mark.parametrize("outcome", ["", " (failed)", " (no answer)"])
def test_a_select_has_no_step_for_each_row_that_it_misses(outcome, is_seen):
    rows = list(range(200))
    lines = [line for row in rows for line in (f"insert x {row}{outcome}", "select x []")]
    if is_seen:
        lines.append(f"select x {rows}")
    table = predicates.PredicateTransactions(history(*lines), True, Meter(Budget())).table
    assert len(table.key) < 10 * len(lines)


def test_a_row_that_is_missed_within_a_block_is_named():
    later = [f"then insert x {row}" for row in range(1, 100)]
    anomaly = check(history("insert x 0", "then select x []", *later), "predicate").anomaly
    assert anomaly.rule == "G-single-realtime"
    assert [txn.steps for txn in anomaly.window] == ["insert x 0", "select x []"]
