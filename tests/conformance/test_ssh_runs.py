"""Complete runs on machines reached by SSH: with faults, with failures of machines, and with bad options.

The machines are containers and the harness is a separate process: sessions are cut, servers die, packets vanish.
"""

from __future__ import annotations

import json
import os
import re
import signal
import subprocess
import sys
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from random import Random

import pytest

from splitbrain.harness.environments.base import Node
from support.machines.environment_setup import NODES
from support.machines.kill_sweep import LATEST_S, on_machines
from support.machines.machine_state import difference, look
from support.machines.sshd import (
    Machine,
    cut_sessions,
    from_outside,
    generate_key,
    hosts_option,
    start_server,
    stop_server,
    unreachable,
)
from support.processes.waiting import eventually
from support.runs.real_runs import assert_correct_under_faults

pytestmark = [pytest.mark.docker, pytest.mark.slow, pytest.mark.usefixtures("own_home")]

Machines = Mapping[Node, Machine]
LIMIT_S = 12
DEADLINE_S = 600.0
"""Only a run that hangs takes this long, whatever happens to one machine."""

POLL_S = 0.05


@pytest.fixture
def machines(machines_in_containers: Machines) -> Machines:
    return machines_in_containers


@pytest.fixture
def store(tmp_path: Path) -> Path:
    return tmp_path / "store"


def look_at_all(machines: Machines) -> dict[Node, list[str]]:
    return {
        node: look(lambda script, machine=machine: from_outside(machine, script)) for node, machine in machines.items()
    }


@pytest.fixture
def untouched(machines: Machines) -> Iterator[None]:
    """Check that each test leaves the machines as they were."""
    before = look_at_all(machines)
    yield
    after = look_at_all(machines)
    assert [f"{node}: {line}" for node in NODES for line in difference(before[node], after[node])] == []


def command(*words: str) -> list[str]:
    return [sys.executable, "-P", "-m", "splitbrain", *words]


def run_words(machines: Machines, store: Path, *more: str) -> list[str]:
    """Return the command for a run of three nodes with faults of processes, packets and clocks."""
    words = ["run", "--env", "ssh", "--hosts", hosts_option(machines), *machines["n1"].options(), "--json"]
    words += ["--nemesis", "partition,kill,pause,clock", "--interval", "2", "--time-limit", str(LIMIT_S), "--seed", "5"]
    for option in {*words} & {*more[::2]}:  # a repeated one would get a notice
        del words[words.index(option) : words.index(option) + 2]
    return [*words, "--store", str(store), *more]


