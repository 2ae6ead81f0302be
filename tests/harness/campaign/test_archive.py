"""`--archive`: one night's record and failed runs, on which the commands work after a download."""

from __future__ import annotations

import html
import json
import re
import shlex
import shutil
import socket
import subprocess
import tarfile
from pathlib import Path

import pytest

from splitbrain.harness.campaign import archive, runner
from splitbrain.harness.campaign.warnings import WarningGroup
from splitbrain.harness.errors import EnvironmentFailure
from support.runs.campaigns import BROKEN, SEEN_BROKEN, SHORT, summary, the_campaign

pytestmark = pytest.mark.integration

MIXED = (*BROKEN[:-1], "C1,none", "--seeds", f"{SEEN_BROKEN}..{SEEN_BROKEN}", "--keep", "all")
"""One run that is invalid, and one that is valid and keeps its files."""
INVALID, VALID = f"000-{SEEN_BROKEN}", f"001-{SEEN_BROKEN}"


@pytest.fixture
def campaign(campaign_of):
    return campaign_of(*MIXED)


def list_members(path="runs.tar.gz"):
    with tarfile.open(path) as reader:
        return set(reader.getnames())


def move_to_another_machine(monkeypatch):
    """Leave nothing but the archive, and return the directory that has it."""
    shutil.rmtree("store")
    downloads = Path("downloads").absolute()
    downloads.mkdir()
    shutil.move("runs.tar.gz", downloads)
    monkeypatch.chdir(downloads)
    return downloads


def test_it_has_the_failed_runs_of_this_campaign_and_only_the_rows_of_valid_runs(splitbrain, campaign):
    shutil.copytree(campaign, campaign.with_name("earlier-20200101T000000.000Z"), symlinks=True)
    files = {str(path.relative_to(Path.cwd())) for path in (campaign / INVALID).rglob("*")}
    assert splitbrain("gate", campaign, "--archive", "runs.tar.gz")[0] == 1

    members = list_members()
    prefix = f"store/{campaign.name}/"
    assert all(name.startswith(prefix) for name in members)
    assert files <= members
    assert {name for name in members if VALID in name} == {f"{prefix}{VALID}/job.json", f"{prefix}{VALID}/row.json"}
    assert (campaign / VALID / "history.jsonl").exists()


def test_the_commands_work_after_a_download(splitbrain, campaign, monkeypatch, tmp_path):
    # The budget must cover the first simulation, which confirms the failure, also on a slow machine.
    assert splitbrain("shrink", campaign / INVALID, "--directory", campaign / INVALID / "shrunk", "--budget", 5)[0] == 0
    monkeypatch.setenv("GITHUB_ACTIONS", "true")
    monkeypatch.setenv("GITHUB_STEP_SUMMARY", str(tmp_path / "summary.md"))
    decision = summary(splitbrain("gate", campaign, "--json", "--archive", "runs.tar.gz", "--artefact", "night")[1])
    monkeypatch.delenv("GITHUB_ACTIONS")
    move_to_another_machine(monkeypatch)

    unpack, show = re.search(r"^(tar .*)\n(splitbrain .*)", (tmp_path / "summary.md").read_text(), re.M).groups()
    subprocess.run(unpack, shell=True, check=True, timeout=60)
    assert splitbrain(*shlex.split(show)[1:])[0] == 0
    assert summary(splitbrain("gate", campaign.name, "--json")[1]) | {"campaign": ""} == decision | {"campaign": ""}

    run = f"{campaign.name}/{INVALID}"
    page = html.unescape(Path("store", run, "report.html").read_text())
    assert str(campaign.parent) not in page + Path("store", run, "report.txt").read_text()
    assert splitbrain(*shlex.split(re.search(r">splitbrain (replay [^<]*)", page)[1]))[0] == 1
    assert splitbrain("replay", f"store/{run}/shrunk")[0] == 1
    for command in (["show", campaign.name], ["report", run], ["export", run, "--pytest", "test_it.py"]):
        assert splitbrain(*command)[0] == 0, command


def test_the_archives_of_shards_can_be_merged(splitbrain):
    for index in (1, 2):
        options = ("--seeds", "1..2", "--shard", f"{index}/2", "--store", "gone", "--archive", f"{index}.tgz")
        splitbrain("campaign", *SHORT, *options)
        shutil.rmtree("gone")
        Path(str(index)).mkdir()
        subprocess.run(["tar", "-xzf", f"{index}.tgz", "-C", str(index)], check=True, timeout=60)
    assert splitbrain("merge", *(the_campaign(Path(f"{index}/store")) for index in (1, 2)))[0] == 0
    assert summary(splitbrain("gate", "campaign", "--json")[1])["counts"]["valid"] == 2


