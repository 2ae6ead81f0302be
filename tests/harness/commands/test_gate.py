"""`splitbrain campaign --gate`: one command that runs a campaign and judges exactly that one."""

from __future__ import annotations

import pytest

from splitbrain.harness.campaign import directory
from splitbrain.harness.errors import EnvironmentFailure
from support.runs.campaigns import SHORT, summary


@pytest.mark.integration
def test_its_exit_code_is_the_decision_on_the_campaign_that_it_ran(splitbrain, tmp_path):
    words = ("campaign", *SHORT, "--seeds", "1", "--gate", "--report", "junit", "--to", "report")
    code, out, _ = splitbrain(*words)
    assert code == 0, out
    assert "valid: the only run is valid" in out
    assert out.splitlines()[-1].startswith("gate passed: campaign-")
    assert (tmp_path / "report" / "junit.xml").exists()
    code, out, _ = splitbrain(*words, "--max-rate", "0.01", "--json")
    found = summary(out)
    assert (code, found["verdict"], found["gate"]["verdict"]) == (2, "valid", "unknown")


@pytest.mark.parametrize(
    ("words", "said"),
    [
        (["--max-rate", "0.1"], "--max-rate: only with --gate"),
        (["--gate", "--max-rate", "2"], "--max-rate: "),
        (["--gate", "--operations", "-1"], "--operations: "),
        (["--gate", "--threshold", "fast"], "--threshold: "),
        (["--gate", "--fail-on-warnings", "some"], "--fail-on-warnings: "),
        (["--gate", "--baseline", "none.json"], "--baseline none.json"),
        (["--gate", "--report", "pdf"], "--report pdf"),
    ],
)
def test_wrong_options_are_refused_before_anything_runs(splitbrain, tmp_path, words, said):
    code, out, err = splitbrain("campaign", *SHORT, "--seeds", "1", *words)
    assert (code, out, err.count("\n")) == (254, "", 1), err
    assert said in err
    assert not (tmp_path / "store").exists()


@pytest.mark.parametrize("file", ["campaign.json", "job.json"])
def test_a_campaign_that_cannot_start_leaves_nothing(splitbrain, tmp_path, monkeypatch, file):
    save = directory.save

    def full(path, content):
        if path.name == file:
            raise EnvironmentFailure(f"{path} cannot be written: No space left on device")
        save(path, content)

    monkeypatch.setattr(directory, "save", full)
    code, out, err = splitbrain("campaign", *SHORT, "--seeds", "1", "--gate")
    assert (code, out) == (254, "")
    assert "No space left on device" in err.splitlines()[-1]
    assert "to resume" not in err
    assert not list((tmp_path / "store").glob("*-*Z"))


@pytest.mark.parametrize("words", [("campaign", "missing.toml", "--gate"), ("gate", "night")])
def test_the_report_of_last_night_does_not_pass_for_that_of_a_night_without_a_decision(splitbrain, tmp_path, words):
    for name in ("gate.json", "failure-2.png", "failure-2-notes.png", "notes.txt"):
        (tmp_path / name).touch()
    assert splitbrain(*words, "--report", "json,images", "--to", tmp_path)[0] == 254
    assert {path.name for path in tmp_path.iterdir()} == {"failure-2-notes.png", "notes.txt"}
