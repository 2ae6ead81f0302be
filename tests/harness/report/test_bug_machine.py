"""`reproduce.sh` on the reader's machine: without namespaces or root, with proxies, and beside other programs."""

import json
import os
import shutil
import signal
import subprocess
import sys
from ipaddress import ip_address
from pathlib import Path
from types import SimpleNamespace

import pytest

from splitbrain.harness.report.bug.support.sockets import decode_address
from splitbrain.harness.report.bug.verification import verify
from support.processes import report_reader
from support.processes.waiting import eventually
from support.runs.bug_reports import assert_reproduced, export, fail, follow, list_processes_in, restart, subclass

LOOPBACK_ONLY = "Network: loopback"
AS_NOBODY = 'ip link set lo up && exec unshare --user --map-user=65534 --map-group=65534 env -i "$@"'
WILDCARD_COMMAND = """def command(self, node, nodes):
        words = ["0.0.0.0" if word == node.address else word for word in super().command(node, nodes)]
        return ["timeout", "600", *words]
"""
DAEMONS = "timeout 600 sleep 600 & setsid sleep 600 & (env -i setsid sh -c 'sleep 600 &' &); touch up"
SOCKETS = """
import socket, sys
from socket import AF_INET, AF_INET6, SOCK_DGRAM
sockets = [
    socket.create_server(("0.0.0.0", 7100)),
    socket.create_server(("::", 7100), family=AF_INET6),
    socket.create_server(("::", 7101), family=AF_INET6, dualstack_ipv6=True),
    socket.create_server(("127.0.0.1", 7102)),
    socket.create_server((sys.argv[1], 7103)),
]
for address in [("127.0.0.1", 7100), ("::1", 7100), ("127.0.0.1", 7101), ("localhost", 7102), (sys.argv[1], 7103)]:
    socket.create_connection(address, 5).close()

sockets.append(socket.socket())
sockets[-1].listen()
for family, wildcard, port, destination in [(AF_INET, "", 7104, "127.0.0.1"), (AF_INET6, "::", 7105, "::1")]:
    receiver, first, second = (socket.socket(family, SOCK_DGRAM) for _ in range(3))
    sockets += [receiver, first, second]
    receiver.bind((wildcard, port))
    first.sendto(b"1", (destination, port))
    second.sendmsg([b"2"], [], 0, (destination, port))
    assert receiver.recv(1) + receiver.recv(1) == b"12"
print(*(each.getsockname()[0] for each in sockets), file=open(sys.argv[2], "w"))
"""
UNSEEN_SOCKET = """
import socket, time
unseen = socket.socket(socket.{family}, socket.SOCK_DGRAM)
try:
    unseen.send(b"")  # the kernel gives the socket a port before it misses the destination
except OSError:
    time.sleep(600)
"""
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
    return os.pathsep.join([str(directory / "bin"), os.path.dirname(sys.executable), os.environ["PATH"], "/usr/sbin"])


def read(directory, *servers, **variables):
    """Return what `report_reader` sees. It has a network of its own, so that a mistake exposes nothing."""
    variables = {"PATH": forbid_namespaces(directory), "TMPDIR": directory, **variables}
    private = ["unshare", "--user", "--map-root-user", "--net", "--ipc", "sh", "-c", AS_NOBODY, "sh"]
    reader = [sys.executable, report_reader.__file__, directory / "report/reproduce.sh", *servers]
    command = [*private, *(f"{name}={value}" for name, value in variables.items()), *reader]
    done = subprocess.run(command, stdout=subprocess.PIPE, check=True, timeout=200)
    seen = SimpleNamespace(**json.loads(done.stdout))
    assert (seen.remaining, seen.shared_memory, seen.was_reader_asked) == ([], [], False)
    return seen


def is_loopback(host):
    return decode_address(ip_address(host.strip("[]").replace("*", "::")).packed).is_loopback


def assert_on_loopback(seen, status):
    assert (seen.status, seen.output.startswith(LOOPBACK_ONLY)) == (status, True), seen.output
    assert seen.listeners
    assert [each for each in seen.listeners if not is_loopback(each.rpartition(":")[0])] == []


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
def test_a_server_that_asks_for_all_addresses_gets_loopback_and_is_stopped_under_timeout(copy):
    export(copy, system=subclass(copy, WILDCARD_COMMAND))
    assert_on_loopback(read(copy, "127.0.0.1:7000"), 1)


@pytest.mark.slow
def test_every_kind_of_socket_is_on_loopback_and_can_be_reached(copy):
    export_with_setup(copy, f"[node.python, '-c', {SOCKETS!r}, node.address, {str(copy / 'hosts')!r}]")
    assert_on_loopback(read(copy, "127.0.0.1:7100", "127.0.0.1:7102"), 1)
    assert list(map(is_loopback, (copy / "hosts").read_text().split())) == [True] * 12


