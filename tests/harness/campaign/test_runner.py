"""Campaigns as their users run them: from one command to a verdict, whatever happens on the way."""

from __future__ import annotations

import json
import os
import re
import signal
import subprocess
from functools import partial
from pathlib import Path

import jsonschema
import pytest

from splitbrain.harness.campaign.directory import CampaignDirectory
from splitbrain.harness.stored_runs.files import load_row
from support.processes.waiting import eventually
from support.runs.campaigns import BROKEN, BROKEN_TWICE, SEEN_BROKEN, SHORT, started, summary, the_campaign

DEADLINE_S = 120.0


def places(found):
    """What came of each cell and seed; each must be there once."""
    made = {(run["cell"], run["seed"]): (run["verdict"], run["signature"]) for run in found["runs"]}
    assert len(made) == len(found["runs"])
    return made


def ended(campaign: Path) -> int:
    return len(list(campaign.glob("*/row.json")))


def wait_for_rows(process: subprocess.Popen[str], store: Path, count: int) -> Path:
    """The campaign, once so many of its runs have ended."""

    def enough() -> bool:
        return any(store.glob("*/campaign.json")) and ended(the_campaign(store)) >= count

    eventually(f"{count} runs have ended", enough, DEADLINE_S, process)
    return the_campaign(store)


@pytest.mark.slow
def test_it_ends_with_one_object_that_says_everything(splitbrain, tmp_path):
    code, out, err = splitbrain("campaign", *SHORT, "--seeds", "1..2", "--jobs", "2", "--json")
    found = summary(out)
    assert (code, found["verdict"], found["planned"]) == (0, "valid", 2)
    assert found["counts"] == {"valid": 2, "invalid": 0, "unknown": 0, "inconclusive": 0, "crash": 0}
    assert sorted(run["seed"] for run in found["runs"]) == [1, 2]
    for run in found["runs"]:
        assert {"run", "env", "seed", "verdict", "signature", "seconds"} <= set(run)
        assert sorted(path.name for path in Path(run["run"]).iterdir()) == [
            *("job.json", "report.txt", "results.json", "row.json", "test.json")
        ], "of a valid run the results are kept"
        assert load_row(Path(run["run"])).statistics.operations > 0
    assert "\x1b" not in err
    assert json.loads(Path(found["campaign"], "summary.json").read_text()) == found


@pytest.mark.integration
def test_a_failure_is_one_row_with_everything_kept_and_the_command_is_called_once(splitbrain, tmp_path):
    hook = 'echo "$SPLITBRAIN_SEED $SPLITBRAIN_VERDICT $SPLITBRAIN_SIGNATURE $SPLITBRAIN_ARTEFACT" >> told; exit 7'
    code, out, err = splitbrain("campaign", *BROKEN_TWICE, "--on-failure", hook)
    campaign = the_campaign(tmp_path / "store")
    assert code == 1
    assert err.count("--on-failure: exit code 7") == 1, "which changes nothing"
    failure = re.fullmatch("2 x ((?:linearizable|invariants): .+)", out.splitlines()[0])
    assert failure, out
    assert out.splitlines()[-1] == "invalid: 2 of 2 runs are invalid"
    seed, verdict, *signature, artefact = (tmp_path / "told").read_text().split()
    assert (seed, verdict, " ".join(signature)) == (
        str(SEEN_BROKEN), "invalid", failure[1],
    )  # fmt: skip
    assert Path(artefact).is_file()
    assert all((run / "history.jsonl").exists() for run in campaign.glob("0*") if run.is_dir())
    assert splitbrain("runs", "--verdict", "invalid")[1].count(" invalid ") == 2
    assert "# campaign-" in splitbrain("show", campaign)[1]


@pytest.mark.slow
def test_whatever_happens_to_a_run_is_a_row_and_not_the_end(splitbrain):
    code, out, err = splitbrain(
        *("campaign", "--env", "sim", "--nodes", "3,2", "--nemesis", "partition", "--interval", "0.4"),
        *("--time-limit", "100000", "--run-wall", "1", "--seeds", "1", "--json"),
    )
    found = summary(out)
    assert code == 2
    assert found["counts"]["crash"] == 2
    assert {run["ended"] for run in found["runs"]} == {"out of time"}
    assert "out of time" in err
    assert places(found).keys() == {(run["cell"], 1) for run in found["runs"]}


