"""The databases that are built in, against the real programs: strict settings hold, and weak ones are caught."""

from __future__ import annotations

import json
import re
import subprocess
from pathlib import Path

import pytest

from splitbrain.harness.environments.local import namespaces
from splitbrain.harness.systems import SYSTEMS
from support.plugins.sweeps import sweep
from support.processes.preloaded import run_forked
from support.runs.real_runs import assert_correct_under_faults

DATABASES = {
    "etcd": "/usr/bin/etcd",
    "redis": "/usr/bin/redis-server",
    "postgresql": "/usr/bin/pg_ctlcluster",
    "zookeeper": "/usr/share/java/zookeeper.jar",
    "nats": "/usr/sbin/nats-server",
}
"""A file that each installs."""
WORKAROUNDS = {"zookeeper": ["--tuning", "rejoin=snapshot"]}
"""ZooKeeper 3.8.0 really loses writes in a few runs of a hundred: see docs/bugs-found.md."""
STALE = ["--nemesis", "partition:interval=3,packets:delay:interval=3"]
LOST = ["--workload", "set", "--scenario", str(Path(__file__).with_name("isolated_leader.toml"))]
"""Options with which clients meet a stale copy, or miss what a new leader never had."""
UNTIL_CAUGHT = ["--fail-fast", "--time-limit", "120", "--seed", "2"]
PATIENT = ["--operation-timeout", "15"]
"""For runs in which no fault blocks a client. On a busy machine, a commit may take longer than the default second."""
WEAK = [
    ("etcd", "reads=serializable", STALE),
    ("redis", "reads=replica", STALE),
    ("redis", "failover=sentinel", LOST),
    ("postgresql", "reads=standby", STALE),
    ("zookeeper", "reads=local", STALE),
    ("nats", "reads=direct", STALE),
]


def start(system, env, directory, *options):
    """Return the completed process of a run of three nodes."""
    reason = namespaces.why_unavailable() if env == "local" else None
    if env == "local" and not Path(DATABASES[system]).exists():
        reason = f"{DATABASES[system]} is not installed"
    if reason is not None:
        pytest.skip(reason)
    command = ["run", "--system", system, "--env", env, "--nodes", "3", "--directory", str(directory), *options]
    # The first run in Docker builds an image with the database, which takes minutes on a busy machine.
    return run_forked(*command, timeout=680)


def run(system, env, directory, *options):
    """Return the results of a run of three nodes."""
    done = start(system, env, directory, *options)
    assert done.returncode in (0, 1), done.stdout + done.stderr
    return json.loads((directory / "results.json").read_text())


@pytest.mark.slow
@pytest.mark.parametrize("system", sweep(["redis", "etcd", "postgresql", "zookeeper", "nats"], few=1))
def test_a_database_holds_in_a_partition(system, tmp_path):
    options = ["--nemesis", "partition", "--interval", "1", "--time-limit", "4", *WORKAROUNDS.get(system, ())]
    results = run(system, "local", tmp_path / "run", *options)
    assert results["verdict"] == "valid", results["reason"]
    assert results["operations"]["ok"] > 50
    assert list(results["programs"]) == ["n1", "n2", "n3"]
    for program in results["programs"].values():
        assert Path(program["path"]).name == SYSTEMS[system].program_name
        assert Path(program["path"]).is_file()
        assert re.fullmatch(r"\d+(\.\d+)+", program["version"])
        assert program["version"] == results["system_version"]


@pytest.mark.slow
@pytest.mark.rotated
def test_etcd_has_the_faults_of_its_jepsen_suite(tmp_path):
    faults = ["membership", "transfer", "compact", "defrag", "shutdown"]
    options = ["--nemesis", ",".join(faults), "--interval", "3", "--time-limit", "30", "--seed", "1"]
    results = run("etcd", "local", tmp_path / "run", *options)
    assert results["verdict"] == "valid", results["reason"]
    assert {fault["fault"] for fault in results["faults"]} == set(faults)
    assert any("added" in fault["evidence"] for fault in results["faults"])