def test_without_an_archive_the_summary_promises_no_runs(splitbrain, campaign, monkeypatch, tmp_path):
    monkeypatch.setenv("GITHUB_ACTIONS", "true")
    monkeypatch.setenv("GITHUB_STEP_SUMMARY", str(tmp_path / "summary.md"))
    splitbrain("gate", campaign, "--artefact", "night")
    assert not re.search(r"tar -x|splitbrain show|pages of", (tmp_path / "summary.md").read_text())


def test_a_socket_is_named_and_the_rest_is_packed(splitbrain, campaign, monkeypatch):
    (campaign / INVALID / "n1" / "10:15.log").write_text("line")
    with monkeypatch.context() as patch, socket.socket(socket.AF_UNIX) as server:
        patch.chdir(campaign / INVALID / "n1")
        server.bind("admin.sock")
    code, _, err = splitbrain("gate", campaign, "--archive", "runs.tar.gz")
    assert (code, "n1/admin.sock" in err) == (1, True)
    assert f"store/{campaign.name}/{INVALID}/n1/10:15.log" in list_members()


def test_a_valid_run_is_whole_if_the_reports_send_readers_to_its_logs(splitbrain, campaign, monkeypatch):
    fields = dict.fromkeys(WarningGroup.__struct_fields__, "") | {"may_be_damage": True}
    group = WarningGroup(**fields | {"run": f"{campaign.name}/{VALID}"})
    monkeypatch.setattr(archive, "group_warnings", lambda rows: [group])
    splitbrain("gate", campaign, "--archive", "runs.tar.gz")
    assert f"store/{campaign.name}/{VALID}/history.jsonl" in list_members()


def test_a_crashed_run_is_whole_and_the_campaign_needs_no_gate(splitbrain):
    code, _, _ = splitbrain("campaign", *SHORT, "--seeds", "1..1", "--run-wall", 0.01, "--archive", "new/runs.tgz")
    campaign = the_campaign(Path("store"))
    assert json.loads((campaign / "000-1/row.json").read_text())["verdict"] == "crash"
    assert (code, f"{campaign}/000-1/output.txt" in list_members("new/runs.tgz")) == (2, True)


@pytest.mark.parametrize(("error", "code"), [(KeyboardInterrupt(), 130), (EnvironmentFailure("disk"), 2)])
def test_a_campaign_that_ends_early_has_an_archive_of_its_runs_so_far(splitbrain, monkeypatch, error, code):
    def stop(campaign):
        raise error

    monkeypatch.setattr(runner, "write_summary", stop)
    assert splitbrain("campaign", *MIXED, "--runs", 1, "--gate", "--archive", "runs.tar.gz")[0] == code
    assert f"{the_campaign(Path('store'))}/{INVALID}/history.jsonl" in list_members()


def test_a_failure_to_write_it_changes_no_verdict(splitbrain, campaign_of, monkeypatch, tmp_path):
    monkeypatch.setenv("GITHUB_ACTIONS", "true")
    monkeypatch.setenv("GITHUB_STEP_SUMMARY", str(tmp_path / "summary.md"))
    words = ("gate", campaign_of(*SHORT, "--seeds", "1..1"), "--archive", "runs.tar.gz")
    splitbrain(*words)
    (tmp_path / "summary.md").unlink()
    monkeypatch.setattr("splitbrain.harness.campaign.tarball.open_output", lambda path: open(path / "absent", "xb"))  # noqa: SIM115
    code, _, err = splitbrain(*words)
    assert (code, "splitbrain: --archive runs.tar.gz" in err) == (0, True)
    assert not Path("runs.tar.gz").exists()
    assert "runs.tar.gz" not in (tmp_path / "summary.md").read_text()


@pytest.mark.parametrize("path", ["plan.toml", "report/runs.tar.gz", "plan.toml/runs.tar.gz", "directory.tgz"])
def test_a_bad_path_is_refused_before_any_run(splitbrain, path):
    Path("plan.toml").write_text("the user's")
    Path("directory.tgz").mkdir()
    code, out, err = splitbrain("campaign", *SHORT, "--seeds", 1, "--gate", "--to", "report", "--archive", path)
    assert (code, out, err.count("\n")) == (254, "", 1)
    assert (Path("plan.toml").read_text(), Path("store").exists()) == ("the user's", False)


def test_the_page_among_the_reports_needs_no_store(splitbrain, campaign):
    splitbrain("gate", campaign, "--report", "html", "--to", "report")
    page = Path("report/campaign.html").read_text()
    assert 'class="run invalid"' in page
    assert not re.findall(r"<a [^>]*href", page)
    assert str(campaign) not in page
