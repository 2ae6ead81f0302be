"""However much a read may lag, it must not return what nobody wrote."""

import pytest

from splitbrain.checkers import Budget, History, check, models
from splitbrain.checkers.final_read import READ, check_eventually, check_with_final_read
from splitbrain.checkers.properties.unwritten import MAX_LISTED_TOTALS
from support.processes import check_command
from support.samples.turns import turns, write_turns

MODELS = {
    "register": ("write", lambda values: values[-1] if values else None),
    "set": ("add", list),
    "counter": ("add", sum),
}


def build_rows(model, when, status="ok"):
    """Return a history in which an early read shows 5, which is written `before` it, `after` it or `never`."""
    f, combine = MODELS[model]
    update = (1, f, 5, 5, status)
    early = (2, "read", None, combine([5]))
    rows = {"before": [update, early], "after": [early, update], "never": [early]}[when]
    final = [1] if when == "never" or status == "fail" else [1, 5]
    return [(0, f, 1, 1), *rows, (0, "final-read", None, combine(final))]


@pytest.mark.parametrize("model", MODELS)
@pytest.mark.parametrize(("when", "status"), [("never", "ok"), ("after", "ok"), ("after", "info"), ("before", "fail")])
def test_an_early_read_needs_an_update_that_may_have_preceded_it(model, when, status):
    violation = check(turns(*build_rows(model, when, status)), model, consistency="eventual").violation
    assert (violation.anomaly, violation.blocked.process) == ("unexpected value", 2)


@pytest.mark.parametrize("model", MODELS)
@pytest.mark.parametrize("status", ["ok", "info"])
def test_a_replica_may_have_received_only_a_later_update(model, status):
    assert check(turns(*build_rows(model, "before", status)), model, consistency="eventual").verdict == "valid"


@pytest.mark.parametrize("model", MODELS)
def test_an_update_may_begin_while_the_read_is_under_way(model):
    events = turns(*build_rows(model, "after"))
    events[3:5] = events[4], events[3]
    assert check(events, model, consistency="eventual").verdict == "valid"


@pytest.mark.parametrize("model", MODELS)
@pytest.mark.parametrize(("when", "verdict"), [("never", "invalid"), ("before", "unknown")])
def test_a_run_without_final_reads_is_checked_too(model, when, verdict):
    history = History.of_events(turns(*build_rows(model, when)[:-1]))
    assert check_eventually(history, models.get(model), Budget()).verdict == verdict


@pytest.mark.parametrize("model", MODELS)
def test_the_command_finds_it(model, tmp_path):
    path = write_turns(tmp_path / "history.jsonl", *build_rows(model, "never"))
    assert check_command.run(path, "--model", model, "--consistency", "eventual").exit_code == 1


def test_a_loss_keeps_its_signature_and_does_not_hide_the_invented_value():
    rows = [*build_rows("register", "never")[:-1], (0, "final-read", None, None)]
    violation = check(turns(*rows), "register").violation
    assert [each.anomaly for each in (violation, *violation.others)] == ["lost write", "unexpected value"]


@pytest.mark.parametrize(("excess", "verdict"), [(0, "valid"), (1, "invalid")])
def test_a_counter_with_many_possible_totals_has_bounds(excess, verdict):
    count = MAX_LISTED_TOTALS + 1
    rows = [*[(0, "add", 1, 1)] * count, (1, "read", None, count + excess), (0, "final-read", None, count)]
    assert check(turns(*rows), "counter", consistency="eventual").verdict == verdict


@pytest.mark.parametrize(("when", "verdict"), [("after", "invalid"), ("never", "invalid"), ("before", "valid")])
def test_a_set_whose_earlier_reads_may_be_stale_has_the_same_rule(when, verdict):
    rows = [(process, f.removeprefix("final-"), *rest) for process, f, *rest in build_rows("set", when)]
    history = History.of_events(turns(*rows))
    assert check_with_final_read(history, models.set_model(), READ, Budget(), ignore_earlier=True).verdict == verdict
