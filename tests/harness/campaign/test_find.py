"""Which campaign a name, a plan or a directory means: that depends on what campaigns record, not on their names."""

from __future__ import annotations

import json
import shutil
import time
from datetime import UTC, datetime
from pathlib import Path

import pytest

from splitbrain.harness.campaign.directory import Definition, create_directory
from splitbrain.harness.campaign.find import (
    find_campaign,
    find_campaign_for_gate,
    find_campaign_to_resume,
    list_campaigns,
)
from splitbrain.harness.campaign.plan.expand import expand_cells, expand_seeds
from splitbrain.harness.campaign.plan.load import load_plan
from splitbrain.harness.commands.console.names import locate_run
from splitbrain.harness.errors import UsageError
from splitbrain.harness.stored_runs.jobs import Job

PLAN = 'name = "night"\ntime_limit_s = 1\n[axes]\nenv = "sim"\nnodes = 3\nrate = 50\n[seeds]\ncount = 1\n'
NOW = 1_800_000_000.0


@pytest.fixture
def began(tmp_path):
    """Return a function that creates a campaign which began so many seconds before now."""

    def began(seconds, **settings):
        plan = load_plan(None, {"name": "night", "time_limit_s": 1, "seeds": {"count": 1},
                           "axes": {"env": "sim", "nodes": 3, "rate": 50, **settings}})  # fmt: skip
        cells, seeds = expand_cells(plan), expand_seeds(plan, None)
        definition = Definition(
            campaign="", plan=plan.model_dump(mode="json"), cells=cells, seeds=seeds, began=NOW - seconds
        )
        made = create_directory(tmp_path / "store", plan.name, definition, datetime.fromtimestamp(NOW - seconds, UTC))
        made.summary.touch()
        return made

    return began


def judged(tmp_path, text="night"):
    return find_campaign_for_gate(tmp_path / "store", text, {}, NOW)[0]


def test_the_newest_is_the_one_that_began_last_whatever_its_directory_is_called(tmp_path, began):
    last, old = began(10), began(20)
    good = shutil.copytree(old.path, old.store / "night-good")
    again = shutil.copytree(last.path, old.store / "night-last-z")
    assert judged(tmp_path) == last
    assert list_campaigns(old.store, "night")[-1] == last
    assert judged(tmp_path, "night-good").path == judged(tmp_path, str(good)).path == good
    shutil.rmtree(last.path)
    assert judged(tmp_path).path == again, "a copy whose original is gone"
    again.rename(old.store / "night")
    assert judged(tmp_path).path.name == "night"


def test_a_directory_with_the_name_of_a_plan_does_not_stand_for_its_newest_campaign(tmp_path, began):
    old = began(20)
    old.path.rename(old.store / "night")
    last = began(10)
    assert judged(tmp_path) == last


@pytest.mark.parametrize("left", ["a run", "half a run", "nothing"])
def test_a_copy_that_broke_off_is_the_newest_all_the_same(tmp_path, began, left):
    began(20)
    half = began(-1)
    if left != "nothing":
        definition = half.definition()
        run, _ = half.create_run_directory(Job(0, definition.cells[0], 1), NOW - 5, definition)
        (run / "job.json").write_text((run / "job.json").read_text()[: None if left == "a run" else 20])
    (half.path / "campaign.json").unlink()
    if left == "a run":
        half.path.rename(half.store / "copy")
    with pytest.raises(UsageError, match=r"newest campaign of night has no readable campaign.json"):
        judged(tmp_path)


def replace_with_link(file):
    file.parent.symlink_to(file.parent.rename(file.parents[2] / "moved"))


DAMAGE = {
    "empty": lambda file: file.write_text(""),
    "missing": lambda file: file.unlink(),
    "truncated": lambda file: file.write_text(file.read_text()[:200]),
    "garbage": lambda file: file.write_bytes(bytes(range(256))),
    "a directory": lambda file: (file.unlink(), file.mkdir()),
    "without cells": lambda file: file.write_text(json.dumps({**json.loads(file.read_text()), "cells": None})),
    "of a newer version": lambda file: file.write_text(json.dumps({**json.loads(file.read_text()), "schema": 99})),
    "moved and linked": replace_with_link,
}


