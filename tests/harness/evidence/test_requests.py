"""A run records what was asked and what happened, and a campaign reports and gates on these records."""

import json
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from splitbrain.checkers.result import Verdict
from splitbrain.harness.campaign.gate.decision import evaluate_gate
from splitbrain.harness.campaign.plan.schema import Gate
from splitbrain.harness.checks.exercised import FAULT, POINT, PROFILE, Request
from splitbrain.harness.environments.local import namespaces
from splitbrain.harness.stored_runs.jobs import Cell
from support import SUPPORT
from support.plugins.layers import require_layers
from support.runs.campaigns import the_campaign
from support.runs.flawed_runs import find_request, format_options, list_objections, read_results

slow = pytest.mark.slow
REFUSED = 254


def list_unmet(rows):
    return [finding.check for finding in evaluate_gate(rows, Gate()).findings if finding.verdict is not Verdict.VALID]


@pytest.mark.parametrize(
    ("nemesis", "name"),
    [
        ("explore:points", "points"),
        ("explore:power:elections", "elections"),
        ("explore:power,clock", "clock"),
        ("explore:load,kill", "kill"),
        ("explore:mix,memory", "memory"),
    ],
)
def test_what_is_named_and_cannot_happen_is_refused(simulated, nemesis, name):
    code, _, err = simulated("run --seed 1", "Plain", nodes=1, nemesis=nemesis)
    assert (code, name in err.splitlines()[-1]) == (REFUSED, True)


@slow
@pytest.mark.parametrize(
    ("nemesis", "seeds", "unmet"),
    [
        ("explore,clock", "1..1", ["coverage of faults"]),
        ("explore:nested:mix", "1..1", ["coverage of profiles"]),
        ("explore:nested:mix,clock", "3..4", []),
    ],
)
def test_the_gate_fails_if_no_seed_had_what_is_named(splitbrain, nemesis, seeds, unmet):
    options = "--env sim --nodes 3 --time-limit 15 --interval 1 --rate 20 --jobs 1"
    assert splitbrain("campaign", *options.split(), "--nemesis", nemesis, "--seeds", seeds)[0] == 0
    code, out, _ = splitbrain("gate", the_campaign(Path("store")), "--json")
    findings = json.loads(out)["findings"]
    assert [finding["check"] for finding in findings if finding["verdict"] != "valid"] == unmet
    assert code == (2 if unmet else 0)


@pytest.mark.parametrize("kind", [FAULT, PROFILE, POINT])
def test_a_required_request_must_happen_in_some_run(rows, kind):
    skipped, optional = (Request(kind, "kill", is_required, skipped="no time") for is_required in (True, False))
    missed = rows(requests=[skipped])
    assert list_unmet([missed]) == [f"coverage of {kind}s"]
    assert list_unmet([missed, rows(requests=[Request(kind, "kill", True, 1)])]) == []
    assert list_unmet([rows(requests=[optional])]) == []


@pytest.mark.parametrize(("kind", "unmet"), [(PROFILE, ["coverage of profiles"]), (POINT, [])])
def test_only_the_retry_of_a_point_counts_for_the_other_cells(rows, kind, unmet):
    other = rows(cell=Cell(env="sim", nodes=5), requests=[Request(kind, "x", True, 1)])
    assert list_unmet([rows(requests=[Request(kind, "x", True, skipped="no time")]), other]) == unmet


def test_rows_without_requests_are_gated_by_their_options(rows):
    assert list_unmet([rows(faults={"partition": 1, "kill": 1})]) == []
    assert list_unmet([rows(faults={"partition": 1})]) == ["coverage of faults"]
    assert list_unmet([rows(faults={"partition": 1}, requests=[Request(FAULT, "partition", True, 1)])]) == []


@slow
def test_a_warning_reaches_the_campaign_and_the_log_that_it_cites_is_kept(simulated):
    command = "campaign --seeds 1..1 --jobs 1 --keep failures --gate --report markdown"
    code, out, err = simulated(
        f"{command} --tuning flaw=dead --tuning flaw=none", "Plain", nemesis="wipe:edge", interval=1, time_limit=2
    )
    assert code == 2, out + err
    campaign = the_campaign(Path("store"))
    rows = {path.parent: json.loads(path.read_text()) for path in campaign.glob("0*/row.json")}
    ((warned, row),) = ((run, row) for run, row in rows.items() if row["warnings"])
    warning = row["warnings"]["damage"]
    for text in (out, *((campaign / name).read_text() for name in ("summary.json", "report.html", "report.md"))):
        assert all(part in text for part in warning.split("; "))
    assert "cannot load the data" in (warned / warning.split()[-1]).read_text()
    assert ({log.parents[1] for log in campaign.glob("0*/*/node.log")}, len(rows)) == ({warned}, 2)


