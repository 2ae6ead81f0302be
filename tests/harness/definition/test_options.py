"""Every option in the table has its flags, its plan key and its marker argument, and no class declares it again."""

from __future__ import annotations

import ast

import msgspec
import pytest

from splitbrain.harness.campaign.plan.expand import expand_cells
from splitbrain.harness.campaign.plan.load import load_plan
from splitbrain.harness.campaign.plan.schema import Axes, Plan
from splitbrain.harness.cli import build_application
from splitbrain.harness.commands.campaign import PlanOptions
from splitbrain.harness.definition.builder import format_command
from splitbrain.harness.definition.command_lines import SENSITIVE_SETTINGS
from splitbrain.harness.definition.options import DERIVED_FIELDS, OPTIONS, PLAN_KEYS, to_arguments
from splitbrain.harness.definition.test import Test
from splitbrain.harness.errors import UsageError
from splitbrain.harness.stored_runs.jobs import Cell, parse_run_command
from splitbrain.harness.testing.keywords import define_case
from support import ROOT

CAMPAIGN_OPTIONS = [name for name in OPTIONS if name not in SENSITIVE_SETTINGS]
"""A plan is stored with its campaign and read back on resume, so it has no sensitive settings."""


def flags_of(command: str) -> set[str]:
    return {flag for parameter in build_application([command]).commands[command].params for flag in parameter.opts}


def example_of(name: str) -> object:
    """Return a valid value that is not the default."""
    option = OPTIONS[name]
    if option.choices:
        return list(option.choices)[-1]
    return {"client": "true", "closing_faults": "transfer,restart"}.get(name) or option.kind(7)


def test_every_option_has_its_flags():
    assert {option.flag for option in OPTIONS.values()} <= flags_of("run")
    assert {OPTIONS[name].flag for name in CAMPAIGN_OPTIONS} <= flags_of("campaign")


def test_every_option_has_a_plan_key_and_a_field_in_cells():
    keys = {*Axes.model_fields, *(key.removesuffix("_s") for key in Plan.model_fields)}
    assert set(CAMPAIGN_OPTIONS) <= keys
    assert set(Cell.__struct_fields__) == set(OPTIONS)


@pytest.mark.parametrize("name", OPTIONS)
def test_every_option_is_a_marker_argument(name):
    with pytest.raises(UsageError, match=f"got `array` for `{name}`"):
        define_case(seed=1, **{name: []})


@pytest.mark.parametrize("name", PLAN_KEYS)
def test_a_value_gets_from_a_flag_of_campaign_to_the_command_of_a_run(name):
    value = example_of(name)
    (cell,) = expand_cells(load_plan(None, PlanOptions(seeds="1", **{name: value}).to_plan_table()))
    assert " ".join(to_arguments({name: value})) in " ".join(to_arguments(cell.to_options(names_faults=True)))


@pytest.mark.parametrize("name", DERIVED_FIELDS)
def test_a_value_gets_from_a_marker_through_the_stored_test_to_the_command_that_repeats_it(name):
    test = define_case(seed=1, **{name: example_of(name)})
    stored = msgspec.json.decode(msgspec.json.encode(test), type=Test)
    cell, _ = parse_run_command(format_command(stored))
    assert getattr(cell, name) == example_of(name)
    assert OPTIONS[name].flag not in format_command(define_case(seed=1))


def test_stored_records_keep_the_order_of_their_fields():
    """A new option may come between these fields, but they must not swap places."""
    timeouts = ["operation_timeout", "startup_timeout", "recovery_timeout", "status_timeout", "close_timeout"]
    keys = [f"{name}_s" for name in timeouts]
    stored = ["recovery_limit_s" if key == "recovery_timeout_s" else key for key in keys]
    for fields, expected in (
        (Cell.__struct_fields__, ["time_limit", *timeouts, "drop_data", "fail_fast"]),
        (Plan.model_fields, ["time_limit_s", *keys, "fail_fast", "drop_data", "budget"]),
        (Test.__struct_fields__, ["seed", *stored, "overridden_timeouts", "drop_data", "fail_fast", "scenario"]),
    ):
        assert [name for name in fields if name in expected] == expected


@pytest.mark.integration
def test_no_class_declares_a_timeout_or_an_optional_setting_again():
    """The other options have names, such as `nodes` and `client`, that many classes use for something else."""
    declarations = [
        (node.name, field.target.id)
        for path in (ROOT / "harness").rglob("*.py")
        for node in ast.walk(ast.parse(path.read_text()))
        if isinstance(node, ast.ClassDef) and node.name not in ("Timeouts", "OptionalSettings")
        for field in node.body
        if isinstance(field, ast.AnnAssign) and field.target.id.removesuffix("_s") in DERIVED_FIELDS
    ]
    # Adapters set the attributes of `System`, and `Test` stores the operation timeout even at its default.
    # `Variation` keeps the one that a profile has replaced.
    others = sorted((cls, name) for cls, name in declarations if cls != "System")
    assert [pair for pair in others if pair[1] != "client"] == [
        ("Test", "operation_timeout_s"),
        ("Variation", "operation_timeout_s"),
    ]