@pytest.mark.parametrize("damage", DAMAGE)
def test_no_command_falls_back_to_an_older_campaign(tmp_path, began, splitbrain, damage):
    (tmp_path / "night.toml").write_text(PLAN)
    age_s = NOW - time.time()
    old, tonight = began(age_s + 20), began(age_s + 10)
    DAMAGE[damage](tonight.path / "campaign.json")
    for command in (
        *("campaign night.toml --resume --gate", "campaign night --resume", "campaign --resume --name night"),
        *("campaign --resume", "campaign night.toml --resume --shard 1/2", "gate night", "gate night.toml"),
        *(f"compare {old.name} night", "show night.toml", "merge night"),
    ):
        code, out, err = splitbrain(*command.split())
        assert (code, out, err.count("\n")) == (254, "", 1), command
        assert tonight.name in err, command


def test_a_damaged_campaign_does_not_block_a_later_one_or_another_plan(began):
    damaged, last = began(20), began(10)
    (damaged.path / "campaign.json").write_text("")
    (last.store / "other-20990101T000000.000Z").mkdir()
    assert find_campaign_to_resume(last.store, "night", (1, 1), NOW) == last


def test_a_damaged_merged_campaign_is_newer_than_its_runs(tmp_path, began):
    began(20)
    merged = began(10)
    merged.create_run_directory(Job(0, merged.definition().cells[0], 1), NOW - 30, merged.definition())
    (merged.path / "campaign.json").write_text("")
    with pytest.raises(UsageError, match=r"no readable campaign.json"):
        judged(tmp_path)


def test_one_that_has_not_ended_is_judged_only_if_it_is_named(tmp_path, began):
    began(20)
    killed = began(10)
    killed.summary.unlink()
    with pytest.raises(UsageError, match="newest campaign of night has not ended"):
        judged(tmp_path)
    assert judged(tmp_path, killed.name) == killed


def test_one_of_the_future_is_not_judged(tmp_path, began):
    began(20)
    began(-100 * 86400)
    with pytest.raises(UsageError, match="began in the future"):
        judged(tmp_path)
    with pytest.raises(UsageError, match="began in the future"):
        find_campaign_to_resume(tmp_path / "store", "night", None, NOW)


def test_a_plan_is_not_judged_by_a_campaign_that_tested_something_else(tmp_path, began):
    plan = tmp_path / "any.toml"
    plan.write_text(PLAN)
    campaign = began(20)
    assert judged(tmp_path, str(plan)) == campaign
    plan.write_text(PLAN + "[budget]\nwall_s = 9\n[keep]\nvalid = 'all'\n[gate]\nmax_rate = 0.5\n")
    found, gate = find_campaign_for_gate(tmp_path / "store", str(plan), {"confidence": 0.9}, NOW)
    assert (found, gate.max_rate, gate.confidence) == (campaign, 0.5, 0.9), "the settings are those of the file"
    other = began(10, nemesis="kill")
    with pytest.raises(UsageError, match=r"tested something other than .*axes.nemesis was \['kill'\]"):
        judged(tmp_path, str(plan))
    assert judged(tmp_path) == other


def test_folders_of_single_runs_are_no_campaigns(tmp_path, began):
    campaign = began(20)
    run = tmp_path / "store" / "register-sim" / "20990102T030405.678Z"
    run.mkdir(parents=True)
    (run / "test.json").write_text(json.dumps({}))
    assert list_campaigns(campaign.store) == [campaign]
    with pytest.raises(UsageError, match=r"no such campaign in .*; the latest are night-"):
        find_campaign(campaign.store, "register")


def test_a_run_is_found_by_its_path_its_name_or_its_plan(tmp_path, began, monkeypatch):
    monkeypatch.chdir(tmp_path)
    newest, old = began(10), began(20)
    run = old.path / "000-1"
    run.mkdir()
    assert locate_run(old.store, run) == run
    assert locate_run(old.store, Path(old.name, "000-1")) == run
    assert locate_run(old.store, Path("night/000-1")) == newest.path / "000-1", "although only the old one has it"
    assert locate_run(old.store, Path("day/000-1")) == Path("day/000-1")
    Path("night/000-1").mkdir(parents=True)
    assert locate_run(old.store, Path("night/000-1")) == Path("night/000-1"), "a path takes precedence"
