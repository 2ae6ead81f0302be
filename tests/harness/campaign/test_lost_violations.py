"""A violation is never lost: not on a full disk, not to a signal, and not in a merge that fails."""

from __future__ import annotations

import json
import os
import pickle
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import msgspec
import pytest

from splitbrain.harness.campaign import merge
from splitbrain.harness.campaign.directory import CampaignDirectory
from splitbrain.harness.campaign.pools import exits
from splitbrain.harness.campaign.pools.exits import RESULTS_LOST
from splitbrain.harness.campaign.runner import write_summary
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.run import runner
from splitbrain.harness.run.files import violation_marker
from splitbrain.harness.stored_runs.catalogue import open_catalogue
from splitbrain.harness.stored_runs.files import load_assignment, load_row
from support.runs.campaigns import BROKEN, SEEN_BROKEN, SHORT, summary, the_campaign

DEADLINE_S = 120.0
PLAN = """
time_limit_s = 1
axes = { env = "sim", nodes = 3, nemesis = "none", rate = 50, workload = "rare.py" }
seeds = { count = 2 }
gate = { max_unknown = 1.0 }
"""
WORKLOAD = '''
import os
from contextlib import suppress
from itertools import count
from pathlib import Path

from splitbrain import ObjectWorkload, Operation, check

class Rare(ObjectWorkload):
    """Finds a violation once, if the file `bug` exists. Its content says what else goes wrong at that moment."""

    calls, final = ["enqueue", "dequeue"], "dequeue"

    def choose(self, random, worker, number):
        return random.choice([("enqueue", number), ("dequeue", None)])

    def check(self, history, budget):
        if not Path("bug").exists():
            return check(history, "unordered-queue", budget=budget)
        mishap, _, free_bytes = Path("bug").read_text().partition(" ")
        Path("bug").unlink()
        if mishap == "blocks":
            disk = os.statvfs("store")
            Path("store/ballast").write_bytes(bytes(disk.f_bavail * disk.f_bsize - int(free_bytes)))
        if mishap == "inodes":
            with suppress(OSError):
                for number in count():
                    Path(f"store/ballast{number}").touch()
        return check([Operation(process=0, f="read", result=1, call_time=0, return_time=1)], "register")
'''


@pytest.fixture
def night(tmp_path, splitbrain):
    """Return a function that runs the plan, whose gate tolerates any share of crashes, with these options."""
    (tmp_path / "night.toml").write_text(PLAN)
    (tmp_path / "rare.py").write_text(WORKLOAD)
    return lambda *options: splitbrain("campaign", "night.toml", *options)


@pytest.fixture
def small_store(tmp_path):
    """Return a function that mounts a tmpfs as the store, or resizes it."""
    store = tmp_path / "store"
    store.mkdir()

    def small_store(options):
        options = f"remount,{options}" if store.is_mount() else options
        subprocess.run(["mount", "-t", "tmpfs", "-o", options, "test", store], check=True, timeout=DEADLINE_S)

    yield small_store
    subprocess.run(["umount", store], check=True, timeout=DEADLINE_S)


def forget_ending(run):
    """Leave the run as if its campaign had been killed before the run saved its results."""
    for path in (run / "row.json", run / "results.json", run / "artefact.json", run.parent / "summary.json"):
        path.unlink(missing_ok=True)


# -- runs


@pytest.mark.local
@pytest.mark.slow
@pytest.mark.parametrize("mishap", ["blocks 0", "blocks 4096", "blocks 12288", "inodes"])
def test_a_violation_that_is_found_on_a_full_disk_fails_the_resumed_campaign(night, small_store, tmp_path, mishap):
    small_store("size=2m,nr_inodes=200")
    (tmp_path / "bug").write_text(mishap)
    assert night("--gate")[0] in (1, 2)
    small_store("size=20m,nr_inodes=2000")
    assert night("--resume", "--gate")[0] in (1, 2)
    assert not list(tmp_path.glob("store/*/000-1.2")), "the run was not repeated"


