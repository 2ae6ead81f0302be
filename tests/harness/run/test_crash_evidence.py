"""A failed run keeps the disk at the crashes that preceded the failure, and a valid one keeps nothing."""

import json
import math
import tarfile
from pathlib import Path

import pytest

from splitbrain.harness.environments.crash_recorder import Crash, FileOperation
from splitbrain.harness.stored_runs.crash_files import locate_archive, read_crashes
from splitbrain.harness.timeline.crash_choice import choose_crashes
from splitbrain.harness.timeline.excerpt import merge_timeline
from support.machines.compose import find_shell_image
from support.plugins.layers import require_layers
from support.processes.local_commands import run_command
from support.toys import crashing_store

UNDATED = [(math.inf, math.inf)]


def crash(number, **fields):
    return Crash(node="n1", number=number, began=number - 1, time=number, **fields)


def test_the_first_crash_of_a_counterexample_and_the_last_before_its_end_are_chosen():
    chosen = choose_crashes([crash(number) for number in range(1, 21)], [(4.5, 15.5)], served_s=30)
    assert [(each.number, each.left_out) for each in chosen] == [(5, 11), (13, 11), (14, 11), (15, 11)]


def test_failed_starts_do_not_displace_their_cause():
    crashes = [crash(1), *(crash(number, has_exited=True) for number in range(2, 9))]
    assert [each.number for each in choose_crashes(crashes, UNDATED, served_s=0.5)] == [1]
    crashes[1] = crash(2, has_exited=True, operations=[FileOperation(1.5, "write", "log", "EIO", "failed")])
    assert [each.number for each in choose_crashes(crashes, UNDATED, served_s=0.5)] == [1, 2]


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
