"""`reproduce.sh` on the reader's machine: without namespaces, with other variables, and beside other programs."""

import json
import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from splitbrain.harness.report.bug.verification import verify
from support.processes.waiting import eventually
from support.runs.bug_reports import assert_reproduced, export, fail, follow, list_processes_in, restart, subclass

PATH = os.pathsep.join([os.path.dirname(sys.executable), os.environ["PATH"], "/usr/sbin"])
DAEMONS = "timeout 600 sleep 600 & setsid sleep 600 & (env -i setsid sh -c 'sleep 600 &' &); touch up"
FAILS_ON_RESTART = """
from splitbrain.harness.systems.builtin.{module} import {name}

class Own({name}):
    fatal_log_patterns = ("FATAL restarted",)

    def command(self, node, nodes):
        announce = '[ ! -e started ] || echo FATAL restarted; touch started; exec "$@"'
        return ["sh", "-c", announce, "sh", *super().command(node, nodes)]
"""


def rotate(*values):
    return pytest.param(*values, marks=pytest.mark.rotated)


def forbid_namespaces(directory):
    """Return a `PATH` on which `unshare` fails, as it does for an ordinary user of Ubuntu 24.04."""
    (directory / "bin").mkdir(exist_ok=True)
    (directory / "bin/unshare").write_text("#!/bin/sh\nexit 1\n")
    (directory / "bin/unshare").chmod(0o755)
    return os.pathsep.join([str(directory / "bin"), PATH])


def export_with_setup(directory, command):
    body = f"def setup_commands(self, node, nodes): return [*super().setup_commands(node, nodes), {command}]"
    export(directory, system=subclass(directory, body))


def forget_addresses(directory):
    """Let the run's data name no address, so that the lone node of the report gets 127.0.0.1."""
    for path in directory.glob("run/n1/crash-*.json"):
        path.write_text(json.dumps({**json.loads(path.read_text()), "addresses": {"n1": "10.0.9.9"}}))


@pytest.fixture(scope="module")
def lost_write(tmp_path_factory):
    directory = tmp_path_factory.mktemp("lost")
    fail(directory, "--workload register")
    return directory


@pytest.fixture
def copy(lost_write, tmp_path):
    return Path(shutil.copytree(lost_write, tmp_path / "copy", symlinks=True))


@pytest.mark.integration
def test_without_namespaces_nothing_is_started(copy):
    export_with_setup(copy, f"['touch', {str(copy / 'ran')!r}]")
    done = follow(copy / "report", PATH=forbid_namespaces(copy))
    assert (done.returncode, "namespaces" in done.stdout, (copy / "ran").exists()) == (2, True, False)


@pytest.mark.integration
def test_a_node_gets_only_the_basic_variables_and_those_that_the_reader_names(copy):
    export_with_setup(copy, repr(f"env >{copy / 'variables'}"))
    variables = {"KV_WAL_DIR": "/home/reader", "RUST_LOG": "info", "TZ": "UTC", "SPLITBRAIN_PASS_ENV": "A,RUST_*"}
    assert follow(copy / "report", **variables).returncode == 1
    names = {line.partition("=")[0] for line in (copy / "variables").read_text().splitlines()}
    assert names & variables.keys() == {"RUST_LOG", "TZ"}


@pytest.mark.slow
def test_a_node_gets_the_variables_that_were_passed_in_the_run_and_no_others(tmp_path, monkeypatch):
    for name, value in {"SPLITBRAIN_PASS_ENV": "KV_MODE", "KV_MODE": "fast", "KV_WAL": "elsewhere"}.items():
        monkeypatch.setenv(name, value)
    fail(tmp_path, "--workload register")
    export_with_setup(tmp_path, repr(f'echo "$KV_WAL" >{tmp_path}/seen; env | grep ^KV_ >>{tmp_path}/seen'))
    assert follow(tmp_path / "report").returncode == 1
    assert (tmp_path / "seen").read_text().split() == ["KV_MODE=fast"]