@pytest.mark.integration
@pytest.mark.parametrize("left", ["check.state", "empty results.json"])
def test_a_violation_without_results_is_not_repeated(splitbrain, campaign_of, left):
    run = campaign_of(*BROKEN, "--seeds", f"{SEEN_BROKEN}..{SEEN_BROKEN}") / f"000-{SEEN_BROKEN}"
    forget_ending(run)
    (run / "history.jsonl").write_text("")  # the failure is in no file, like that of a cluster that did not recover
    if left != "check.state":  # as an earlier version and a power cut left it
        (run / "check.state").unlink()
        (run / "results.json").touch()
    assert splitbrain("campaign", "--resume", "--gate")[0] == 2
    assert load_row(run).may_hide_failure
    assert [path.name for path in run.parent.glob("0*")] == [run.name]


@pytest.mark.integration
def test_the_violation_is_recorded_before_the_results_are_saved(splitbrain, tmp_path, monkeypatch):
    def interrupted(*arguments):
        raise KeyboardInterrupt

    run = tmp_path / "run"
    run.mkdir()
    violation_marker.reserve(run)
    monkeypatch.setattr(runner, "save_results", interrupted)
    assert splitbrain("run", *BROKEN, "--seed", SEEN_BROKEN, "--directory", run)[0] == 130
    assert violation_marker.is_set(run)


@pytest.mark.integration
def test_a_worker_that_cannot_save_the_row_of_a_violation_says_so_in_its_error(campaign_of, monkeypatch):
    """A campaign that uses dask learns nothing else of such a run."""

    def full(path, content):
        raise EnvironmentFailure("No space left on device")

    run = campaign_of(*BROKEN, "--seeds", f"{SEEN_BROKEN}..{SEEN_BROKEN}") / f"000-{SEEN_BROKEN}"
    monkeypatch.setattr(exits, "save", full)
    for ended in ("ended", "crash"):
        with pytest.raises(EnvironmentFailure) as failure:
            exits.record_exit(run.parents[1], run, load_assignment(run), exits.ProcessExit(ended, 1.0))
        assert isinstance(pickle.loads(pickle.dumps(failure.value)), exits.LostViolationError)


@pytest.mark.parametrize(
    ("reason", "was_lost"),
    [
        ("crash: it exited as invalid, but left no results; is the disk full?", True),
        ("its results cannot be read", True),
        ("crash: no worker made it: c/000-1: it is invalid, but its row was not saved: No space left on device", True),
        ("it was killed while its history was being checked; if that has no violation, delete the run", True),
        ("crash: Segmentation fault", False),
    ],
)
def test_only_rows_of_earlier_releases_are_judged_by_their_reason(rows, tmp_path, reason, was_lost):
    stored = msgspec.to_builtins(rows("crash", reason=reason))
    del stored["may_have_lost_violation"]
    (tmp_path / "row.json").write_text(json.dumps(stored))
    old_row = load_row(tmp_path)
    assert old_row.may_hide_failure == was_lost
    with open_catalogue(tmp_path) as catalogue:
        catalogue.add([old_row])
        assert [row.may_hide_failure for row in catalogue.rows()] == [was_lost]
    assert not rows("unknown", reason=reason).may_hide_failure
    for flag in (True, False):
        assert rows("crash", reason=reason, may_have_lost_violation=flag).may_hide_failure == flag


# -- merges


@pytest.fixture
def shards(shared_store, tmp_path):
    stores = [shared_store(*SHORT, "--seeds", "2", "--keep", "all", "--shard", f"{index}/2") for index in (1, 2)]
    return [
        the_campaign(Path(shutil.copytree(store, tmp_path / f"shard{index}", symlinks=True)))
        for index, store in enumerate(stores)
    ]


def contents(directories):
    return {path: path.read_bytes() for root in directories for path in root.rglob("*") if path.is_file()}


@pytest.mark.local
def test_a_merge_on_a_full_disk_leaves_all_or_nothing(splitbrain, shards, small_store, tmp_path):
    before = contents(shards)
    for kilobytes in range(4, 2000, 12):
        small_store(f"size={kilobytes}k")
        code, _, err = splitbrain("merge", *shards)
        if code == 0:
            break
        assert (code, err.count("\n"), os.listdir(tmp_path / "store")) == (2, 1, []), err
        assert "No space left on device" in err
        assert splitbrain("campaign", "--resume", "--gate")[0] == 254
    assert kilobytes > 4
    assert splitbrain("gate", "campaign")[0] == 0
    assert contents(shards) == before


