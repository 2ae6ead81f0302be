"""The levels that are checked on request, and Elle's names."""

import pytest
from msgspec.structs import replace

from splitbrain.checkers import Budget, check
from splitbrain.checkers.budget import Meter
from splitbrain.checkers.transactions.dependencies import Transactions
from splitbrain.checkers.transactions.graph import LevelGraph
from splitbrain.checkers.transactions.levels import MONOTONIC_ATOMIC_VIEW, ON_REQUEST, READ_ATOMIC
from splitbrain.checkers.transactions.visibility import AtomicVisibility
from support.oracles.isolation_oracle import confirm
from support.samples.transaction_notation import history

STALE = history("append x 1", "then r x []")
WRITE_SKEW = history("r x []; append y 1", "r y []; append x 2")
LOST_UPDATE = history("r x []; append x 1", "r x []; append x 2")
FRACTURED = history("append x 1; append y 1", "r y []; r x [1]")
ABORTED = history("append x 1 (failed)", "r x [1]")
WRITE_CYCLE = history("append x 1; append y 1", "append x 2; append y 2", "r x [1, 2]; r y [2, 1]")
TWO_WRITERS = "w x 1; w y 1", "w x 2; w y 2"


@pytest.mark.parametrize(
    ("lines", "read_atomic", "monotonic"),
    [
        (["append x 1; append y 1", "r x [1]; r y []"], "G-single", "G-single"),
        (["append x 1; append y 1", "r y []; r x [1]"], "G-single", None),
        (["append x 1; append y 1", "append x 2", "r x [1, 2]; r y []"], "G-single", "G-single"),
        (["append x 1", "r x []; r x [1]"], "G-single", None),
        (["append x 1", "r x [1]; r x []"], "G-single", "G-single"),
        (["append x 1; r x []"], "internal", None),
        (["append x 1", "r x [1]; append y 2", "r y [2]; r x []"], None, None),  # visibility is not transitive
        (["r x []; append x 1", "r x []; append x 2"], None, None),
        (["w x 1; w y 1", "r x 1; w y 2; r y 2"], None, None),
        (["w x 1; w y 1", "r x 1; w y 2; r y 2; r y null"], "internal", "G-single"),
        ([*TWO_WRITERS, "r x 1; r y 2"], "G-single", None),
        ([*TWO_WRITERS, "r x 1; r y 2", "r x 2; r y 1"], "G-single", "G-single"),
        ([*TWO_WRITERS, "r x 1; r x 2; r x 1"], "G-single", "G-single"),
    ],
)
def test_observing_one_write_requires_observing_the_others(lines, read_atomic, monotonic):
    made, model = history(*lines), "rw-register" if lines[0].startswith("w") else "list-append"
    for level, expected in (("read-atomic", read_atomic), ("monotonic-atomic-view", monotonic)):
        result = check(made, model, isolation=level)
        assert result.exit_code == (expected is not None)
        if expected:
            assert result.anomaly.rule == expected
            confirm(made, result.anomaly)


@pytest.mark.parametrize("level", [READ_ATOMIC, MONOTONIC_ATOMIC_VIEW], ids=lambda level: level.name)
def test_a_wrong_order_of_writes_does_not_replay(level):
    made = history("w x 1; w y 1", "w y 2", "r x 1; r y 2")
    visibility = AtomicVisibility(LevelGraph(Transactions(made, False, Meter(Budget())), level))
    visibility.verify([0, 1, 2])
    with pytest.raises(AssertionError, match="does not replay"):
        visibility.verify([1, 0, 2])


def test_a_snapshot_may_miss_the_commits_of_other_sessions_only():
    level = "strong-session-snapshot-isolation"
    assert check(STALE, "list-append", isolation=level).exit_code == 0
    one_session = [replace(operation, process=0) for operation in STALE]
    assert check(one_session, "list-append", isolation=level).anomaly.rule == "G-single-process"


@pytest.mark.parametrize("requested", [None, "read-committed", "repeatable-read", *(one.name for one in ON_REQUEST)])
def test_a_result_mentions_a_level_on_request_only(requested):
    mentioned = set()
    for made in (FRACTURED, LOST_UPDATE, ABORTED):
        isolation = check(made, "list-append", isolation=requested).isolation
        mentioned.update(isolation.strongest, isolation.undecided, *(one.rules_out for one in isolation.anomalies))
    on_request = {level.name for level in ON_REQUEST}
    assert mentioned & on_request == {requested} & on_request
    assert len(mentioned - on_request) == 7


@pytest.mark.parametrize(
    ("synonym", "name"),
    [
        ("strong-serializable", "strict-serializable"),
        ("repeatable-read", "serializable"),
        ("PL-SI", "snapshot-isolation"),
    ],
)
def test_a_synonym_is_checked_as_its_level(synonym, name):
    for made in (STALE, WRITE_SKEW):
        result = check(made, "list-append", isolation=synonym)
        assert result.isolation == check(made, "list-append", isolation=name).isolation
        assert f"{synonym} (checked as {name})" in result.reason


@pytest.mark.parametrize(
    ("level", "codes"),
    [
        ("linearizable", [2, 2, 2, 2, 2, 2]),
        ("view-serializable", [0, 2, 2, 2, 2, 2]),
        ("update-serializable", [0, 2, 2, 2, 1, 1]),
        ("parallel-snapshot-isolation", [0, 0, 2, 1, 1, 1]),
        ("cursor-stability", [0, 0, 2, 2, 1, 1]),
        ("strong-session-read-committed", [0, 0, 2, 2, 1, 1]),
        ("strong-read-uncommitted", [2, 0, 2, 2, 2, 1]),
    ],
)
def test_another_level_of_elle_is_decided_by_a_stronger_or_a_weaker_one(level, codes):
    for made, code in zip((STALE, WRITE_SKEW, LOST_UPDATE, FRACTURED, ABORTED, WRITE_CYCLE), codes, strict=True):
        result = check(made, "list-append", isolation=level)
        assert (result.exit_code, result.isolation.level) == (code, level)
        assert (result.witness is not None, result.anomaly is not None) == (code == 0, code == 1)
        assert (level in result.isolation.undecided) == ("no check of its own" in result.reason) == (code == 2)


def test_a_cycle_through_a_write_that_may_be_rolled_back_does_not_rule_out_dirty_reads():
    made = history("append x 1; append x 2 (no answer)", "append x 5", "r x [1, 5, 2]")
    assert check(made, "list-append", isolation="strong-read-uncommitted").exit_code == 2


def test_a_corrupt_read_decides_a_level_only_through_a_weaker_one():
    made = history("append x 1", "r x [1]", "r x [[7]]")
    assert check(made, "list-append", isolation="prefix").anomaly.rule == "garbage"
    assert check(made, "list-append", isolation="causal").isolation.undecided == ["causal"]
