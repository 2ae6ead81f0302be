"""Runs on dask.distributed: the same verdicts as on one machine, also when a worker is killed in the middle."""

from __future__ import annotations

import errno
import fcntl
import json
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from importlib.util import find_spec
from pathlib import Path
from types import SimpleNamespace

import pytest

from splitbrain.harness.campaign.pools.exits import LostViolationError
from splitbrain.harness.campaign.pools.local import RunLimits, Task
from splitbrain.harness.stored_runs.files import Assignment, load_row
from splitbrain.harness.stored_runs.jobs import Cell
from support import SUPPORT
from support.processes.local_commands import run_command
from support.processes.scratch import abandon
from support.processes.waiting import eventually
from support.runs.campaigns import BROKEN, SEEN_BROKEN, SHORT, Rows, started, summary, the_campaign
from support.toys.single_server import SERVER

# Importing it takes half a second, and every process of tests imports this file.
pytestmark = pytest.mark.skipif(
    find_spec("distributed") is None, reason="dask.distributed is not installed: pip install distributed"
)

DEADLINE_S = 120.0

HELD_WORKLOAD = """
import fcntl, os, pathlib
from splitbrain.harness.workloads import WORKLOADS

class Held(WORKLOADS["cas-register"]):
    def keys(self, *arguments):
        here = pathlib.Path(__file__).parent
        (here / f"held-{os.getpid()}").touch()
        with (here / "gate").open() as gate:
            fcntl.flock(gate, fcntl.LOCK_SH)
        return super().keys(*arguments)
"""


def daemon(log: Path, *words: object) -> subprocess.Popen[bytes]:
    """A scheduler or a worker of dask."""
    command = [sys.executable, "-m", "distributed.cli.dask_" + str(words[0]), *map(str, words[1:])]
    with log.open("ab") as file:
        return subprocess.Popen(command, stdout=file, stderr=file, cwd=log.parent, env={**os.environ})


@pytest.fixture
def cluster(tmp_path) -> Iterator[tuple[str, list[subprocess.Popen[bytes]]]]:
    """The address of a scheduler, and the processes of it and its two workers."""
    log, described = tmp_path / "dask.log", tmp_path / "scheduler.json"
    processes = [
        daemon(log, "scheduler", "--host", "127.0.0.1", "--port", "0", "--no-dashboard", "--scheduler-file", described)
    ]
    try:
        eventually(f"a scheduler, see {log}", lambda: described.exists() and described.read_text(), DEADLINE_S)
        address = json.loads(described.read_text())["address"]
        for name in ("a", "b"):
            words = ("--nthreads", "1", "--no-nanny", "--no-dashboard", "--name", name, "--local-directory", tmp_path)
            processes.append(daemon(log, "worker", address, *words))
        eventually(f"two workers, see {log}", lambda: log.read_text().count("Registered to") >= 2, DEADLINE_S)
        yield address, processes
    finally:
        for process in processes:
            process.kill()
            process.wait(DEADLINE_S)


def places(found):
    made = {(run["cell"], run["seed"]): (run["verdict"], run["signature"]) for run in found["runs"]}
    assert len(made) == len(found["runs"])
    return made


@contextmanager
def hold_runs(directory: Path) -> Iterator[list[object]]:
    """Yield the options of a campaign whose runs each create a file `held-*`, and wait until the context ends."""
    (directory / "held.py").write_text(HELD_WORKLOAD)
    with (directory / "gate").open("w") as gate:
        fcntl.flock(gate, fcntl.LOCK_EX)
        options = ["--env", "sim", "--nodes", 1, "--nemesis", "none", "--time-limit", 1, "--seeds", "1..4", "--json"]
        yield [*options, "--workload", directory / "held.py", "--store", directory / "dask"]


def wait_for_held_runs(directory: Path, campaign: subprocess.Popen[str]) -> None:
    eventually("each worker has a run", lambda: len(list(directory.glob("held-*"))) >= 2, DEADLINE_S, campaign)