@pytest.mark.slow
def test_an_interrupted_merge_leaves_nothing(splitbrain, shards, tmp_path, monkeypatch):
    def interrupted(*arguments):
        raise KeyboardInterrupt

    monkeypatch.setattr(merge, "summarise", interrupted)
    assert splitbrain("merge", *shards)[0] == 130
    assert os.listdir(tmp_path / "store") == []


@pytest.mark.slow
@pytest.mark.parametrize("command", ["merge", "prune"])
def test_a_killed_merge_leaves_no_campaign_and_its_copies_are_removed_later(splitbrain, shards, tmp_path, command):
    program = "import os; from splitbrain.harness import cli; from splitbrain.harness.campaign import merge\n"
    program += "merge.summarise = lambda *_: os.kill(os.getpid(), 9); cli.main()"
    killed = subprocess.run([sys.executable, "-c", program, "merge", *shards], timeout=DEADLINE_S, check=False)
    assert killed.returncode == -signal.SIGKILL
    (draft,) = (tmp_path / "store").iterdir()
    assert splitbrain("gate", "campaign")[0] == splitbrain("campaign", "--resume", "--gate")[0] == 254
    words = [command, *(shards if command == "merge" else ("--days", 9))]
    with CampaignDirectory(draft.parent, draft).hold_lock():
        assert splitbrain(*words)[0] == 0
    assert draft.exists(), "a merge that is still running keeps its copies"
    assert splitbrain(*words)[0] == 0
    assert not draft.exists()


@pytest.mark.integration
@pytest.mark.parametrize("gap", ["a shard is missing", "a shard was killed", "an earlier version broke off"])
def test_the_gaps_of_a_merged_campaign_are_not_filled_by_new_runs(splitbrain, shards, gap):
    if gap == "a shard was killed":
        forget_ending(shards[1] / "000-2")
    merged = Path(summary(splitbrain("merge", *shards[: 1 if "missing" in gap else 2], "--json")[1])["campaign"])
    if gap == "an earlier version broke off":
        shutil.rmtree(merged / "000-2")
        (merged / "summary.json").unlink()
        assert "merge its shards again" in splitbrain("gate", "campaign")[2]
    for words in ((), (merged,)):
        code, _, err = splitbrain("campaign", *words, "--resume", "--gate")
        assert code == 254
        assert "merge its shards again" in err


@pytest.mark.integration
def test_a_tolerated_crash_does_not_replace_a_lost_violation_of_the_same_run(splitbrain, shards, tmp_path):
    twin = Path(shutil.copytree(shards[1], tmp_path / "twin" / shards[1].name, symlinks=True))
    for shard, reason in ((shards[1], "Segmentation fault"), (twin, RESULTS_LOST)):
        run = shard / "000-2"
        forget_ending(run)
        process_exit = exits.ProcessExit("crash", 1.0, reason, may_have_lost_violation=shard is twin)
        exits.record_exit(shard.parent, run, load_assignment(run), process_exit)
        write_summary(CampaignDirectory(shard.parent, shard))
    splitbrain("merge", *shards, twin)
    code, out, _ = splitbrain("gate", "campaign", "--max-unknown", 1)
    assert code == 2
    assert RESULTS_LOST in out


@pytest.mark.integration
def test_one_failure_does_not_hide_another_of_the_same_run(splitbrain, campaign_of, tmp_path):
    first = campaign_of(*BROKEN, "--seeds", f"{SEEN_BROKEN}..{SEEN_BROKEN}")
    assert summary(splitbrain("merge", first, first, "--store", "same", "--json")[1])["missing"] == []
    twin = Path(shutil.copytree(first, tmp_path / "twin" / first.name, symlinks=True))
    file = twin / f"000-{SEEN_BROKEN}" / "results.json"
    results = json.loads(file.read_text())
    results["checks"]["exits"] = {"verdict": "invalid", "reason": "n1 crashed"}
    file.write_text(json.dumps(results))
    (line,) = summary(splitbrain("merge", first, twin, "--store", "both", "--json")[1])["missing"]
    assert "another failure" in line