@pytest.mark.slow
def test_a_run_whose_faults_had_no_effect_is_inconclusive(splitbrain):
    no_bridge = ["--nodes", "2", "--nemesis", "partition:bridge", "--interval", "0.4", "--time-limit", "2"]
    code, out, _ = splitbrain("campaign", "--env", "sim", *no_bridge, "--seeds", "1", "--json")
    assert code == 2
    assert summary(out)["counts"]["inconclusive"] == 1


@pytest.mark.slow
def test_what_failed_before_is_run_first(splitbrain):
    splitbrain("campaign", *BROKEN, "--seeds", f"{SEEN_BROKEN}..{SEEN_BROKEN}")
    mixed = [*BROKEN[:-1], "none,C1", "--seeds", f"{SEEN_BROKEN - 1}..{SEEN_BROKEN + 4}"]
    code, out, _ = splitbrain("campaign", *mixed, "--runs", "1", "--json")
    (run,) = summary(out)["runs"]
    assert (code, run["seed"], run["verdict"]) == (1, SEEN_BROKEN, "invalid")


@pytest.mark.slow
def test_a_budget_of_runs_ends_it_early_with_every_cell_covered(splitbrain):
    code, out, err = splitbrain(*("campaign", *SHORT), "--nodes", "3,4", "--seeds", "1..50", "--runs", "2", "--json")
    found = summary(out)
    assert (code, found["planned"], len(found["runs"])) == (0, 100, 2)
    assert len({run["cell"] for run in found["runs"]}) == 2
    assert "the budget of 2 runs is spent" in err
    code, out, _ = splitbrain("campaign", "--resume", "--runs", "3")
    assert code == 0
    assert "97 of 100 planned runs were not made" in out.splitlines()[-1]


@pytest.mark.integration
def test_a_budget_of_time_ends_it(splitbrain):
    code, out, err = splitbrain("campaign", *SHORT, "--seeds", "1..1000", "--wall", "1", "--json")
    assert code == 0
    assert 1 <= len(summary(out)["runs"]) < 1000
    assert "the budget of 1 s is spent" in err


@pytest.mark.slow
def test_fresh_seeds_are_recorded_and_resumed(splitbrain, tmp_path):
    splitbrain("campaign", *SHORT, "--seeds", "fresh:2", "--runs", "1")
    seeds = json.loads((the_campaign(tmp_path / "store") / "campaign.json").read_text())["seeds"]
    _, out, _ = splitbrain("campaign", *SHORT, "--seeds", "fresh:2", "--resume", "--json")
    assert sorted(run["seed"] for run in summary(out)["runs"]) == sorted(seeds)


def test_a_dry_run_says_what_would_be_run_and_runs_nothing(splitbrain, tmp_path):
    code, out, _ = splitbrain("campaign", *SHORT, "--nodes", "3,5", "--seeds", "1..10", "--jobs", "2", "--dry-run")
    assert code == 0
    assert out.splitlines()[-1].startswith("20 runs, about ")
    assert "(estimated)" in out
    assert not (tmp_path / "store").exists()


@pytest.mark.integration
def test_a_dry_run_expects_what_runs_have_taken(splitbrain, campaign_of):
    campaign_of(*SHORT, "--seeds", "1")
    assert "(median of 1)" in splitbrain("campaign", *SHORT, "--seeds", "1..10", "--dry-run")[1]


@pytest.mark.integration
def test_the_schema_of_a_plan_is_a_schema(splitbrain):
    code, out, _ = splitbrain("campaign", "--schema")
    assert code == 0
    jsonschema.Draft202012Validator.check_schema(json.loads(out))


@pytest.mark.integration
def test_a_plan_in_a_file_is_what_its_options_would_be(splitbrain, tmp_path, campaign_of):
    campaign = campaign_of(*SHORT, "--seeds", "1")
    (tmp_path / "night.toml").write_text(
        'jobs = 2\ntime_limit_s = 2\n[axes]\nenv = "sim"\nnodes = 3\nnemesis = "partition,kill"\ninterval = 0.4\n'
        "rate = 50\n[seeds]\ncount = 1\n"
    )
    _, out, _ = splitbrain("campaign", "night.toml", "--json")
    assert places(summary(out)) == places(json.loads((campaign / "summary.json").read_text()))
    assert Path(summary(out)["campaign"]).name.startswith("night-")


