"""The budget of a whole store: what goes first, what never goes, and that no gate passes because of it."""

from __future__ import annotations

import json
import os
import shutil
import time
from contextlib import nullcontext
from datetime import UTC, datetime

import pytest

from splitbrain.harness.campaign.completeness import check_completeness
from splitbrain.harness.campaign.directory import CampaignDirectory
from splitbrain.harness.campaign.plan.schema import StoreBudget
from splitbrain.harness.campaign.prune import files as generated_files
from splitbrain.harness.campaign.prune import retention
from splitbrain.harness.campaign.prune.store import prune_store
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.store import stamp
from splitbrain.harness.stored_runs.run import read_test_name
from support import ROOT
from support.runs.campaigns import BROKEN, SEEN_BROKEN, SHORT, record_name, summary, the_campaign

DAY_S = 86400


@pytest.fixture
def store(tmp_path):
    return tmp_path / "store"


@pytest.fixture
def night(shared_store, store):
    """Return a function that adds a campaign of two runs. If it `failed`, the history of the second is cut short."""
    original = the_campaign(shared_store(*SHORT, "--seeds", "2", "--keep", "all"))

    def night(days_ago, failed=False, plan="night"):
        began = time.time() - days_ago * DAY_S
        path = shutil.copytree(original, store / f"{plan}-{stamp(datetime.fromtimestamp(began, UTC))}", symlinks=True)
        record_name(path, original.name)
        definition = json.loads((path / "campaign.json").read_text())
        definition |= {"began": began, "plan": {**definition["plan"], "name": plan}}
        (path / "campaign.json").write_text(json.dumps(definition))
        if failed:
            os.truncate(path / "000-2" / "history.jsonl", 100)
        return path

    return night


def pruned(store, dry_run=False, **budget):
    return prune_store(store, StoreBudget(**budget), time.time(), print, dry_run)


def squeeze(store):
    """Take the one step that a store needs which is a byte too large."""
    return pruned(store, disk_mb=(pruned(store).bytes_after - 1) / 1e6)


def files(path):
    return sorted(path.rglob("*"))


@pytest.mark.slow
def test_files_of_valid_runs_go_first_then_old_failures_and_never_the_newest_campaign(night, store):
    other, bad, good, newest = night(9, plan="week"), night(3, failed=True), night(2), night(1)
    order = [
        *(path / "000-1" / "history.jsonl" for path in (bad, good, other)),
        *(bad / "000-1" / "results.json", good, other / "000-1" / "results.json"),
        *(newest / "000-1" / "history.jsonl", bad / "000-2" / "history.jsonl", other),
    ]
    for step in range(1, len(order) + 1):
        assert squeeze(store).within_budget
        assert [path for path in order if path.exists()] == order[step:]
        for path in store.glob("*Z"):
            assert bool(check_completeness(CampaignDirectory(store, path)).problems) == (path == bad), (
                "the gate says what it said"
            )
    assert not squeeze(store).within_budget
    assert list(store.iterdir()) == [newest]
    assert len(list(newest.glob("000-*/results.json"))) == 2


@pytest.mark.integration
def test_what_is_too_old_goes_from_the_catalogue_too(night, splitbrain):
    old, recent, newest = night(40, failed=True), night(20), night(10)
    assert old.name in splitbrain("runs")[1]
    assert summary(splitbrain("prune", "--days", 30, "--json")[1])["removed"] == [old.name]
    assert f"removed {recent.name}\n" in splitbrain("prune", "--days", 1)[1]
    assert {row["run"].split("/")[0] for row in summary(splitbrain("runs", "--json")[1])["runs"]} == {newest.name}


@pytest.mark.integration
def test_a_dry_run_says_the_same_and_changes_nothing(night, store):
    night(3, failed=True), night(2), night(1)
    before = files(store)
    for disk_mb in (0.001, pruned(store).bytes_after * 0.6 / 1e6):
        expected = pruned(store, dry_run=True, disk_mb=disk_mb)
        assert files(store) == before
    assert pruned(store, disk_mb=disk_mb) == expected


@pytest.mark.slow
def test_a_dry_run_says_the_same_at_every_borderline(night, store, splitbrain, tmp_path):
    """Removing runs also shrinks the catalogue, and removes links and folders."""
    splitbrain("run", "--env", "sim", "--nodes", 3, "--nemesis", "none", "--time-limit", 1, "--rate", 50, "--seed", 1)
    night(4, failed=True), night(3), night(2), night(1)
    splitbrain("runs")

    def dry_and_real(size):
        copy = shutil.copytree(store, tmp_path / f"copy-{size}", symlinks=True)
        before = files(copy)
        expected = pruned(copy, dry_run=True, disk_mb=size / 1e6)
        assert files(copy) == before
        assert pruned(copy, disk_mb=size / 1e6) == expected
        return expected

    size = pruned(store).bytes_after
    while (result := dry_and_real(size - 1)).within_budget:
        size = result.bytes_after
    assert len(result.removed) >= 3


