"""Apply the gate to single runs of a store whose bugs are settings. These stand for the versions of one system."""

from msgspec.structs import replace

from splitbrain.harness.campaign.gate.baseline import write_baseline
from splitbrain.harness.campaign.gate.decision import evaluate_gate
from splitbrain.harness.campaign.plan.schema import Gate
from splitbrain.harness.stored_runs.jobs import Cell
from splitbrain.harness.stored_runs.verification import read_run_row

CELL = Cell(env="sim", system="store")


def read_row(run):
    return replace(read_run_row(run.directory.parent, run.directory), cell=CELL)


def apply_gate(run, accepted, **limits):
    """Return the gate's decision on the run, under a baseline that was written from the `accepted` run."""
    baseline = write_baseline(accepted.directory / "baseline.json", [read_row(accepted)])
    return evaluate_gate([read_row(run)], Gate(**limits), baseline)