@pytest.mark.slow
def test_an_etcd_node_that_refuses_to_start_is_replaced(tmp_path):
    options = ["--nemesis", "damage:delete:file=member/wal/*.wal", "--interval", "2", "--time-limit", "8"]
    results = run("etcd", "local", tmp_path / "run", *options)
    assert results["verdict"] == "valid", results["reason"]
    assert "replaced" in results["faults"][0]["evidence"]


@pytest.mark.slow
def test_a_stream_of_nats_is_a_log_in_a_partition(tmp_path):
    options = ["--workload", "log", "--nemesis", "partition", "--interval", "1", "--time-limit", "4"]
    results = run("nats", "local", tmp_path / "run", *options)
    assert results["verdict"] == "valid", results["reason"]
    assert results["operations"]["ok"] > 50


@pytest.mark.slow
@pytest.mark.parametrize(
    ("env", "system"),
    [("local", "redis"), pytest.param("docker", "postgresql", marks=[pytest.mark.slow, pytest.mark.docker])],
)
def test_libfaketime_shifts_the_clock_of_a_database(env, system, tmp_path):
    options = ["--clock", "libfaketime", "--nemesis", "clock:offset=3600s", "--interval", "2", "--time-limit", "3"]
    results = run(system, env, tmp_path / "run", *options, *PATIENT)
    assert results["verdict"] == "valid", results["reason"]
    off_ms = [off for fault in results["faults"] for off in fault["evidence"]["off_ms"].values()]
    assert off_ms == pytest.approx([3_600_000] * len(off_ms), rel=0.05)


@pytest.mark.slow
def test_libfaketime_refuses_a_go_program_with_the_reason(tmp_path):
    done = start("etcd", "local", tmp_path / "run", "--clock", "libfaketime", "--nemesis", "clock")
    assert done.returncode == 254
    assert "clock:interval=5: not possible: n1: the program is written in Go" in done.stderr


@pytest.mark.slow
@pytest.mark.docker
@pytest.mark.rotated
@pytest.mark.waits
@pytest.mark.parametrize("system", DATABASES)
def test_a_database_holds_under_all_faults_in_containers(system, tmp_path):
    options = ["--nemesis", "partition,kill,pause,packets", "--time-limit", "20", *WORKAROUNDS.get(system, ())]
    done = start(system, "docker", tmp_path / "run", *options, "--seed", "1")
    assert done.returncode in (0, 2), done.stdout + done.stderr
    assert_correct_under_faults((tmp_path / "run" / "results.json").read_text())


@pytest.mark.slow
@pytest.mark.rotated
@pytest.mark.parametrize(("system", "tuning", "options"), WEAK)
def test_a_weak_setting_is_caught(system, tuning, options, tmp_path):
    results = run(system, "local", tmp_path / "run", "--tuning", tuning, *options, *UNTIL_CAUGHT)
    assert results["verdict"] == "invalid", results["reason"]


@pytest.mark.slow
@pytest.mark.parametrize(("tuning", "sent"), [([], "diff"), (WORKAROUNDS["zookeeper"], "snapshot")])
def test_zookeeper_sends_snapshots_to_followers_only_on_request(tuning, sent, tmp_path):
    start("zookeeper", "local", tmp_path / "run", "--nemesis", "none", "--time-limit", "1", *tuning)
    logs = "".join(path.read_text() for path in tmp_path.glob("run/n*/node.log"))
    assert f"Getting a {sent} from" in logs
    assert ("Getting a diff" in logs) == (sent == "diff")


@pytest.mark.slow
def test_the_compare_and_set_of_nats_2_9_10_is_caught(tmp_path):
    program = DATABASES["nats"]
    if not Path(program).exists() or b"v2.9.10" not in subprocess.check_output([program, "-v"], timeout=60):
        pytest.skip("NATS 2.9.10 is not installed")
    results = run("nats", "local", tmp_path / "run", "--workload", "cas-register", "--nemesis", "none", *UNTIL_CAUGHT)
    assert results["verdict"] == "invalid", results["reason"]
