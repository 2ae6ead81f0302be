"""The time that `points-actions` gets if the user gives no time limit."""

import pytest

from splitbrain.harness.definition.builder import define, format_command
from splitbrain.harness.definition.options import Options
from splitbrain.harness.definition.test import Test
from splitbrain.harness.definition.time_limits import allow_first_tries_s
from splitbrain.harness.definition.validation import validate_test
from splitbrain.harness.stored_runs.jobs import parse_run_command

ADAPTER = """
import splitbrain

class Action(splitbrain.Fault):
    timeout_s = {timeout_s}
    def start(self, node, nodes): return "done"

class Kv(splitbrain.System):
    faults = [type(f"Action{{number}}", (Action,), {{}}) for number in range({count})]
    exclude_faults = ["shutdown"]
    def command(self, node, nodes): return ["true"]
    def client(self, node, nodes): return None
"""


@pytest.fixture
def define_actions(tmp_path):
    def define_actions(count, timeout_s=30, given=(), **options) -> Test:
        adapter = tmp_path / f"kv_{count}_{timeout_s}.py"
        adapter.write_text(ADAPTER.format(count=count, timeout_s=timeout_s))
        defaults = {"system": str(adapter), "env": "local", "nemesis": "explore:points-actions"}
        return define(Options(**{**defaults, **options}), 1, given=given)

    return define_actions


@pytest.mark.parametrize(("count", "time_limit_s"), [(1, 30), (2, 30), (3, 45), (8, 120), (9, 120)])
def test_each_action_gets_half_of_the_default_and_the_command_says_so(define_actions, count, time_limit_s):
    test = define_actions(count)
    assert test.time_limit_s == time_limit_s
    cell, seed = parse_run_command(format_command(test))
    options = cell.to_options(True)
    assert define(Options(**options), seed, given=options) == test


@pytest.mark.parametrize("options", [{"given": ["time_limit"]}, {"env": "sim"}, {"nemesis": "explore:power"}])
def test_other_runs_keep_their_time(define_actions, options):
    assert define_actions(4, **options).time_limit_s == 30


def test_the_longer_run_does_not_have_too_many_operations(define_actions):
    test = define_actions(8, rate=1_000_000.0)
    assert validate_test(test, runs_own_code=True).time_limit_s > 30


def test_the_first_calls_may_take_as_long_as_their_timeouts(define_actions):
    assert allow_first_tries_s(define_actions(3, timeout_s=1000)) > 3 * 1000
