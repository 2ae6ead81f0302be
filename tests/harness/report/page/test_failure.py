"""The text below the drawing of a counterexample agrees with that drawing, for random histories of many models."""

from __future__ import annotations

import re
from html import unescape
from itertools import combinations
from random import Random
from xml.etree import ElementTree

import msgspec
import pytest

from splitbrain.checkers import Operation, check
from splitbrain.checkers.history.display import format_value
from splitbrain.checkers.linearizability.counterexample.record import serialize_violation
from splitbrain.checkers.models import ILLEGAL
from splitbrain.checkers.violation import Step, Violation
from splitbrain.harness.report.html import escape_html
from splitbrain.harness.report.page.failure import render_counterexample
from support.fuzz import made


def assert_agreement(violation: Violation) -> None:
    example = serialize_violation(violation)
    section = render_counterexample(example, [])
    picture = ElementTree.fromstring(re.search("<svg.*</svg>", section, re.DOTALL)[0])
    listed = re.findall("<li>([^<]*), which leaves ([^<]*)</li>", section)
    operations = [violation.rows[step.operation] for step in example.order]

    # The picture numbers the listed steps from left to right, and none of them is on the bar that cannot be placed.
    assert [title.text for title in picture.iter("title")] == [f"leaves {unescape(state)}" for _, state in listed]
    points = [(float(point.get("cx")), float(point.get("cy"))) for point in picture.iter("circle")]
    assert [x for x, _ in points] == sorted(x for x, _ in points)
    (red,) = [bar for bar in picture.iter("rect") if bar.get("class") == "blocked"]
    left, top, width, height = (float(red.get(name)) for name in ("x", "y", "width", "height"))
    assert not [(x, y) for x, y in points if left < x < left + width and top < y < top + height]

    # The steps are legal, leave what the text says, and end where the blocked operation is illegal.
    state = violation.judge.initial
    for op, (text, leaves) in zip(operations, listed, strict=True):
        state = violation.judge.step(state, op)
        assert escape_html(op) == text
        assert escape_html(format_value(state)) == leaves
    order = [*operations, violation.blocked]
    assert not any(later.return_rank < earlier.call_rank for earlier, later in combinations(order, 2))
    assert not listed or violation.judge.step(state, violation.blocked) is ILLEGAL

    # States that the picture does not lead to are attributed to the operations that it does not have.
    if listed and "could have been" in section and format_value(state) not in example.states:
        assert "not drawn cannot explain it" in section


@pytest.mark.parametrize("first_seed", [0, 400, 800])
def test_the_text_agrees_with_the_picture(first_seed: int) -> None:
    histories = (made(Random(seed), seed, 12) for seed in range(first_seed, first_seed + 400))
    violations = [result.violation for history, model in histories if (result := check(history, model)).violation]
    assert len(violations) > 50
    for violation in violations:
        assert_agreement(violation)


def test_states_that_come_from_other_operations_are_attributed_to_them() -> None:
    history = [
        Operation(f="write", process=0, value=2, call_time=0, return_time=1),
        Operation(f="write", process=1, value=3, call_time=2, return_time=5),
        Operation(f="write", process=2, value=5, call_time=3, return_time=6),
        Operation(f="read", process=3, result=None, call_time=7, return_time=8),
    ]
    violation = check(history, "register").violation
    assert_agreement(violation)
    assert "With the whole history, the state when it returned could have been: 3, 5." in render_counterexample(
        serialize_violation(violation), []
    )
    assert violation.table().endswith("returned: 3, 5 (counting updates that are not shown)")


def test_a_stored_order_that_places_the_blocked_operation_is_not_shown() -> None:
    history = [
        Operation(f="cas", process=0, value=(None, 1), call_time=0, return_time=3),
        Operation(f="cas", process=1, value=(None, 2), call_time=1, return_time=2),
    ]
    violation = check(history, "cas-register").violation
    assert_agreement(violation)
    example = serialize_violation(violation)
    assert example.order == [Step(1, "2")]
    section = render_counterexample(msgspec.structs.replace(example, order=[Step(0, "1")]), [])
    assert "leaves" not in section
