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
from splitbrain.checkers.svg.timeline import MAX_FAULTS
from splitbrain.checkers.violation import Step, Violation
from splitbrain.harness.report.html import escape_html
from splitbrain.harness.report.page.charts import FaultPeriod, Period, TimeScale
from splitbrain.harness.report.page.failure import describe_period, place_faults, render_counterexample
from support.oracles.fuzz import made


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

    # The only other bars are those of writes that the cycle cites.
    assert len(list(picture.iter("rect"))) == len({op.call_rank for op in [*example.window, *example.writers]})
    assert all(any(op.text in edge.why for edge in example.cycle) for op in example.writers)

    # States that the picture does not lead to are attributed to the operations that it does not have.
    if listed and "could have been" in section and format_value(state) not in example.states:
        assert "not drawn cannot explain it" in section


@pytest.mark.integration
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


STALE_READ = [
    Operation(f="write", process=0, value=1, call_time=10, return_time=20),
    Operation(f="write", process=1, value=2, call_time=30, return_time=40),
    Operation(f="read", process=2, result=1, call_time=80, return_time=90),
]


def kill(begin, end):
    return FaultPeriod(begin, end, "kill:all", "n1, <n2>", "")


def draw_stale_read(faults, is_timed=True):
    """Return the left and right ends of the bars, by their class."""
    example = serialize_violation(check(STALE_READ, "register").violation)
    section = render_counterexample(example, [], place_faults(faults, TimeScale(0, 1, is_timed)))
    bars = {}
    for bar in ElementTree.fromstring(re.search("<svg.*</svg>", section, re.DOTALL)[0]).iter("rect"):
        bars.setdefault(bar.get("class"), []).append((int(bar.get("x")), int(bar.get("x")) + int(bar.get("width"))))
    return bars


def test_the_write_of_a_stale_value_is_drawn_but_is_not_in_the_counterexample() -> None:
    example = serialize_violation(check(STALE_READ, "register").violation)
    assert ([op.process for op in example.window], [op.process for op in example.writers]) == ([1, 2], [0])
    bars = draw_stale_read([])
    assert bars.keys() == {"writer", "bar", "blocked"}
    assert bars["writer"] < bars["bar"] < bars["blocked"]


def test_faults_are_drawn_where_they_lie_between_the_operations() -> None:
    bars = draw_stale_read([kill(1, 5), kill(35, 50), kill(60, 70), kill(85, None), kill(95, 99)])
    (write,), (read,), (first, second, last) = bars["bar"], bars["blocked"], bars["fault"]
    positions = [write[0], first[0], write[1], first[1], *second, read[0], last[0], read[1], last[1]]
    assert positions == sorted(set(positions))


def test_the_faults_of_a_drawing_are_bounded_and_need_times() -> None:
    faults = [kill(50, 60)] * 1000
    assert len(draw_stale_read(faults)["fault"]) == MAX_FAULTS
    assert "fault" not in draw_stale_read(faults, is_timed=False)


def test_a_repeated_fault_is_named_once_with_all_its_times() -> None:
    (active,) = describe_period(Period(0, 9000), [kill(1000, 2000), kill(3500, 4000), kill(9500, None)], [])
    assert active.html.count("kill:all") == 1
    assert re.findall(r"\d\.\d", active.html) == ["1.0", "2.0", "3.5", "4.0"]
