"""Runs of lock servers with leases. Simulated nodes make the verdicts repeatable."""

from __future__ import annotations

import json
import shutil

import pytest

from support import ROOT, SUPPORT
from support.processes import check_command
from support.processes.local_commands import run_test
from support.processes.preloaded import run_forked

pytestmark = pytest.mark.integration

QUIET = "--nodes 1 --nemesis none --time-limit 4"
PARTITIONS = "--nodes 3 --nemesis partition --interval 1 --time-limit 8"


def start(directory, adapter, options):
    system = adapter if "/" in adapter else f"{SUPPORT / 'toys' / 'lease_store.py'}:{adapter}"
    fixed = ["--env", "sim", "--seed", "1", "--rate", "100", "--directory", "run"]
    return run_forked("run", "--system", system, *fixed, *options.split(), cwd=directory)


def simulate(directory, adapter, options):
    done = start(directory, adapter, options)
    assert done.returncode < 3, done.stdout + done.stderr
    return json.loads((directory / "run" / "results.json").read_text())


def declare(directory, *attributes):
    """Return an adapter like `Leased` with other attributes."""
    for name in ("lease_store.py", "lease_server.py"):
        shutil.copy(SUPPORT / "toys" / name, directory)
    with (directory / "lease_store.py").open("a") as file:
        file.write(f"\n\nclass Other(Leased):\n    {'; '.join(attributes)}\n")
    return f"{directory / 'lease_store.py'}:Other"


@pytest.mark.parametrize(
    ("adapter", "options"),
    [
        ("Leased", PARTITIONS),
        ("Fenced", "--nodes 1 --nemesis pause,kill --interval 1 --time-limit 8"),
        ("Undeclared", QUIET),
        ("Blocking", QUIET),
    ],
)
def test_a_correct_lock_passes(tmp_path, adapter, options):
    results = simulate(tmp_path, adapter, options)
    assert results["verdict"] == "valid", results["reason"]
    assert not {"lease", "expiry"} & results.get("warnings", {}).keys()
    assert check_command.run(tmp_path / "run").exit_code == 0


@pytest.mark.parametrize(
    ("adapter", "options"),
    [
        ("Fenced", f"{QUIET} --tuning bug=grants-all"),
        ("Leased", f"{QUIET} --tuning bug=expires-early"),
        ("Leased", f"{QUIET} --tuning bug=ignores-renew"),
        ("Leased", f"{PARTITIONS} --tuning bug=usurps"),
    ],
)
def test_two_holders_are_found_by_the_run_and_in_its_files(tmp_path, adapter, options):
    results = simulate(tmp_path, adapter, options)
    assert results["deciding_check"] == "linearizable"
    assert "two holders within one lease" in results["reason"]
    assert [check_command.run(tmp_path / path).exit_code for path in ("run", "run/history.jsonl")] == [1, 1]


def test_a_lock_that_excludes_nobody_does_not_pass_without_a_declared_lease(tmp_path):
    results = simulate(tmp_path, "Undeclared", f"{QUIET} --tuning bug=grants-all")
    assert (results["verdict"], results["deciding_check"]) == ("unknown", "stats")
    assert "lease_s" in results["reason"]
    assert check_command.run(tmp_path / "run", "--lease", "1m").exit_code == 1


def test_a_lease_that_never_ends_fails_recovery(tmp_path):
    results = simulate(tmp_path, "Leased", f"{QUIET} --tuning bug=never-expires")
    assert (results["verdict"], results["deciding_check"]) == ("invalid", "recovery")


@pytest.mark.parametrize("seed", range(4))
@pytest.mark.parametrize(("bug", "verdict"), [("none", "valid"), ("never-expires", "invalid")])
def test_a_lease_must_end_even_if_all_of_few_locks_are_free_after_the_main_phase(tmp_path, seed, bug, verdict):
    adapter = declare(tmp_path, "max_keys = 2")
    results = simulate(tmp_path, adapter, f"{QUIET} --time-limit 1 --seed {seed} --tuning bug={bug}")
    assert results["checks"]["recovery"]["verdict"] == verdict
    assert "expiry" not in results["warnings"]


@pytest.mark.parametrize("fault", ["pause", "partition"])
def test_some_outages_outlast_the_lease(tmp_path, fault):
    results = simulate(tmp_path, "Leased", f"--nodes 3 --nemesis {fault} --interval 0.3 --time-limit 8")
    lengths = [each["end"] - each["begin"] for each in results["faults"]]
    assert min(lengths) < 1 < max(lengths)


def test_a_lease_that_is_too_long_for_the_run_gets_warnings(tmp_path):
    results = simulate(tmp_path, declare(tmp_path, "lease_s = 600"), PARTITIONS)
    assert results["verdict"] == "valid", results["reason"]
    assert {"lease", "expiry"} <= results["warnings"].keys()


def test_the_declared_margin_also_applies_to_a_later_check(tmp_path):
    results = simulate(tmp_path, declare(tmp_path, "lease_margin_s = 0.8"), f"{QUIET} --tuning bug=expires-early")
    assert results["verdict"] == "valid", results["reason"]
    assert check_command.run(tmp_path / "run").exit_code == 0
    assert check_command.run(tmp_path / "run", "--lease-margin", "0").exit_code == 1


@pytest.mark.parametrize(
    "attributes", ["lease_s = '2s'", "lease_s = 0", "lease_margin_s = 1", "lease_s = None; lease_margin_s = 1"]
)
def test_an_unusable_declaration_is_refused(tmp_path, attributes):
    done = start(tmp_path, declare(tmp_path, attributes), QUIET)
    assert done.returncode == 254
    assert "lease_s" in done.stderr


def test_a_step_of_the_clock_is_excused_by_the_ledger(tmp_path):
    results = simulate(tmp_path, "WallClock", "--nodes 1 --nemesis clock:step=1h --interval 1 --time-limit 6")
    assert results["verdict"] == "valid", results["reason"]
    assert any("linearizable" in excuse.get("used_by", ()) for excuse in results["excuses"])


def test_a_clock_fault_does_not_excuse_a_lease_that_it_did_not_overlap(tmp_path):
    options = "--nodes 1 --nemesis clock:step=1h --interval 3 --time-limit 8 --tuning bug=expires-early"
    assert simulate(tmp_path, "WallClock", options)["checks"]["linearizable"]["verdict"] == "invalid"


@pytest.mark.slow
@pytest.mark.skipif(shutil.which("redis-server") is None, reason="no redis-server")
@pytest.mark.parametrize(("faults", "verdict"), [("pause", "valid"), ("restart --tuning persistence=none", "invalid")])
def test_the_lock_on_redis(tmp_path, faults, verdict):
    adapter = ROOT / "examples" / "redis_lock" / "redis_lock.py"
    results = run_test(tmp_path, adapter, f"--nodes 1 --interval 2 --time-limit 10 --seed 1 --nemesis {faults}")
    assert results["verdict"] == verdict, results["reason"]
    assert ("two holders within one lease" in results["reason"]) == (verdict == "invalid")
