"""Which runs get the disk and clock layers, and that those which do not keep their meaning."""

from __future__ import annotations

import pytest

from splitbrain import System
from splitbrain.harness.campaign.create import validate_cells
from splitbrain.harness.campaign.gate.legacy import list_required_faults
from splitbrain.harness.definition.builder import define
from splitbrain.harness.definition.options import Options
from splitbrain.harness.environments.base import Capability
from splitbrain.harness.environments.local.environment import LocalEnvironment
from splitbrain.harness.errors import UsageError
from splitbrain.harness.nemesis.option import DEFAULT, format_nemesis, parse_nemesis
from splitbrain.harness.nemesis.selection import select_layers
from splitbrain.harness.run.faults import select_run_faults
from splitbrain.harness.stored_runs.jobs import Cell
from splitbrain.harness.systems import SYSTEMS

BOTH = {"disk", "clock"}
NO_PTRACE = dict.fromkeys((Capability.CLOCK, Capability.CLOCK_RATE), "n1: no ptrace")


@pytest.fixture
def select(tmp_path):
    """Return a function that gives the layers, the kinds of each injected fault, and the skipped faults."""

    def select_for(nemesis, system="", clock="node", obstacles=None):
        if system not in SYSTEMS:
            path = tmp_path / f"kv_{len([*tmp_path.glob('*.py')])}.py"  # a file is imported only once
            path.write_text(f"from splitbrain import System\nclass Kv(System): {system or 'pass'}\n")
            system = str(path)
        test, found = define(Options(env="local", system=system, nemesis=nemesis, clock=clock), 1), SYSTEMS.find(system)
        faults, skipped = select_run_faults(test, found, "local", LocalEnvironment.capabilities, obstacles or {})
        return select_layers(found, clock, test.nemesis), {fault.fault.name: fault.kinds for fault in faults}, skipped

    return select_for


@pytest.mark.parametrize(
    ("nemesis", "system", "clock", "layers", "injected"),
    [
        ("all", "", "node", set(), set()),
        (None, "", "node", set(), set()),
        (DEFAULT, "", "node", {"clock"}, {"clock"}),
        ("kill,disk:lose", "", "node", {"disk"}, {"disk"}),
        ("all,disk,clock", "", "node", BOTH, BOTH),
        ("all", "include_faults = ['disk', 'clock']", "node", BOTH, BOTH),
        (None, "include_faults = ['disk', 'clock']", "node", {"clock"}, {"clock"}),
        ("kill", "include_faults = ['disk', 'clock']", "node", set(), set()),
        ("all", "", "libfaketime", set(), {"clock"}),
        (None, "", "monotonic", {"clock"}, {"clock"}),
        ("disk,clock", "raft", "node", set(), BOTH),
        ("disk,clock", "lacks = frozenset()", "node", set(), BOTH),
    ],
)
def test_a_layer_is_installed_only_on_request(select, nemesis, system, clock, layers, injected):
    selected, faults, _ = select(nemesis, system, clock)
    assert (selected, faults.keys() & BOTH) == (layers, injected)


@pytest.mark.parametrize(("nemesis", "labels"), [("all", ["disk:lose", "clock:rate"]), (None, ["clock"])])
def test_a_skipped_fault_says_how_to_include_it(select, nemesis, labels):
    _, _, skipped = select(nemesis)
    assert all("--nemesis all,disk,clock" in skipped[label] for label in labels)


def test_an_impossible_layer_is_an_error_only_if_its_fault_was_named(select):
    for nemesis in ("all,clock", DEFAULT):
        with pytest.raises(UsageError, match=r"--nemesis clock.*: not possible: n1: no ptrace$"):
            select(nemesis, obstacles=NO_PTRACE)
    for nemesis, label in (("all", "clock:step"), (None, "clock")):
        _, faults, skipped = select(nemesis, "include_faults = ['clock']", obstacles=NO_PTRACE)
        assert ("clock" in faults, skipped[label]) == (False, "n1: no ptrace")


def test_trace_events_do_not_trigger_power_failures_of_the_layer(select):
    _, faults, _ = select("disk,events", "has_raft_traces = True")
    assert faults["events"] == ("kill", "cut", "pause")


def test_a_fault_beside_all_replaces_its_entry_and_the_command_repeats_that():
    specs = parse_nemesis("all,disk:lose:interval=2,clock", 5)
    assert [(spec.name, spec.interval_s) for spec in specs if spec.named] == [("disk", 2), ("clock", 5)]
    assert parse_nemesis(format_nemesis(specs), 9) == specs
    for text in ("all,all", "all,disk,disk"):
        with pytest.raises(UsageError, match="duplicate fault"):
            parse_nemesis(text, 5)


@pytest.mark.parametrize(
    ("nemesis", "required"), [("all", set()), (DEFAULT, set()), ("all,disk,clock", BOTH), ("clock:step", {"clock"})]
)
def test_a_gate_requires_only_the_layered_faults_that_were_named(nemesis, required):
    assert BOTH.intersection(list_required_faults(Cell(env="local", system="redis", nemesis=nemesis))) == required


def test_only_the_default_list_drops_the_faults_that_a_single_node_cannot_have():
    assert [spec.name for spec in define(Options(env="sim", nodes=1), 1).nemesis] == ["clock", "kill", "pause"]
    with pytest.raises(UsageError, match="partition"):
        define(Options(env="sim", nodes=1, nemesis=DEFAULT), 1)


def test_a_campaign_refuses_a_layer_on_attached_containers_before_it_starts():
    with pytest.raises(UsageError, match="needs a program that splitbrain starts"):
        validate_cells([Cell(env="attach", system="redis", nemesis="disk:lose", hosts="n1=container:a")])


@pytest.mark.parametrize(
    ("system", "nemesis", "message"),
    [
        ("redis", "disk:lose:model=xfs", "model must be ext4 or posix"),
        ("redis", "disk:slow:model=posix", "model is a parameter of power failures, not of slow"),
        ("raft", "disk:lose:model=posix", "raft has its own file layer"),
    ],
)
def test_a_wrong_model_is_refused(select, system, nemesis, message):
    with pytest.raises(UsageError, match=message):
        select(nemesis, system)


@pytest.mark.parametrize("value", ["disk", ["kill"], True])
def test_include_faults_takes_only_a_list_of_layered_faults(value):
    with pytest.raises(UsageError, match="include_faults must"):
        type("Kv", (System,), {"include_faults": value})
