"""A failed run keeps the disk at the crashes that preceded the failure, and a valid one keeps nothing."""

import asyncio
import json
import math
import re
import tarfile
from pathlib import Path
from unittest.mock import AsyncMock

import msgspec
import pytest

from splitbrain.harness.environments.crash_recorder import Crash, CrashRecorder, FileOperation, NodeState
from splitbrain.harness.nemesis.impact import FaultRow
from splitbrain.harness.stored_runs.crash_files import locate_archive, read_crashes
from splitbrain.harness.stored_runs.run import SavedResults
from splitbrain.harness.timeline.crash_choice import (
    ViolationTimes,
    choose_crashes,
    choose_reported_crashes,
    find_violation_times,
)
from splitbrain.harness.timeline.excerpt import merge_timeline
from support.machines.compose import find_shell_image
from support.plugins.layers import require_layers
from support.processes.local_commands import run_command
from support.runs import bug_reports
from support.toys import crashing_store

UNDATED = ViolationTimes()
SERVED_S = {"n1": math.inf, "n2": math.inf}
FAULTS = {
    "kill": {"fault": "kill"},
    "power": {"fault": "disk", "evidence": {"lost": {"n1": {"bytes": 1}}}},
    "damage": {"fault": "damage"},
    "closing": {"fault": "restart", "is_closing": True},
}


def crash(number, node="n1", **fields):
    return Crash(node=node, number=number, began=number - 1, time=number, **fields)


def play(story):
    """Return the crashes, the faults and the calls of a story. Crash N ends at N seconds."""
    crashes, faults, calls_s = [], [], []
    for word in story.split():
        number = len(crashes) + 1
        if word in FAULTS:
            crashes.append(crash(number))
            faults.append(
                FaultRow(asked="", resolved="", nodes=("n1",), begin=number - 0.1, end=number, **FAULTS[word])
            )
        else:
            calls_s.append(number - 0.5)
    return crashes, faults, calls_s


def build_results(faults, calls_s):
    window = [{"text": "", "process": 0, "call_time": call_s * 1e9} for call_s in calls_s]
    check = {"verdict": "invalid", "reason": "", "violation": {"window": window}}
    stored = {"verdict": "invalid", "reason": "", "checks": {"check": check}, "faults": faults}
    return msgspec.json.decode(msgspec.json.encode(stored), type=SavedResults)


@pytest.mark.parametrize(
    ("story", "suspects"),
    [
        ("write kill power kill power power power closing closing closing read", [2, 1, 7]),
        ("kill write kill kill kill kill kill read kill", [2]),
        ("write kill kill write kill kill kill kill kill read", [1, 3]),
        ("damage kill kill kill kill read closing closing closing closing read", [5, 1, 6]),
        ("kill damage closing closing closing closing", [2, 1, 6]),
        ("power kill", [2, 1]),
        ("write closing closing read", [1]),
    ],
)
def test_later_crashes_displace_no_suspect_from_the_run_or_its_reports(story, suspects):
    crashes, faults, calls_s = play(story)
    results = build_results(faults, calls_s)
    kept = choose_crashes(crashes, faults, [find_violation_times(results, "check")], SERVED_S)
    assert [each.number for each in kept[: len(suspects)]] == suspects, "they get the room first"
    assert [each.number for each in choose_reported_crashes(kept, results, "check")] == suspects


def test_the_last_crashes_of_each_node_are_kept_and_the_others_are_counted():
    crashes = [*(crash(number) for number in range(1, 21)), crash(1, "n2")]
    chosen = choose_crashes(crashes, [], [ViolationTimes([4.5], 15.5)], SERVED_S)
    kept = sorted((each.node, each.number, each.left_out) for each in chosen)
    assert kept == [("n1", 5, 11), ("n1", 13, 11), ("n1", 14, 11), ("n1", 15, 11), ("n2", 1, 0)]


def test_failed_starts_do_not_displace_their_cause():
    crashes = [crash(1), *(crash(number, has_exited=True) for number in range(2, 9))]
    assert [each.number for each in choose_crashes(crashes, [], [UNDATED], {"n1": 0.5})] == [1]
    crashes[1] = crash(2, has_exited=True, operations=[FileOperation(1.5, "write", "log", "EIO", "failed")])
    assert [each.number for each in choose_crashes(crashes, [], [UNDATED], {"n1": 0.5})] == [1, 2]


def test_an_early_crash_of_a_long_run_is_remembered_without_its_operations():
    save = AsyncMock(return_value={"operations": [(0, "write", "log", "", "lost")]})
    recorder = CrashRecorder(lambda: 0, AsyncMock(return_value=NodeState(False, 0, False)), save, AsyncMock())

    async def restart():
        for _ in range(500):
            await recorder.record("n1")

    asyncio.run(restart())
    first, *_, last = recorder.crashes["n1"]
    assert (first.number, len(first.operations), first.earlier_operations, first.no_data) == (1, 0, 1, None)
    assert (last.number, len(last.operations)) == (499, 1)


