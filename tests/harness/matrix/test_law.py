"""What fails in a plain run does not pass in any other setting, unless the cell names the excuse that applies.

`support.defects.matrix_cells` has the defects and the settings. Whether a defect has struck is decided from what the
servers have logged, and never from the ledger, which is under test.
"""

from __future__ import annotations

import json

import pytest

from splitbrain.harness.cli import call
from splitbrain.harness.definition.profiles import PROFILES
from splitbrain.harness.environments import ENVIRONMENTS
from splitbrain.harness.workloads import WORKLOADS
from support.defects import matrix_cells as cells
from support.defects.matrix_cells import CELLS, COMPOSE, CORRECT, DEFECTS, Cell, Setting
from support.defects.matrix_faults import VICTIM, Maintenance
from support.defects.matrix_runs import play


def check_cell(cell, directory):
    run = play(cell, directory)
    if cell.defect is CORRECT:
        assert_correct(cell.setting, run)
        return
    assert run.has_struck(), f"the cell is vacuous: {run.reason}"
    if cell.defect.warning:
        assert_warned(cell.defect, run)
    elif not is_excused(cell, run):
        assert_failed(cell.defect, run)


def assert_correct(setting, run):
    assert run.verdict != "invalid", run.reason
    # An indeterminate dequeue can leave a history undecided. Any other doubt would let the law hold by itself.
    undecided = {name for name, verdict in run.checks.items() if verdict != "valid"}
    assert run.verdict == "valid" or undecided == {"linearizable"}, run.reason
    assert not any(has_warning(defect, run) for defect in DEFECTS if defect.warning), run.warnings
    assert run.results.get("profile") == setting.profile
    if setting.fault:
        proven = [row["fault"] for row in run.results["faults"] if row["evidence"]]
        assert cells.find_type(setting.fault).name in proven


def has_warning(defect, run):
    return defect.warning in run.warnings or any(defect.warning in text for text in run.warnings.values())


def assert_warned(defect, run):
    assert run.verdict != "invalid", run.reason
    assert has_warning(defect, run), f"the warning was lost: {run.warnings}"


def is_excused(cell, run):
    """Return whether the results have the excuse that the cell names, and say that the defect's check has used it."""
    return any(
        excuse["node"] == VICTIM and excuse["until"] == cell.excuse and cell.defect.check in excuse["used_by"]
        for excuse in run.results.get("excuses", ())
    )


def assert_failed(defect, run):
    assert run.verdict != "valid", f"the defect has passed; excuses: {run.results.get('excuses')}"
    assert run.results["verdict"] == defect.verdict, run.reason
    if defect is cells.BYPASS and run.checks["nemesis"] == "unknown":
        return  # without the clients, some faults find nothing to act on, and the run says that instead
    # A failure for another reason must not hide that the defect was missed.
    assert run.checks[defect.check] == defect.verdict, run.reason


# -- the sample for CI

SAMPLE = [
    Cell(cells.BYPASS, Setting(fault="shutdown")),
    Cell(cells.CRASH, Setting(fault="wipe")),
    Cell(cells.CRASH, Setting(fault=Maintenance.name)),
    Cell(cells.LOST_UPDATE, Setting()),
    Cell(cells.DEAF, Setting(fault="wipe")),
    Cell(cells.DEAF, Setting(fault="damage:delete", workload="lock")),
    Cell(cells.REFUSAL, Setting()),
    Cell(cells.REFUSAL, Setting(fault="damage:delete", workload="lock")),
    Cell(cells.LATE_CRASH, Setting(fault="disk:fail")),
    Cell(cells.ABORT, Setting()),
    Cell(cells.MUTE, Setting()),
    Cell(CORRECT, Setting(fault="wipe")),
]


@pytest.mark.integration
@pytest.mark.parametrize("cell", SAMPLE, ids=str)
def test_the_law_holds_in_a_sample(tmp_path, cell):
    check_cell(cell, tmp_path)


# -- the whole matrix

MARKS = {
    "docker": pytest.mark.docker,
    "attach": pytest.mark.docker,
    COMPOSE: pytest.mark.docker,
    "ssh": pytest.mark.local,  # its machines are in the private namespace of such tests
}


@pytest.mark.slow
@pytest.mark.rotated
@pytest.mark.parametrize("cell", [pytest.param(cell, marks=MARKS.get(cell.setting.env, ())) for cell in CELLS], ids=str)
def test_the_law_holds(tmp_path, cell):
    check_cell(cell, tmp_path)


@pytest.mark.slow
@pytest.mark.rotated
@pytest.mark.parametrize("fault", cells.RAFT_FAULTS)
def test_the_built_in_raft_passes_a_fault_that_only_it_can_have(tmp_path, fault):
    options = f"--env sim --nemesis {fault} --nodes 5 --rate 20 --interval 2 --time-limit 6 --seed 1"
    call(["run", *options.split(), "--directory", str(tmp_path / "run")])
    results = json.loads((tmp_path / "run" / "results.json").read_text())
    assert results["verdict"] == "valid", results["reason"]
    assert any(row["evidence"] for row in results["faults"])


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["disk:lose", "clock:offset"])
def test_with_its_layer_a_fault_takes_place_on_real_nodes(tmp_path, fault):
    check_cell(Cell(CORRECT, Setting(fault=fault, env="local")), tmp_path)


@pytest.mark.slow
def test_a_wiped_node_need_not_recover_unless_the_adapter_promises_it(tmp_path):
    run = play(Cell(cells.DEAF, Setting(fault="wipe")), tmp_path, adapter="Unpromising")
    assert run.has_struck()
    assert run.verdict != "invalid", run.reason


# -- what the cells cover

AXES = {
    "fault": cells.ADAPTER_FAULTS,
    "profile": PROFILES,
    "workload": WORKLOADS,
    "env": [*ENVIRONMENTS, COMPOSE],
    "client": ["python", "process"],
    "keys": ["few", cells.PRELOADED],
    "engine": [None, "dask"],
}


@pytest.mark.parametrize("axis", AXES)
def test_each_defect_meets_each_value_with_which_it_can_strike(axis):
    # An excuse belongs to a fault. It would hide the other values of its cell, so those need another.
    telling = [cell for cell in CELLS if axis == "fault" or not cell.excuse]
    covered = {(cell.defect, getattr(cell.setting, axis)) for cell in telling}
    for defect in DEFECTS:
        for value in AXES[axis]:
            if cells.can_strike(defect, Setting(**{axis: value})):
                assert (defect, value) in covered


def test_each_setting_has_a_defect_and_a_correct_counterpart():
    correct = {cell.setting for cell in CELLS if cell.defect is CORRECT}
    broken = {cell.setting for cell in CELLS if cell.defect is not CORRECT}
    assert correct == broken