@pytest.mark.integration
def test_a_running_campaign_stays_and_does_not_become_the_newest_of_its_plan(night, store):
    running, _, _ = night(5, plan="week"), night(4, failed=True, plan="week"), night(1)
    with CampaignDirectory(store, running).hold_lock():
        assert pruned(store, days=2).removed == []
    assert len(pruned(store, days=2).removed) == 2


@pytest.mark.integration
def test_a_campaign_of_the_future_does_not_cost_the_newest_its_place(night, store):
    night(-50), night(1)
    assert pruned(store, disk_mb=0.001).removed == []


@pytest.mark.integration
def test_files_of_others_stay_and_links_are_not_followed(night, store, tmp_path):
    outside = night(8).rename(tmp_path / "outside")
    old, _ = night(7), night(1)
    for link in (store / "night-link", old / "000-1" / "link", old / "000-9"):
        link.symlink_to(outside)
    foreign = [store / "ads" / "campaign.json", store / "backup-20200101T000000.000Z" / "a", store / "a/b/test.json"]
    for path in foreign:
        path.parent.mkdir(parents=True)
        path.write_text("{}")
    before = files(outside)
    assert pruned(store, days=2, disk_mb=0.001).removed == [old.name]
    assert files(outside) == before
    assert all(path.exists() for path in foreign)


def add_files(root, *names):
    paths = [root / name for name in names]
    for path in paths:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text("mine")
    return paths


def regular_files(path):
    return {file for file in path.rglob("*") if file.is_file()}


IN_A_RUN = ("notes.json", "results.json.bak", "n1/my.log", "n1/node.log", "n1/data/boot", "n9/trace.jsonl")
IN_A_RUN += ("copy/history.jsonl", "shrunk/notes.txt")
OPTIONAL = ("timeline.txt", "shrink.json", "artefact.json", "node-files.json", "interrupted", "history.jsonl.new")
OPTIONAL += ("report.html", "report.png", "report.svg", "shrunk/timeline.txt", "shrunk/report.txt")
IN_A_RUN += OPTIONAL
IN_A_CAMPAIGN = ("analysis.md", "failure-best.png", "notes/report.md", *(f"000-1/{name}" for name in IN_A_RUN))
IN_A_CAMPAIGN += ("failure-1.png", "junit.xml", "gate.json", "gate.md")


@pytest.mark.integration
@pytest.mark.parametrize("budget", [("--disk-mb", 0.001), ("--days", 2, "--disk-mb", 0.001)], ids=["size", "age"])
def test_files_of_a_user_stay_where_they_are(night, store, splitbrain, budget):
    old, newest = night(3), night(1)
    mine = add_files(old, *IN_A_CAMPAIGN)
    in_newest = add_files(newest, *IN_A_CAMPAIGN)
    expected = summary(splitbrain("prune", *budget, "--json", "--dry-run")[1])
    assert summary(splitbrain("prune", *budget, "--json")[1]) == expected
    assert expected["removed"] == [old.name]
    assert regular_files(old) == {*mine, old / "campaign.json.pruned"}
    assert all(path.exists() for path in in_newest)
    assert not (newest / "000-1/n1/trace.jsonl").exists()
    assert not (newest / "000-1/n2").exists()


def test_a_single_run_has_no_files_of_a_campaign(splitbrain, store):
    splitbrain("run", "--env", "sim", "--nodes", 3, "--nemesis", "none", "--time-limit", 1, "--rate", 50, "--seed", 1)
    mine = add_files((store / "latest").resolve(), "output.txt", "check.state", "row.json", *OPTIONAL)
    assert len(pruned(store, disk_mb=0.001).removed) == 1
    assert regular_files(store) == set(mine)


@pytest.mark.integration
def test_a_file_that_a_user_adds_after_ours_was_pruned_stays(night, store):
    old, _ = night(3, failed=True), night(1)
    while (old / "000-1/test.json").exists():
        squeeze(store)
    mine = add_files(old / "000-1", "report.txt", "history.jsonl")
    assert pruned(store, days=2).removed == [old.name]
    assert all(path.exists() for path in mine)