@pytest.mark.slow
def test_the_last_campaign_of_a_plan_is_found_by_the_plan_s_file_whatever_it_is_called(splitbrain, tmp_path):
    (tmp_path / "My Night.toml").write_text(
        'time_limit_s = 1\n[axes]\nenv = "sim"\nnodes = 3\nnemesis = "none"\nrate = 50\n[seeds]\ncount = 1\n'
    )
    (tmp_path / "named.toml").write_text('name = "else"\n' + (tmp_path / "My Night.toml").read_text())
    first = summary(splitbrain("campaign", "My Night.toml", "--json")[1])
    for plan in ("My Night.toml", "named.toml"):
        last = summary(splitbrain("campaign", plan, "--json")[1])
        code, out, _ = splitbrain("gate", plan)
        assert code == 0
        assert out.splitlines()[-1].startswith(f"gate passed: {Path(last['campaign']).name}: ")
        assert json.loads(splitbrain("show", plan, "--json")[1]) == last
        assert splitbrain("compare", first["campaign"], plan)[0] == 0


@pytest.mark.integration
def test_what_has_not_ended_is_not_shown(splitbrain, campaign_of):
    campaign = campaign_of(*SHORT, "--seeds", "1")
    for name in ("summary.json", "report.md"):
        (campaign / name).unlink()
    for words in ([], ["--json"]):
        code, out, err = splitbrain("show", campaign, *words)
        assert (code, out, err.count("\n")) == (254, "", 1)
        assert "has not ended yet" in err


# -- killed, stopped, resumed


@pytest.mark.slow
@pytest.mark.rotated
def test_killed_at_any_moment_and_resumed_it_is_the_same_campaign(tmp_path):
    """SIGKILL three times on its way: all runs are valid, as `SHORT` is, none is made twice and none is missing."""
    words = ["campaign", *SHORT, "--seeds", "1..8", "--jobs", "2", "--json", "--store"]
    store, rows = tmp_path / "store", 0
    for kill in range(3):
        process = started(*words, store, *(["--resume"] if kill else []))
        campaign = wait_for_rows(process, store, rows + 1)
        process.kill()
        process.communicate(timeout=DEADLINE_S)
        before = {path: path.stat().st_mtime_ns for path in campaign.glob("0*/results.json")}
        rows = ended(campaign)
        assert not CampaignDirectory(store, campaign).finished, "no gate takes it for one that has ended"
    last = started(*words, store, "--resume")
    found = summary(last.communicate(timeout=DEADLINE_S)[0])
    assert last.returncode == 0
    assert sorted((seed, *end) for (_, seed), end in places(found).items()) == [(n, "valid", None) for n in range(1, 9)]
    assert CampaignDirectory(store, campaign).finished
    assert {path: path.stat().st_mtime_ns for path in before} == before, "what had ended was not run again"
    marked = [row for run in campaign.glob("*/row.json") if (row := load_row(run.parent)).verdict == "interrupted"]
    assert len(list(campaign.glob("*/job.json"))) == len(found["runs"]) + len(marked) + 1  # the link `latest`


@pytest.mark.slow
@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT], ids=["SIGTERM", "SIGINT"])
def test_it_is_alone_and_stopped_it_stops_its_runs_and_says_how_to_go_on(tmp_path, splitbrain, number):
    words = ("--env", "sim", "--nodes", "3", "--nemesis", "none", "--time-limit", "100000", "--seeds", "2")
    process = started("campaign", *words, "--jobs", "2", "--store", tmp_path / "store")
    histories = partial(tmp_path.glob, "store/*/*/history.jsonl")
    try:
        eventually("both runs are under way", lambda: len(list(histories())) >= 2, DEADLINE_S, process)
        campaign = the_campaign(tmp_path / "store")
        code, out, err = splitbrain("campaign", campaign, "--resume")
        assert (code, out, err.count("\n")) == (254, "", 1)
        assert "another process is running this campaign" in err
        process.send_signal(number)
        out, err = process.communicate(timeout=DEADLINE_S)
    finally:
        process.kill()  # with its runs, which would go on for a day
    assert (process.returncode, out) == (130, "")
    assert f"to resume: splitbrain campaign {campaign} --resume" in err
    assert "Traceback" not in err
    assert [load_row(run).verdict for run in (campaign / "000-1", campaign / "000-2")] == ["interrupted"] * 2
    listed = subprocess.run(["ps", "-eo", "args"], capture_output=True, text=True, check=True).stdout
    assert str(campaign) not in listed


