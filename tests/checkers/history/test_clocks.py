"""Wrong clocks let a delete lose only if they can give it an older timestamp than its write."""

import pytest

from splitbrain.checkers import Event, check
from splitbrain.checkers.history import History
from splitbrain.checkers.history.clocks import WrongClock
from splitbrain.checkers.history.history import attach_wrong_clocks

KINDS = {"register": ("write", "erase", 1), "set": ("add", "remove", [1])}


def clock(begin, end, offset, rate=1.0, node="n1"):
    return WrongClock(node, begin * 1e9, end * 1e9, offset and offset * 1e9, rate)


def judge(model, clocks):
    """Check a write from 100 s to 101 s, and a delete from 110 s to 111 s that has lost. A fault has a telling name."""
    write, delete, state = KINDS[model]
    events = [Event(time=0, type="info", process="nemesis", f="start-clock")]
    for second, f, value, result in [
        (100, write, 1, 1),
        (105, "read", None, state),
        (110, delete, 1, 1),
        (200, "final-read", None, state),
    ]:
        events.append(Event(time=second * 10**9, type="invoke", process=0, f=f, value=value))
        events.append(Event(time=(second + 1) * 10**9, type="ok", process=0, f=f, value=result))
    return check(attach_wrong_clocks(History.of_events(events), clocks), model, consistency="eventual")


@pytest.mark.parametrize("model", KINDS)
@pytest.mark.parametrize(
    "clocks",
    [
        pytest.param([clock(99, 102, 9)], id="ahead at the write"),
        pytest.param([clock(10, 20, 90)], id="its timestamps are still ahead"),
        pytest.param([clock(110.5, 120, -9)], id="behind at the delete"),
        pytest.param([clock(50, 109.5, -9)], id="behind just before the delete"),
        pytest.param([clock(90, 120, 0, rate=2)], id="fast"),
        pytest.param([clock(90, 120, 0, rate=0.5)], id="slow"),
        pytest.param([clock(0, 200, 5), clock(0, 200, -5, node="n2")], id="one ahead and one behind"),
        pytest.param([clock(0, 200, 5), clock(50, 200, 5)], id="two errors of one node"),
        pytest.param([clock(0, 1, None)], id="of unknown size"),
    ],
)
def test_these_clocks_explain_it(model, clocks):
    result = judge(model, [*clocks, clock(150, 160, 1000)])
    assert (result.verdict, [*result._excuses]) == ("valid", clocks)


@pytest.mark.parametrize("model", KINDS)
@pytest.mark.parametrize(
    "clocks",
    [
        pytest.param([], id="none, whatever the faults are called"),
        pytest.param([clock(0, 200, 8)], id="not far enough ahead"),
        pytest.param([clock(0, 200, -8)], id="not far enough behind"),
        pytest.param([clock(10, 20, 89)], id="the true time has caught up"),
        pytest.param([clock(102, 200, 1000)], id="ahead only after the write"),
        pytest.param([clock(0, 108, -1000)], id="behind only before the delete"),
        pytest.param([clock(112, 200, -1000), clock(112, 200, None)], id="after the delete"),
        pytest.param([clock(95, 120, 0, rate=2)], id="not fast for long enough"),
        pytest.param([clock(0, 200, 5), clock(0, 200, 5, node="n2")], id="two nodes equally ahead"),
    ],
)
def test_these_clocks_do_not_explain_it(model, clocks):
    assert judge(model, clocks).verdict == "invalid"


@pytest.mark.parametrize("model", KINDS)
def test_without_a_ledger_the_result_names_the_fault_that_it_has_taken_for_a_clock_fault(model):
    result = judge(model, None)
    assert result.verdict == "valid"
    assert "start-clock" in result.reason