@pytest.mark.slow
def test_all_optional_files_that_splitbrain_wrote_go(splitbrain, campaign_of, store):
    campaign = campaign_of(*BROKEN, "--seeds", f"{SEEN_BROKEN}..{SEEN_BROKEN}", "--shrink-budget", "0")
    (run,) = campaign.glob("000-*")
    splitbrain("gate", campaign, "--report", "junit,json,markdown,images")
    for option in ("--png", "--svg"):
        splitbrain("report", run, option)
    written = {"junit.xml", "gate.json", "gate.md", "failure-1.png", "report.png", "report.svg", "artefact.json"}
    assert written <= {path.name for path in regular_files(campaign)}
    single = shutil.copytree(run, store / "register-sim-shrunk" / stamp(), ignore=shutil.ignore_patterns(*OF_A_JOB))
    for shrunk in (single, shutil.copytree(single, run / "shrunk")):
        add_files(shrunk, "shrink.json", "timeline.txt")
    generated_files.delete_campaign(campaign)
    generated_files.delete(generated_files.list_run_files(single))
    assert (campaign.exists(), files(single)) == (False, [])


OF_A_JOB = ("job.json", "row.json", "output.txt", "check.state")


@pytest.mark.parametrize(
    "archive", sorted((ROOT / "tests/compatibility/stored").glob("*.tar.xz")), ids=lambda path: path.name
)
def test_nothing_stays_of_the_campaigns_of_earlier_releases(archive, tmp_path):
    shutil.unpack_archive(archive, tmp_path)
    campaigns = [path.parent for path in tmp_path.glob("*/store/*/campaign.json")]
    assert campaigns
    for campaign in campaigns:
        generated_files.delete_campaign(campaign)
    assert [path for campaign in campaigns for path in files(campaign)] == []


@pytest.mark.integration
def test_what_stays_of_a_campaign_is_no_campaign_and_goes_with_the_last_file_of_the_user(night, store, splitbrain):
    old, _ = night(3, plan="week"), night(1)
    (notes,) = add_files(old, "notes.txt")
    assert pruned(store, days=2).removed == [old.name]
    assert "no such campaign" in splitbrain("gate", "week")[2]
    assert "no matching campaign" in splitbrain("campaign", "--resume", "--name", "week")[2]
    assert old.name not in splitbrain("runs")[1]
    assert pruned(store, days=2).removed == []
    notes.unlink()
    pruned(store, days=2)
    assert not old.exists()