@pytest.mark.slow
def test_peers_meet_on_loopback_although_their_data_names_the_old_addresses(tmp_path):
    fail(tmp_path, "--nodes 3 --tuning bug=greeting --workload eventual-register --recovery-timeout 5")
    export(tmp_path)
    seen = read(tmp_path)
    assert (seen.status, "unknown entry" in seen.output) == (1, True), seen.output


@pytest.mark.slow
def test_silence_is_no_reproduction_once_peers_were_redirected(tmp_path):
    fail(tmp_path, "--nodes 2 --tuning bug=hang --workload eventual-register --recovery-timeout 3")
    export(tmp_path)
    assert read(tmp_path).status == 1
    shutil.rmtree(tmp_path / "report")
    greeting = "import socket, sys; socket.socket().connect_ex((sys.argv[1], 7000))"
    export_with_setup(tmp_path, f"[node.python, '-c', {greeting!r}, nodes[0].address]")
    assert read(tmp_path).status == 2


@pytest.mark.slow
@pytest.mark.parametrize("variables", [{}, {"EXPOSE_PORTS": "1"}])
def test_a_server_of_the_reader_at_all_addresses_is_not_asked(copy, variables):
    forget_addresses(copy)
    export(copy)
    seen = read(copy, "0.0.0.0:7000", **variables)
    assert (seen.status, "0.0.0.0:7000" in seen.output) == (2, True), seen.output


@pytest.mark.slow
@pytest.mark.parametrize("family", ["AF_INET", "AF_INET6"])
def test_a_socket_that_was_not_redirected_ends_the_script(copy, family):
    program = UNSEEN_SOCKET.format(family=family)
    export_with_setup(copy, f"[node.python, '-c', {program!r}]")
    seen = read(copy)
    assert (seen.status, "EXPOSE_PORTS=1" in seen.output) == (2, True), seen.output


@pytest.mark.slow
def test_a_server_that_cannot_be_redirected_starts_only_with_permission(copy):
    forget_addresses(copy)
    hidden = (
        "import ctypes, runpy, sys; ctypes.CDLL(None).prctl(4, 0); runpy.run_path('data/server.py', None, '__main__')"
    )
    command = f"[node.python, '-c', {hidden!r}, 'tail', 'n1', '0.0.0.0', str(node.port), 'none']"  # 4: PR_SET_DUMPABLE
    export(copy, system=subclass(copy, f"def command(self, node, nodes): return {command}"))
    refused = read(copy)
    assert (refused.status, refused.listeners, "EXPOSE_PORTS=1" in refused.output) == (2, [], True), refused.output
    allowed = read(copy, EXPOSE_PORTS="1")
    assert (allowed.status, allowed.listeners) == (1, ["0.0.0.0:7000"]), allowed.output
    assert "EXPOSE_PORTS" in allowed.output.splitlines()[0]


@pytest.mark.slow
@pytest.mark.parametrize("ending", [None, signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGKILL])
def test_daemons_of_the_set_up_are_stopped_and_the_reader_s_processes_are_not(copy, ending):
    scratch = copy / "scratch"
    scratch.mkdir()
    variables = {"PATH": forbid_namespaces(copy), "TMPDIR": str(scratch)}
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
@pytest.mark.skipif(os.geteuid() != 0, reason="it needs root")
def test_root_in_a_container_keeps_a_server_of_another_user_on_loopback(copy):
    switch = "chown -R 65534 . && exec setpriv --reuid=65534 --regid=65534 --clear-groups /usr/bin/python3"
    command = f"['sh', '-c', '{switch} data/server.py tail n1 0.0.0.0 7000 none']"
    export(copy, system=subclass(copy, f"def command(self, node, nodes): return {command}"))
    container = 'ip link set lo up && exec setpriv --bounding-set=-sys_admin,-sys_ptrace sh "$0"'
    command = [shutil.which("unshare"), "--net", "sh", "-c", container, copy / "report/reproduce.sh"]
    variables = {"PATH": forbid_namespaces(copy)}
    done = subprocess.run(command, env=variables, capture_output=True, text=True, timeout=120)
    assert (done.returncode, done.stdout.startswith(LOOPBACK_ONLY)) == (1, True), done.stdout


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
def test_a_built_in_system_serves_its_saved_data_on_loopback(tmp_path, name, program, options):
    """Only the run has the fatal line, so the script exits with 0 once every node answers."""
    if not shutil.which(program, path=forbid_namespaces(tmp_path)):
        pytest.skip(f"{program} is not installed")
    (tmp_path / "own.py").write_text(FAILS_ON_RESTART.format(module=name.lower(), name=name))
    fail(tmp_path, f"{options} --workload register", restart(), "own.py:Own")
    export(tmp_path, "--signature", "FATAL", system="own.py:Own")
    shutil.rmtree(tmp_path / "run")
    assert_on_loopback(read(tmp_path), 0)
