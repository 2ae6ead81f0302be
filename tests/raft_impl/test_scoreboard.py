"""Detection must not decay: seeded bugs are found as soon as ever, and correct nodes pass the same tests."""

import json
import subprocess
import sys

import pytest

from splitbrain.raft_impl.mutants import MUTANTS
from support import ROOT

SCOREBOARD = ROOT / "benchmarks" / "mutants.py"
PATCHES = sorted(SCOREBOARD.with_name("patches").glob("*.patch"))
SAMPLE = {"E13": "recovery", "E6": "invariants", "D7": "invariants", "S9": "invariants", "C1": "linearizable"}
"""Bugs that take little to show, and a check that finds each."""


def scoreboard(*words, code=0):
    command = [sys.executable, str(SCOREBOARD), "--jobs", "1", *map(str, words)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=600)
    assert done.returncode == code, done.stderr
    return json.loads(done.stdout)


@pytest.mark.release
def test_a_sample_of_the_bugs_is_found_within_a_few_seeds_and_nothing_else():
    found = scoreboard(*(f"--mutant={mutant}" for mutant in SAMPLE), "--seeds", 6)
    assert all(SAMPLE[row["mutant"]] in row["checks"] for row in found["mutants"])
    assert found["sound"]["runs"] == len(SAMPLE)
    assert found["sound"]["unknown"] == []
    assert found["situations"]["truncation"]["runs"] > 0
    assert found["situations"]["two voters swapped at once"]["runs"] == 0


@pytest.mark.slow
@pytest.mark.rotated
@pytest.mark.parametrize("family", sorted({mutant[0] for mutant in MUTANTS}))
def test_every_mutant_is_still_found(family):
    wanted = [mutant for mutant in MUTANTS if mutant[0] == family and mutant not in SAMPLE]
    mutants = [f"--mutant={mutant}" for mutant in wanted]
    found = scoreboard(*mutants, "--seeds", 30, "--sound", 0)
    assert [row["mutant"] for row in found["mutants"] if row["checks"]] == wanted


@pytest.mark.slow
@pytest.mark.rotated
@pytest.mark.parametrize("patch", PATCHES, ids=lambda patch: patch.stem)
def test_every_patch_still_applies_and_is_found(patch):
    (found,) = scoreboard("--patch", patch, "--seeds", 60, "--sound", 0)["mutants"]
    assert found["checks"]
    assert "--nemesis all" not in found["command"], "give it options in SCENARIOS: without, it takes minutes"


@pytest.mark.slow
def test_a_patch_that_no_longer_applies_is_not_missed_but_a_harmless_one_is(tmp_path):
    stale, harmless = tmp_path / "stale.patch", tmp_path / "harmless.patch"
    stale.write_text("--- a/raft_impl/log.py\n+++ b/raft_impl/log.py\n@@ -1 +1 @@\n-no such line\n+nor this\n")
    harmless.write_text("--- /dev/null\n+++ b/raft_impl/unused.py\n@@ -0,0 +1 @@\n+pass\n")
    found = scoreboard("--patch", stale, harmless, "--seeds", 1, "--sound", 0, "--rate", 10, "--time-limit", 1, code=1)
    assert found["missed"] == ["harmless"]
    assert [row["reason"].split(":")[0] for row in found["untried"]] == ["no longer applies"]


@pytest.mark.integration
def test_every_bug_has_options_that_show_it():
    """`--dry-run` prints them as commands, one for each bug."""
    done = subprocess.run([sys.executable, str(SCOREBOARD), "--dry-run"], capture_output=True, text=True, timeout=60)
    assert [line.split("--mutant ")[1].split()[0] for line in done.stdout.splitlines()] == list(MUTANTS)