@pytest.mark.slow
def test_a_stopped_campaign_collects_the_histories_of_its_workers(cluster, tmp_path):
    with hold_runs(tmp_path) as options:
        process = started("campaign", *options, "--engine", "dask", "--scheduler", cluster[0])
        wait_for_held_runs(tmp_path, process)
        process.terminate()
        _, err = process.communicate(timeout=DEADLINE_S)
    assert process.returncode == 130, err
    runs = [history.parent for history in tmp_path.glob("dask/*/0*/history.jsonl")]
    assert [load_row(run).verdict for run in runs] == ["interrupted"] * 2


@pytest.mark.slow
def test_a_worker_that_is_killed_changes_no_verdict(cluster, tmp_path):
    address, (_, *workers) = cluster
    addresses = re.findall(r"Start worker at: +(\S+)", (tmp_path / "dask.log").read_text())
    with hold_runs(tmp_path) as options:
        process = started("campaign", *options, "--engine", "dask", "--scheduler", address)
        wait_for_held_runs(tmp_path, process)
        workers[0].kill()
        assert any(worker in line for line in process.stderr for worker in addresses), "the lost worker is named"
    out, err = process.communicate(timeout=DEADLINE_S)
    assert process.returncode == 0, err
    assert sorted((seed, *end) for (_, seed), end in places(summary(out)).items()) == [
        (seed, "valid", None) for seed in range(1, 5)
    ]


@pytest.fixture
def run_on_worker(tmp_path, monkeypatch):
    """Return a function that executes one task as a worker does, and returns what the worker sends home."""
    from splitbrain.harness.campaign.pools import dask

    monkeypatch.setenv("TMPDIR", str(tmp_path))
    monkeypatch.setattr(dask, "get_worker", SimpleNamespace)
    monkeypatch.setattr(dask, "identify_code", lambda *_: set())

    def run_on_worker(row):
        def run_task(task, _):
            (task.run / "n1").mkdir()
            (task.run / "n1" / "node.log").write_text("my data is gone")
            return row

        monkeypatch.setattr(dask, "run_task", run_task)
        assignment = Assignment(campaign="c", job="j", cell=Cell(env="sim"), seed=1, attempt=1, began=0.0)
        return dask.unpack_run(dask.run_remotely(assignment, RunLimits(1.0, 256), False, b"\x80", set(), "client"))

    return run_on_worker


@pytest.mark.integration
def test_a_directory_that_cannot_be_removed_costs_no_run(run_on_worker, rows, tmp_path, monkeypatch):
    def refuse(path):
        raise OSError(errno.EBUSY, "Device or resource busy")

    abandon("splitbrain-worker-", tmp_path)
    monkeypatch.setattr("shutil.rmtree", refuse)
    assert run_on_worker(rows("valid")).row.verdict == "valid"


@pytest.mark.integration
@pytest.mark.parametrize(("topic", "keeps"), [("damage", "all"), ("leader", "results")])
def test_the_log_of_a_valid_run_comes_home_if_a_warning_cites_it(run_on_worker, rows, topic, keeps):
    returned = run_on_worker(rows("valid", warnings={topic: "in any words"}))
    assert returned.row.keeps == keeps
    assert ("n1/node.log" in returned.files) == (keeps == "all")


@pytest.mark.slow
@pytest.mark.rotated
def test_a_scheduler_that_dies_ends_the_campaign_in_one_line_and_it_can_be_resumed(cluster, tmp_path):
    address, (scheduler, *_) = cluster
    with hold_runs(tmp_path) as options:
        words = ["campaign", *options]
        process = started(*words, "--engine", "dask", "--scheduler", address)
        wait_for_held_runs(tmp_path, process)
        scheduler.kill()
    out, err = process.communicate(timeout=DEADLINE_S)
    campaign = the_campaign(tmp_path / "dask")
    assert (process.returncode, out) == (2, ""), err
    assert "Traceback" not in err, err
    assert f"to resume: splitbrain campaign {campaign} --resume" in err
    assert err.splitlines()[-1] == f"splitbrain: the scheduler at {address} is gone; nothing is proven"
    rest = started(*words, "--resume")
    found = summary(rest.communicate(timeout=DEADLINE_S)[0])
    assert found["counts"]["valid"] == len(places(found)) == 4