@pytest.mark.slow
@pytest.mark.parametrize("ending", [None, signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGKILL])
def test_daemons_of_the_set_up_are_stopped_and_the_reader_s_processes_are_not(copy, ending):
    scratch = copy / "scratch"
    scratch.mkdir()
    variables = {"PATH": PATH, "TMPDIR": str(scratch)}
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as bystander:
        export_with_setup(copy, repr(f"kill -9 {bystander.pid}; {DAEMONS}" + ("; sleep 600" if ending else "")))
        with subprocess.Popen(["env", "--default-signal", copy / "report/reproduce.sh"], env=variables) as script:
            if ending:
                eventually("the daemons run", lambda: list(scratch.glob("*/n1/up")), 30)
                script.send_signal(ending)
            assert script.wait(60) == {None: 1, signal.SIGKILL: -signal.SIGKILL}.get(ending, 2)
        if ending == signal.SIGKILL:
            eventually("all processes have ended", lambda: not list_processes_in(scratch), 30)
        assert (list_processes_in(scratch), bystander.poll()) == ([], None)


@pytest.mark.slow
def test_a_lone_node_gets_a_private_network_without_iproute2(copy):
    forget_addresses(copy)
    export(copy)
    path = forbid_namespaces(copy)
    (copy / "bin/unshare").rename(copy / "bin/ip")
    done = follow(copy / "report", PATH=path)
    assert (done.returncode, done.stdout.splitlines()[0]) == (1, "Network: private")


@pytest.mark.slow
def test_only_the_adapter_s_proxy_variables_reach_a_node_and_none_reach_a_client(copy):
    methods = [
        "def variables(self, node, nodes): return {'ftp_proxy': 'own'}",
        "def setup_commands(self, node, nodes):",
        "    return [*super().setup_commands(node, nodes), '[ \"$(env | grep -i _proxy=)\" = ftp_proxy=own ]']",
        "def client(self, node, nodes):",
        "    assert not __import__('urllib.request').request.getproxies_environment()",
        "    return super().client(node, nodes)",
    ]
    assert_reproduced(copy, system=subclass(copy, "\n    ".join(methods)))
    names = ("http_proxy", "HTTPS_PROXY", "All_Proxy", "grpc_proxy", "ftp_proxy", "no_proxy")
    assert follow(copy / "report", **dict.fromkeys(names, "http://127.0.0.1:9")).returncode == 1


@pytest.mark.slow
def test_verify_sets_proxy_variables(tmp_path):
    (tmp_path / "reproduce.sh").write_text('echo "$http_proxy $HTTPS_PROXY"')
    assert verify(tmp_path, tmp_path, {}, 60).output == ["http://127.0.0.1:9 http://127.0.0.1:9"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "program", "options"),
    [
        ("Redis", "redis-server", "--nodes 1"),
        ("PostgreSQL", "psql", "--nodes 1"),
        ("Etcd", "etcdctl", "--nodes 3"),
        rotate("Redis", "redis-server", "--nodes 3 --tuning failover=sentinel"),
        rotate("PostgreSQL", "psql", "--nodes 3"),
        rotate("Nats", "nats-server", "--nodes 3"),
        rotate("ZooKeeper", "java", "--nodes 3"),
        rotate("Raft", sys.executable, "--nodes 3"),
    ],
)
def test_a_built_in_system_serves_its_saved_data(tmp_path, name, program, options):
    """Only the run has the fatal line, so the script exits with 0 once every node answers."""
    if not shutil.which(program, path=PATH):
        pytest.skip(f"{program} is not installed")
    (tmp_path / "own.py").write_text(FAILS_ON_RESTART.format(module=name.lower(), name=name))
    fail(tmp_path, f"{options} --workload register", restart(), "own.py:Own")
    export(tmp_path, "--signature", "FATAL", system="own.py:Own")
    shutil.rmtree(tmp_path / "run")
    done = follow(tmp_path / "report", PATH=PATH)
    assert done.returncode == 0, done.stdout
