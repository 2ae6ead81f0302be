"""At-least-once delivery."""

import pytest

from splitbrain import assert_linearizable
from splitbrain.checkers import ModelError, check, models
from support.samples.turns import turns

ONE, TWO = (0, "enqueue", 1, None), (0, "enqueue", 2, None)
EMPTY, UNANSWERED = (1, "dequeue", None, None), (2, "dequeue", None, None, "info")


@pytest.mark.parametrize(
    ("rows", "verdict"),
    [
        ([ONE, TWO, EMPTY, (1, "dequeue", None, 2), (1, "drain", None, [2, 1, 1])], "valid"),
        ([(0, "enqueue", 1, None, "info"), (1, "drain", None, [])], "valid"),
        ([(0, "enqueue", 1, None, "fail"), (1, "drain", None, [1])], "valid"),  # Jepsen calls it recovered
        ([ONE, (1, "drain", None, [1, 3])], "invalid"),
        ([ONE, ONE, (1, "drain", None, [1])], "invalid"),
        ([ONE, EMPTY], "invalid"),
        ([ONE, TWO, UNANSWERED, EMPTY], "invalid"),
        ([ONE, UNANSWERED, EMPTY], "unknown"),
        ([ONE, TWO, (2, "drain", None, None, "info"), EMPTY], "unknown"),
        ([ONE, TWO, EMPTY, (1, "dequeue", None, 2)], "unknown"),
        ([ONE], "unknown"),
        ([], "unknown"),
    ],
)
def test_verdict(rows, verdict):
    result = check(turns(*rows), "total-queue")
    assert result.verdict == verdict
    assert "lineariz" not in result.render()


def test_a_loss_names_the_enqueue_and_the_drain():
    violation = check(turns(ONE, TWO, (1, "drain", None, [1])), "total-queue").violation
    assert [str(op) for op in violation.window] == ["0: enqueue 2 -> ok", "1: drain -> [1]"]
    assert violation.anomaly == "lost element"


def test_what_it_cannot_check_is_refused():
    with pytest.raises(ModelError, match="enqueue of null"):
        check(turns((0, "enqueue", None, None)), "total-queue")
    with pytest.raises(ModelError, match="engine search does not apply"):
        check(turns(ONE), "total-queue", engine="search")
    with pytest.raises(ModelError, match="no initial value"):
        models.total_queue([1])


def test_a_failed_assertion_says_what_was_violated():
    with pytest.raises(AssertionError, match=r"^Process 1 emptied the queue"):
        assert_linearizable(turns(ONE, EMPTY), "total-queue")