@pytest.mark.slow
def test_a_failure_comes_home_whole(splitbrain):
    mixed = [*BROKEN[:-1], "none,C1", "--seeds", f"{SEEN_BROKEN}..{SEEN_BROKEN}"]
    from distributed import LocalCluster

    threads = {"processes": False, "n_workers": 1, "threads_per_worker": 2, "dashboard_address": None}
    with LocalCluster(**threads, protocol="tcp", host="127.0.0.1") as cluster:
        scheduler = cluster.scheduler_address
        code, out, _ = splitbrain("campaign", *mixed, "--engine", "dask", "--scheduler", scheduler, "--json")
    assert code == 1
    for run in summary(out)["runs"]:
        directory = Path(run["run"])
        row = load_row(directory)
        assert row.verdict == run["verdict"]
        broken = run["verdict"] == "invalid"
        assert (row.keeps, (directory / "history.jsonl").exists()) == (("all", True) if broken else ("results", False))
        assert (directory / "n1" / "trace.jsonl").exists() == broken
        assert (directory / "results.json").exists()


@pytest.mark.integration
@pytest.mark.filterwarnings("ignore")
def test_where_no_scheduler_answers_it_is_one_line(splitbrain, monkeypatch):
    from splitbrain.harness.campaign.pools import dask

    monkeypatch.setattr(dask, "_CONNECT_TIMEOUT_S", 1)
    code, out, err = splitbrain(
        *("campaign", *SHORT, "--seeds", "1", "--engine", "dask", "--scheduler", "tcp://127.0.0.1:1")
    )
    assert (code, out) == (254, "")
    begun, said = err.splitlines()
    assert begun == "connecting to the scheduler at tcp://127.0.0.1:1"
    assert said.startswith("splitbrain: --scheduler tcp://127.0.0.1:1: no scheduler answers")


@pytest.mark.integration
@pytest.mark.filterwarnings("ignore")
def test_a_scheduler_without_workers_is_one_line(splitbrain, monkeypatch):
    from distributed import LocalCluster

    from splitbrain.harness.campaign.pools import dask

    monkeypatch.setattr(dask, "_CONNECT_TIMEOUT_S", 1)
    with LocalCluster(processes=False, n_workers=0, dashboard_address=None, protocol="tcp", host="127.0.0.1") as none:
        address = none.scheduler_address
        code, out, err = splitbrain("campaign", *SHORT, "--seeds", "1", "--engine", "dask", "--scheduler", address)
    assert (code, out) == (254, "")
    assert err.splitlines()[-1] == f"splitbrain: --scheduler {address}: it has no workers; start some"


def test_a_run_whose_worker_is_lost_before_its_files_are_home_is_repeated(tmp_path):
    """Then dask calls it lost until another worker has made it."""
    from splitbrain.harness.campaign.pools import dask

    assignment = Assignment(campaign="c", job="j", cell=Cell(env="sim"), seed=1, attempt=1, began=0.0)
    task = Task(store=tmp_path, run=tmp_path, assignment=assignment, limits=RunLimits(1.0, 256))
    packed = dask.pack_run(dask.RemoteRun(Rows()("valid"), {"results.json": b"{}"}))
    future = SimpleNamespace(status="lost", exception=lambda: None, result=lambda: packed)
    assert dask._fetch_run(task, future, client=None).verdict == "valid"
    assert (tmp_path / "results.json").exists()


def test_a_violation_whose_files_cannot_be_saved_at_home_is_not_repeated(tmp_path):
    from splitbrain.harness.campaign.pools import dask
    from splitbrain.harness.campaign.pools.exits import recover_killed_run
    from splitbrain.harness.run.files import violation_marker

    assignment = Assignment(campaign="c", job="j", cell=Cell(env="sim"), seed=1, attempt=1, began=0.0)
    task = Task(store=tmp_path, run=tmp_path, assignment=assignment, limits=RunLimits(1.0, 256))
    violation_marker.reserve(tmp_path)
    (tmp_path / "history.jsonl").symlink_to("/dev/full")
    packed = dask.pack_run(dask.RemoteRun(Rows()("invalid"), {"history.jsonl": b"{}", "results.json": b"{}"}))
    with pytest.raises(OSError, match="No space left"):
        dask._fetch_run(task, SimpleNamespace(exception=lambda: None, result=lambda: packed), client=None)
    assert recover_killed_run(tmp_path, tmp_path, assignment).may_hide_failure