def splitbrain(*words: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(command(*words), capture_output=True, text=True, timeout=DEADLINE_S, check=False)


@contextmanager
def running(machines: Machines, store: Path) -> Iterator[subprocess.Popen[str]]:
    """Provide a run that is stopped just after its first fault took effect. It ends with the context."""
    words = command(*run_words(machines, store))
    with subprocess.Popen(words, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as harness:
        try:
            eventually("a fault is in force", lambda: "believed_ms" in history(store), DEADLINE_S, harness, POLL_S)
            harness.send_signal(signal.SIGSTOP)  # so that it cannot end before a slow test has done its damage
            yield harness
        finally:
            harness.kill()


def finished(harness: subprocess.Popen[str]) -> tuple[str, str]:
    """Let the run continue to its end, and return what it printed to stdout and stderr."""
    harness.send_signal(signal.SIGCONT)
    return harness.communicate(timeout=DEADLINE_S)


def history(store: Path) -> str:
    file = store / "current" / "history.jsonl"
    return file.read_text() if file.exists() else ""


def results_of(output: str) -> tuple[dict[str, object], str]:
    """Return the results that were printed, and the reason of the recovery check."""
    printed = json.loads(output)
    return printed, printed["checks"]["recovery"]["reason"]


def undo_logs() -> list[Path]:
    return list(Path(os.environ["SPLITBRAIN_STATE"], "ledger").glob("*"))


# -- failures of machines


@pytest.mark.rotated
@pytest.mark.waits
@pytest.mark.usefixtures("untouched")
def test_a_silent_machine_ends_the_run_as_unknown(machines: Machines, store: Path) -> None:
    with running(machines, store) as harness, unreachable(machines["n3"]):
        output, notices = finished(harness)
    assert harness.returncode == 2, output + notices
    assert results_of(output)[0]["verdict"] == "unknown"
    assert "n3: " in notices
    assert splitbrain("heal").returncode == 0


@pytest.mark.rotated
@pytest.mark.usefixtures("untouched")
def test_nodes_survive_lost_connections_and_the_run_continues(machines: Machines, store: Path) -> None:
    with running(machines, store) as harness:
        with ThreadPoolExecutor() as pool:  # the harness's requests time out if it is stopped for too long
            list(pool.map(cut_sessions, machines.values()))
        output, notices = finished(harness)
    assert harness.returncode in (0, 2), output + notices
    assert_correct_under_faults(output)
    kills = sum(len(row["nodes"]) for row in json.loads(output)["faults"] if row["fault"] == "kill")
    assert boots(store) <= len(NODES) + kills, "no node began again because its connection was cut"


def boots(store: Path) -> int:
    """Return how often nodes were started, according to their traces."""
    traces = [(store / "latest" / node / "trace.jsonl").read_text() for node in NODES]
    return sum(trace.count('"kind":"boot"') for trace in traces)


@pytest.mark.rotated
@pytest.mark.waits
@pytest.mark.usefixtures("untouched")
def test_a_dead_machine_ends_the_run_and_heal_cleans_it_later(machines: Machines, store: Path) -> None:
    lost = machines["n2"]
    before = look_at_all(machines)["n2"]
    with running(machines, store) as harness:
        stop_server(lost)
        try:
            output, notices = finished(harness)
            assert harness.returncode == 2, output + notices
            results, reason = results_of(output)
            assert results["verdict"] == "unknown"
            assert re.search(rf"n2: .*no connection to root@{lost.address}:22 after .*: Connection refused", reason)
            assert f"`splitbrain heal` removes what is left on {lost.address}" in notices
            assert "Traceback" not in notices
            (undo_log,) = undo_logs()

            refused = splitbrain("heal")
            assert refused.returncode == 2, refused
            assert "not cleaned up: n2: no connection to" in refused.stdout
            assert undo_logs() == [undo_log]
        finally:
            start_server(lost)
    assert difference(before, look_at_all(machines)["n2"]) != [], "a lost machine keeps what it was given"

    healed = splitbrain("heal")
    assert healed.returncode == 0, healed
    assert re.search(r"ssh run .*, whose splitbrain process died: n2: removed /var/tmp/splitbrain-", healed.stdout)
    assert splitbrain("heal").stdout == "nothing to heal\n"
    assert undo_logs() == []


@pytest.mark.usefixtures("untouched")
def test_an_unreachable_machine_is_reported_in_one_line(machines: Machines, store: Path) -> None:
    hosts = hosts_option(machines).replace(f"{machines['n3'].address}", f"{machines['n3'].address}:1")
    done = splitbrain(*run_words(machines, store, "--hosts", hosts))
    assert done.returncode == 2, done
    assert f"n3: no connection to root@{machines['n3'].address}:1 after 6 attempts: Connection refused" in done.stdout
    assert done.stderr.count("\n") == 1, "the run has begun, and that is all"
    assert undo_logs() == []


@pytest.mark.rotated
@pytest.mark.usefixtures("untouched")
@pytest.mark.parametrize("seed", [1, 2, 3])
def test_heal_cleans_machines_after_a_killed_harness(machines: Machines, tmp_path: Path, seed: int) -> None:
    told, left = on_machines(machines, tmp_path).kill_once(Random(seed).uniform(0.2, LATEST_S), seed)
    assert left == [], told


# -- whole runs


@pytest.mark.usefixtures("untouched")
@pytest.mark.parametrize("user", ["root", pytest.param("admin", marks=pytest.mark.release)])
def test_a_correct_cluster_passes_under_faults_and_leaves_nothing(machines: Machines, store: Path, user: str) -> None:
    longer = ("--time-limit", "20")  # enough for every fault even on a busy machine
    done = splitbrain(*run_words(machines, store, "--hosts", hosts_option(machines, user), *longer))
    assert done.returncode in (0, 2), done
    assert_correct_under_faults(done.stdout)
    results, _ = results_of(done.stdout)
    faults = results["faults"]
    assert isinstance(faults, list)
    assert {row["fault"] for row in faults} == {"partition", "kill", "pause", "clock"}
    run = Path(str(results["run"]))
    assert {file.name for node in NODES for file in (run / node).iterdir()} == {
        "node.log",
        "trace.jsonl",
        "log-times.json",
    }
    assert undo_logs() == []


# -- bad options


def refusal(machines: Machines, store: Path, *more: str) -> str:
    """Return the error of a run that cannot start: one line after the header. Nothing may be left of it."""
    done = splitbrain(*run_words(machines, store, *more))
    assert done.returncode == 254, done
    assert done.stdout == ""
    begun, said = done.stderr.splitlines()
    assert begun.startswith("cas-register-ssh, seed 5:")
    assert undo_logs() == []
    return said


@pytest.mark.usefixtures("untouched")
def test_an_unknown_host_key_is_reported_with_the_options(machines: Machines, store: Path, tmp_path: Path) -> None:
    (tmp_path / "nobody").touch()
    said = refusal(machines, store, "--known-hosts", str(tmp_path / "nobody"))
    assert "unknown host key" in said
    assert "--known-hosts FILE" in said
    assert "--accept-unknown-hosts" in said


@pytest.mark.usefixtures("untouched")
def test_a_refused_key_is_reported_with_the_option(machines: Machines, store: Path, tmp_path: Path) -> None:
    generate_key(tmp_path / "stranger")
    said = refusal(machines, store, "--identity", str(tmp_path / "stranger"))
    assert re.search(r"root@.* accepts none of our keys .*: choose a key with --identity FILE", said)


@pytest.mark.usefixtures("untouched")
def test_a_sudo_that_needs_a_password_is_reported_with_a_remedy(machines: Machines, store: Path) -> None:
    said = refusal(machines, store, "--hosts", hosts_option(machines, "guest"))
    assert "guest is not root" in said
    assert "allow it without a password, or log in as root" in said


@pytest.mark.usefixtures("untouched")
def test_an_unsuitable_python_is_reported(machines: Machines, store: Path) -> None:
    python = from_outside(machines["n2"], "command -v python3").strip()
    from_outside(machines["n2"], f"mv {python} {python}.away")
    try:
        said = refusal(machines, store)
    finally:
        from_outside(machines["n2"], f"mv {python}.away {python}")
    assert "n2: needs python3 3.11 or newer, but has none: install the package python3" in said