def run(tmp_path, bug, steps, *options):
    require_layers("disk")
    (tmp_path / "steps.toml").write_text(f"steps = {json.dumps(['wait up to 20s for an update', *steps])}")
    common = f"--env local --nodes 1 --tuning bug={bug} --time-limit 0.1 --seed 1 --recovery-timeout 3 --directory run"
    done = run_command(
        tmp_path, "run", "--system", crashing_store.__file__, "--scenario", "steps.toml", *common.split(), *options
    )
    return done, read_crashes(tmp_path / "run")


POWER = ["wait up to 20s for any to reach /after syncdir.*rename snapshot/", "start disk:lose on source", "stop disk"]


@pytest.mark.integration
def test_a_power_failure_shows_the_lost_write_before_the_durable_rename(tmp_path):
    done, [saved] = run(tmp_path, "rename", POWER)
    assert done.returncode == 1, done.stdout
    last = [(each.call, each.outcome) for each in saved.operations if "snapshot" in each.path][-3:]
    assert last == [("create", "durable"), ("write", "lost"), ("rename", "durable")]
    with tarfile.open(locate_archive(tmp_path / "run", saved)) as archive:
        assert 0 in [member.size for member in archive if "snapshot" in member.name]
    assert "<mark>" in (tmp_path / "run" / "report.html").read_text().partition('class="operations"')[2]


@pytest.mark.integration
def test_every_report_leads_with_the_power_failure_that_lost_a_write_among_harmless_kills(tmp_path):
    """The store never syncs, and the preloaded keys are read only at the end."""
    require_layers("disk")
    system = bug_reports.subclass(tmp_path, 'settings = {"bug": ("none",)}')
    kill = ["start kill on all", "stop kill"]
    steps = ["wait up to 30s for an update", *kill, "start disk:lose on all", "stop disk", *kill * 3]
    options = "--workload register --preload 20 --concurrency 1 --rate 2"
    screen = bug_reports.fail(tmp_path, options, steps, system)
    bug_reports.assert_reproduced(tmp_path, system=system)

    page = (tmp_path / "run" / "report.html").read_text()
    readme = (tmp_path / "report" / "README.md").read_text()
    script = (tmp_path / "report" / "reproduce.sh").read_text()
    for text in (screen, page.partition("<details open>")[2], readme.partition("## The disk")[2], script):
        assert re.findall(r"crash-(\d+)\.tar\.gz", text)[0] == "2"


@pytest.mark.slow
@pytest.mark.parametrize(("bug", "options", "code"), [("none", (), 0), ("rename", ("--drop-data",), 1)])
def test_no_data_stays_if_the_run_is_valid_or_the_user_wants_none(tmp_path, bug, options, code):
    done, crashes = run(tmp_path, bug, POWER, *options)
    assert done.returncode == code, done.stdout
    assert [bool(each.no_data and each.operations) for each in crashes] == [True] * code
    assert not [path for path in (tmp_path / "run").rglob("*") if ".tar" in path.name or path.name.startswith(".")]


@pytest.mark.docker
@pytest.mark.rotated
def test_the_crash_and_the_times_of_a_container_are_fetched(tmp_path):
    image = f"""
class Contained(CrashingStore):
    image = {find_shell_image()!r}

    def command(self, node, nodes):
        return ["sh", "-c", 'echo hello; exec "$@"', "sh", *super().command(node, nodes)]
"""
    (tmp_path / "contained.py").write_text(Path(crashing_store.__file__).read_text() + image)
    done, [saved] = run(tmp_path, "rename", POWER, "--system", "contained.py:Contained", "--env", "docker")
    assert done.returncode == 1, done.stdout
    assert tarfile.is_tarfile(locate_archive(tmp_path / "run", saved))
    first, second = (entry.time_s for entry in merge_timeline(tmp_path / "run") if entry.text == "n1: hello")
    assert saved.began < first < saved.operations[-1].time < saved.time < second


@pytest.mark.slow
def test_a_damaged_file_is_kept_as_the_node_found_it(tmp_path):
    tolerant = Path(crashing_store.__file__).read_text() + "CrashingStore.tolerated_faults = ('damage',)\n"
    (tmp_path / "tolerant.py").write_text(tolerant)
    steps = ["wait 300ms", "start damage:delete:file=log.* on n1", "stop damage"]
    done, [saved] = run(tmp_path, "none,entries=100000", steps, "--system", "tolerant.py")
    assert done.returncode == 1, done.stdout
    with tarfile.open(locate_archive(tmp_path / "run", saved)) as archive:
        assert not [name for name in archive.getnames() if "log" in name]
    assert list((tmp_path / "run" / "n1" / "data").glob("log.*")), "recovery has created it again"