@pytest.mark.parametrize(
    ("error", "was_lost"), [(LostViolationError("disk full"), True), (OSError("disk full"), False)]
)
def test_the_type_of_a_workers_error_says_whether_a_violation_was_lost(tmp_path, error, was_lost):
    from splitbrain.harness.campaign.pools import dask

    assignment = Assignment(campaign="c", job="j", cell=Cell(env="sim"), seed=1, attempt=1, began=0.0)
    run = tmp_path / "c" / "j"
    run.mkdir(parents=True)
    task = Task(store=tmp_path, run=run, assignment=assignment, limits=RunLimits(1.0, 256))
    dask._fetch_run(task, SimpleNamespace(exception=lambda: error), client=None)
    assert load_row(run).may_hide_failure == was_lost


PROJECT = {
    "kv.py": """
import pathlib, splitbrain, settings

HERE = pathlib.Path(__file__).parent
SCHEMA = (HERE / "schema.txt").read_text()
print("imported", end="")

class Kv(splitbrain.System):
    version = "declared"

    def files(self, node, nodes):
        return {"server.py": (HERE / "server.py").read_text()}

    def command(self, node, nodes):
        return [str(HERE / "launcher"), "server.py"]

    def client(self, node, nodes):
        import driver
""",
    "load.py": "from splitbrain.harness.workloads import WORKLOADS\nclass Load(WORKLOADS['register']): ...\n",
    **dict.fromkeys(("server.py", "settings.py", "driver.py", "schema.txt", "launcher", "client.py"), "\n"),
}


def write_project(directory: Path) -> Path:
    directory.mkdir()
    for name, text in PROJECT.items():
        (directory / name).write_text(text)
    return directory


@pytest.mark.slow
@pytest.mark.rotated
@pytest.mark.parametrize("edited", [*PROJECT, "notes.txt"])
def test_a_worker_runs_a_task_only_with_the_campaigns_files(tmp_path, monkeypatch, edited):
    from splitbrain.harness.campaign.pools import dask
    from splitbrain.harness.errors import UsageError

    cell = Cell(env="local", system="kv.py", workload="load.py", client="python3 client.py")
    monkeypatch.chdir(write_project(tmp_path / "home"))
    code = dask.identify_code.__wrapped__("c", cell)
    monkeypatch.chdir(write_project(tmp_path / "worker"))
    with Path(edited).open("a") as file:
        file.write("# edited\n")
    monkeypatch.setattr(dask, "_run_in_store", lambda *_: dask.RemoteRun(Rows()("valid"), {}))
    assignment = Assignment(campaign=tmp_path.name, job="j", cell=cell, seed=1, attempt=1, began=0.0)
    with pytest.raises(UsageError, match=edited) if edited in PROJECT else nullcontext():
        dask.run_remotely(assignment, RunLimits(1.0, 256), False, b"\x80", code, "client")


@pytest.mark.slow
@pytest.mark.rotated
def test_a_campaign_refuses_a_worker_with_another_server_and_resumes_once_that_is_fixed(cluster, tmp_path):
    adapter = (
        "import pathlib, runpy\n"
        f"class Kv(runpy.run_path({str(SUPPORT / 'toys' / 'single_server.py')!r})['SingleServer']):\n"
        "    version = 'declared'\n"
        "    def files(self, node, nodes):\n"
        "        return {'server.py': pathlib.Path('server.py').read_text()}\n"
    )
    (home := tmp_path / "home").mkdir()
    for directory in (home, tmp_path):  # the workers run in the second
        (directory / "kv.py").write_text(adapter)
        (directory / "server.py").write_text(f"{SERVER}# in {directory}")
    words = ["campaign", "--system", "kv.py", "--env", "local", "--nodes", 1, "--nemesis", "none", "--time-limit", 1]
    words += ["--seeds", "1..1", "--engine", "dask", "--scheduler", cluster[0], "--json"]
    refused = run_command(home, *words)
    assert (refused.returncode, "server.py" in refused.stderr.splitlines()[-1]) == (254, True), refused.stderr
    (home / "server.py").write_text((tmp_path / "server.py").read_text())
    resumed = run_command(home, *words, "--resume")
    assert resumed.returncode == 0, resumed.stderr
    assert summary(resumed.stdout)["counts"]["valid"] == 1