@slow
@pytest.mark.parametrize(("nemesis", "objections"), [("explore:mix", {}), ("clock", {"nemesis": "unknown"})])
def test_a_clock_fault_on_a_clockless_program_is_skipped_unless_it_is_named(run_locally, nemesis, objections):
    require_layers("clock")
    if shutil.which("cc") is None:
        pytest.skip("there is no C compiler")
    subprocess.run(["cc", "-o", "clockless", SUPPORT / "toys" / "clockless.c"], check=True)
    excluded = ",-clients,-restart,-pause,-slow,-memory,-shutdown,-disk" * (not objections)  # so that it is short
    results = run_locally(
        "Clockless", nodes=1, nemesis=nemesis + excluded, interval=1, time_limit=3, recovery_timeout=20
    )
    request = find_request(results, FAULT, "clock")
    assert list_objections(results) == objections
    assert (request["count"], request["is_required"]) == (0, bool(objections))
    assert ("clock" in results["skipped"]) == (not objections)


@pytest.mark.integration
@pytest.mark.parametrize(("nemesis", "objections"), [("explore:mix", {}), ("clock", {"nemesis": "unknown"})])
def test_a_simulated_program_that_reads_a_clock_only_at_its_start_is_clockless(run, nemesis, objections):
    results = run("Plain", nodes=1, nemesis=nemesis, interval=3, time_limit=12, rate=10)
    assert list_objections(results) == objections
    assert ("clock" in results["skipped"]) == (not objections)
    longest_s = max(fault["end"] - fault["begin"] for fault in results["faults"] if fault["fault"] == "clock")
    assert (longest_s > 6) == bool(objections)  # it holds up the other faults while it waits for evidence


@pytest.fixture
def without_fuse(tmp_path, monkeypatch):
    """Return a function that runs a command on one local node, in a mount namespace that has no FUSE."""
    monkeypatch.chdir(tmp_path)
    hide = ["unshare", "--mount", "sh", "-c", 'mount --bind /dev/null /dev/fuse && exec "$@"', "-"]
    if (reason := namespaces.why_unavailable()) is not None:
        pytest.skip(reason)
    if not Path("/dev/fuse").exists():
        hide = []
    elif shutil.which("unshare") is None or subprocess.run([*hide, "true"], capture_output=True).returncode:
        pytest.skip("only root can hide /dev/fuse")

    def call(command, **options):
        words = [*command.split(), *format_options("Plain", env="local", nodes=1, recovery_timeout=20, **options)]
        return subprocess.run([*hide, sys.executable, "-m", "splitbrain", *words], capture_output=True, text=True)

    return call


@slow
def test_a_named_profile_is_refused_without_fuse(without_fuse):
    done = without_fuse("run", nemesis="explore:points-service")
    assert (done.returncode, "fuse" in done.stderr.lower()) == (REFUSED, True), done.stderr


@slow
def test_a_campaign_of_a_named_profile_does_not_pass_without_fuse(without_fuse):
    done = without_fuse("campaign --seeds 1..1 --jobs 1 --gate", nemesis="explore:power")
    assert (done.returncode != 0, "fuse" in (done.stdout + done.stderr).lower()) == (True, True)


@slow
def test_an_unnamed_profile_without_fuse_counts_under_mix_and_warns(without_fuse):
    others = "-load,-nested,-points,-clock,-clients,-restart,-pause,-slow,-memory,-shutdown"
    done = without_fuse("run --json --seed 1", nemesis=f"explore,{others}", interval=1, time_limit=2)
    results = read_results(done.stdout, done.stderr)
    assert (results["verdict"], results["profile"], [*results["warnings"]]) == ("valid", "mix", ["profile power"])
    assert [find_request(results, PROFILE, name)["count"] for name in ("power", "mix")] == [0, 1]
    assert find_request(results, "layer", "disk")["skipped"]