@pytest.mark.integration
def test_what_had_ended_when_its_campaign_was_killed_is_not_run_again(splitbrain, campaign_of):
    """SIGKILL may come after the results and before the row."""
    run = campaign_of(*SHORT, "--seeds", "1") / "000-1"
    before = json.loads((run.parent / "summary.json").read_text())
    (run / "row.json").unlink()
    code, again, _ = splitbrain("campaign", "--resume", "--json")
    assert (code, places(summary(again))) == (0, places(before))
    assert [path.name for path in run.parent.glob("0*")] == ["000-1"]


@pytest.mark.integration
def test_resuming_what_has_ended_runs_nothing(splitbrain, campaign_of):
    before = json.loads((campaign_of(*SHORT, "--seeds", "1") / "summary.json").read_text())
    code, again, err = splitbrain("campaign", "--resume", "--json")
    assert (code, places(summary(again))) == (0, places(before))
    assert "1 run, 1 already completed" in err


@pytest.mark.slow
def test_the_last_campaign_of_the_name_is_resumed(splitbrain):
    _, one, _ = splitbrain("campaign", *SHORT, "--seeds", "1..2", "--runs", "1", "--name", "one", "--json")
    splitbrain("campaign", *SHORT, "--seeds", "1", "--name", "two")
    code, out, _ = splitbrain("campaign", "--resume", "--name", "one", "--runs", "2", "--json")
    assert code == 0
    assert summary(out)["campaign"] == summary(one)["campaign"]
    assert len(summary(out)["runs"]) == 2
    code, out, _ = splitbrain("campaign", "--resume", "--json")
    assert (code, "/two-" in summary(out)["campaign"]) == (0, True)


@pytest.mark.integration
def test_a_resumed_campaign_whose_plan_changed_is_refused(splitbrain, campaign_of):
    campaign_of(*SHORT, "--seeds", "1")
    code, out, err = splitbrain("campaign", *SHORT[:-2], "--seeds", "1..3", "--rate", "60", "--resume")
    assert (code, out, err.count("\n")) == (254, "", 1)
    assert "seeds.range was None and is 1..3" in err
    assert "axes.rate was [50.0] and is [60.0]" in err
    assert splitbrain("campaign", *SHORT, "--seeds", "1", "--jobs", "2", "--resume")[0] == 0


# -- shards


@pytest.mark.slow
def test_shards_merged_are_the_whole_in_one_step_or_in_two(splitbrain, tmp_path):
    words = ["campaign", *SHORT, "--nodes", "3,4", "--seeds", "1..2", "--json", "--shard"]
    parts = [summary(splitbrain(*words, f"{index}/3")[1]) for index in (1, 2, 3)]
    assert sorted(len(part["runs"]) for part in parts) == [1, 1, 2]
    campaigns = [part["campaign"] for part in parts]
    code, out, _ = splitbrain("merge", *campaigns, "--store", "merged", "--json")
    assert code == 0
    assert places(summary(out)) == {place: end for part in parts for place, end in places(part).items()}
    assert "# campaign-" in splitbrain("show", summary(out)["campaign"])[1], "the morning report"
    assert splitbrain("gate", "campaign", "--store", "merged")[0] == 0
    assert json.loads(splitbrain("runs", "--store", "merged", "--json")[1])["counts"] == {"valid": 4}
    _, most, err = splitbrain("merge", *campaigns[:2], "--store", "most", "--json")
    assert "shards missing: 3" in err
    last = splitbrain("merge", campaigns[2], "--store", "last")[1]
    assert re.search("[23] of 4 planned runs were not made", last.splitlines()[-1])
    code, again, _ = splitbrain(
        "merge", summary(most)["campaign"], the_campaign(tmp_path / "last"), "--store", "all", "--json"
    )
    assert (code, places(summary(again))) == (0, places(summary(out)))


@pytest.mark.integration
def test_what_does_not_belong_together_is_not_merged(splitbrain, campaign_of):
    one = campaign_of(*SHORT, "--seeds", "1")
    other = summary(splitbrain("campaign", *SHORT, "--seeds", "2", "--run-wall", "0.01", "--json")[1])
    code, out, err = splitbrain("merge", one, other["campaign"], "--store", "merged")
    assert (code, out, err.count("\n")) == (254, "", 1)
    assert "its plan differs" in err