@pytest.mark.integration
def test_a_deletion_that_was_interrupted_is_completed(night, store, monkeypatch):
    old, by_old_version, newest = night(4), night(3), night(1)
    mine = add_files(by_old_version.rename(store / ".pruned-0123456789abcdef"), "000-1/notes.txt")
    mine += add_files(store, ".pruned-notes/report.md")
    delete = generated_files.delete

    def interrupted(paths):
        if any(old in path.parents for path in paths):
            delete(paths[: len(paths) // 2])
            raise KeyboardInterrupt
        delete(paths)

    with monkeypatch.context() as patch:
        patch.setattr(generated_files, "delete", interrupted)
        with pytest.raises(KeyboardInterrupt):
            pruned(store, days=2)
    pruned(store, days=90)
    assert regular_files(store) - regular_files(newest) == set(mine)
    assert not old.exists()


@pytest.mark.integration
def test_a_resumed_campaign_keeps_files_of_a_user_in_its_runs(splitbrain, campaign_of):
    campaign = campaign_of(*SHORT, "--seeds", "1")
    mine = add_files(campaign, *IN_A_CAMPAIGN)
    assert splitbrain("campaign", campaign, "--resume", "--gate")[0] == 0
    assert all(path.exists() for path in mine)


@pytest.mark.local
@pytest.mark.slow
@pytest.mark.parametrize("has_list", [True, False], ids=["this version", "earlier versions"])
def test_the_data_of_real_nodes_goes_but_not_what_a_user_added(splitbrain, store, has_list):
    splitbrain("run", "--env", "local", "--nodes", 1, "--nemesis", "none", "--time-limit", 0.5)
    run = (store / "latest").resolve()
    if not has_list:
        (run / "node-files.json").unlink()
        shutil.copy2(run / "n1/trace.jsonl", run / "n1/data/any-name.db")
    mine = add_files(run, "notes.txt", "n1/my.log", "n1/data/notes.json", "n1/data/more/wal-00000000.log")
    for path in mine:
        os.utime(path, (time.time() + 60,) * 2)
    assert squeeze(store).reduced == 1
    assert pruned(store, disk_mb=0.001).removed == [str(run.relative_to(store))]
    assert regular_files(store) == set(mine)


@pytest.mark.integration
def test_failures_stay_if_deleting_them_cannot_meet_the_budget(night, store, splitbrain, tmp_path):
    failed, good, _ = night(3, failed=True), night(2), night(1)
    with (store / "core.1234").open("wb") as core:
        core.truncate(60_000_000)
    expected = summary(splitbrain("prune", "--disk-mb", 50, "--json", "--dry-run")[1])
    assert (expected["removed"], expected["within_budget"]) == ([good.name], False)
    assert "50 MB cannot be met" in expected["reason"]
    assert "the largest is core.1234 with 60.0 MB" in expected["reason"]
    assert expected["reason"] in splitbrain("prune", "--disk-mb", 50)[1]
    (tmp_path / "night.toml").write_text("[store]\ndisk_mb = 50\n")
    assert "cannot be met" in splitbrain("campaign", "night.toml", *SHORT, "--seeds", 1)[2]
    assert (failed / "000-2/history.jsonl").exists()


@pytest.mark.integration
@pytest.mark.parametrize("obstacle", ["a file of the user", "a running campaign"])
def test_what_cannot_be_deleted_does_not_count_as_room_to_gain(night, store, obstacle):
    failed, large, _ = night(3, failed=True), night(2, failed=True), night(1)
    is_running = obstacle == "a running campaign"
    (large / "000-2" / ("output.txt" if is_running else "dump")).write_bytes(bytes(2_000_000))
    with CampaignDirectory(store, large).hold_lock() if is_running else nullcontext():
        assert pruned(store, disk_mb=1).removed == []
    assert failed.exists()


def test_single_runs_count_once_they_have_ended(splitbrain, store):
    splitbrain("run", "--env", "sim", "--nodes", 3, "--nemesis", "none", "--time-limit", 1, "--rate", 50, "--seed", 1)
    run = (store / "latest").resolve()
    (run / "results.json").rename(run / "later")
    assert not squeeze(store).within_budget
    (run / "later").rename(run / "results.json")
    assert squeeze(store).reduced == 1
    assert summary(splitbrain("show", run, "--json")[1])["verdict"] == "valid"
    squeeze(store)
    assert files(store) == []


@pytest.mark.integration
def test_a_full_disk_does_not_make_failures_go_first(night, store, monkeypatch):
    old, _ = night(3, failed=True), night(1)
    save = retention.save

    def full(path, content):
        if (old / "000-1" / "history.jsonl").exists():
            raise EnvironmentFailure("No space left on device")
        save(path, content)

    monkeypatch.setattr(retention, "save", full)
    assert squeeze(store).reduced == 1
    assert json.loads((old / "000-1" / "row.json").read_text())["keeps"] == "results"


@pytest.mark.integration
def test_a_campaign_prunes_by_its_plan_but_never_by_a_record(night, splitbrain, store, tmp_path):
    night(9), night(8)
    (tmp_path / "night.toml").write_text("[store]\ndays = 7\n")
    code, _, err = splitbrain("campaign", "night.toml", *SHORT, "--seeds", 1, "--gate")
    assert (code, err.count("pruned ")) == (0, 2), "before its runs and after them"
    file, old = the_campaign(store) / "campaign.json", night(9)
    definition = json.loads(file.read_text())
    definition["plan"]["store"] = {"days": 1}
    file.write_text(json.dumps(definition))
    assert splitbrain("campaign", file.parent, "--resume")[0] == 254
    assert old.exists()


@pytest.mark.parametrize(
    ("words", "said"),
    [("", "no budget"), ("--days 0", "--days 0"), ("--disk-mb nan", "--disk-mb"), ("--days 1", "no such directory")],
)
def test_mistakes_are_refused_in_one_line(splitbrain, words, said):
    code, out, err = splitbrain("prune", *words.split())
    assert (code, out, err.count("\n")) == (254, "", 1)
    assert said in err


@pytest.mark.parametrize("plan", [None, "night"])
def test_what_the_user_has_copied_to_a_name_of_their_own_stays(night, store, plan):
    old = night(40)
    night(1)
    copies = [shutil.copytree(old, store / name) for name in ("keep-this", f"{old.name}.bak", f"night-{stamp()}")]
    copies.append(shutil.copytree(old / "000-1", store / "saved" / stamp(), ignore=shutil.ignore_patterns(*OF_A_JOB)))
    numbered = store / read_test_name(copies[-1]) / f"{stamp()}-4711"
    copies.append(shutil.copytree(copies[-1], numbered))
    before = [files(copy) for copy in copies]
    prune_store(store, StoreBudget(days=1e-9, disk_mb=1e-6), time.time() + DAY_S, print, plan=plan)
    assert not old.exists()
    assert [files(copy) for copy in copies] == before