# -- bad input


@pytest.mark.parametrize(
    ("words", "said"),
    [
        (["--env", "sim"], ["seeds: missing"]),
        (["--seeds", "0"], ["seeds.count", "greater than 0"]),
        (["--seeds", "3..1"], ["3..1", "1..100"]),
        (["--seeds", "1", "--wall", "0"], ["budget.wall_s", "greater than 0"]),
        (["--seeds", "1", "--runs", "0"], ["budget.runs", "greater than 0"]),
        (["--seeds", "1", "--env", "sim,cloud", "--rate", "0", "--nodes", "x"], ["cloud", "axes.rate", "axes.nodes"]),
        (["--seeds", "1", "--shard", "3/2"], ["--shard 3/2", "2/8"]),
        (["--seeds", "fresh:3", "--shard", "1/2"], ["--shard", "fresh"]),
        (["--seeds", "1", "--engine", "ray"], ["ray", "pool or dask"]),
        (["--seeds", "1", "--engine", "dask"], ["--scheduler"]),
        (["--seeds", "1", "--store", "/proc/nowhere"], ["/proc/nowhere"]),
        (["--seeds", "1", "--env", "ssh"], ["hosts: missing"]),
        (["--seeds", "1", "--env", "ssh", "--hosts", "none.txt"], ["--hosts none.txt"]),
        (["--seeds", "1", "--env", "ssh", "--hosts", "n1=a@b", "--engine", "dask"], ["--engine dask", "--hosts"]),
        (["--seeds", "1", "--tuning", "reads=sideways"], ["--tuning reads=sideways"]),
        (["--seeds", "1", "--system", "raft,redis"], ["redis is not written in Python"]),
        (["--seeds", "1", "--nemesis", "kill", "--nemesis", "memory"], ["--nemesis memory", "not possible"]),
        (["--seeds", "1", "--nodes", "3,1", "--nemesis", "partition"], ["--nemesis partition", "--nodes 2"]),
        (["--resume"], ["no matching campaign in store"]),
        (["--resume", "--dry-run"], ["omit --resume"]),
        (["none.toml"], ["none.toml"]),
        (["--seeds", "1", "--surprise"], ["--surprise"]),
    ],
    ids=lambda value: " ".join(value) if "--" in str(value) else "",
)
def test_bad_input_is_one_line_and_nothing_is_left(splitbrain, tmp_path, words, said):
    code, out, err = splitbrain("campaign", *words)
    assert (code, out, err.count("\n")) == (254, "", 1), err
    assert all(word in err for word in said), err
    assert not list(tmp_path.glob("store/*"))


def test_a_dry_run_refuses_what_every_run_would_refuse(splitbrain):
    for words, said in (
        (["--tuning", "reads=sideways"], "--tuning reads=sideways"),
        (["--system", "redis"], "not written in Python"),
    ):
        code, out, err = splitbrain("campaign", "--env", "sim", "--seeds", "1", "--dry-run", *words)
        assert (code, out, err.count("\n")) == (254, "", 1), err
        assert said in err


@pytest.mark.parametrize("command", [["gate"], ["show"], ["compare", "x"], ["merge"]], ids=lambda words: words[0])
def test_a_campaign_that_is_not_there_is_one_line(splitbrain, command):
    for name in ("none", "/nonexistent/none"):
        code, out, err = splitbrain(*command, name)
        assert (code, out, err.count("\n")) == (254, "", 1), err


def test_a_campaign_that_cannot_be_read_is_one_line(splitbrain, tmp_path):
    (tmp_path / "store" / "x-1").mkdir(parents=True)
    (tmp_path / "store" / "x-1" / "campaign.json").write_text("{}")
    code, out, err = splitbrain("gate", "x")
    assert (code, out, err.count("\n")) == (254, "", 1)


@pytest.mark.integration
def test_the_command_line_does_not_load_what_only_campaigns_need():
    program = "import sys, splitbrain.harness.cli; print(' '.join(sys.modules))"
    done = subprocess.run([os.sys.executable, "-c", program], capture_output=True, text=True, timeout=60, check=True)
    assert not set(done.stdout.split()) & {"pydantic", "sqlite3", "distributed"}
