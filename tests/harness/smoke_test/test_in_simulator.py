"""`splitbrain try --env sim` gives the same advice as on real nodes."""

from __future__ import annotations

import json
import re
import tempfile

import pytest

from splitbrain import simulate
from splitbrain.harness.cli import call
from splitbrain.harness.environments.sim.programs import support
from support import SUPPORT

pytestmark = [pytest.mark.slow, pytest.mark.skipif(bool(support.why_unavailable()), reason="no simulator")]

MISTAKES = [
    ("typo", "`read` raised AttributeError: 'Client' object has no attribute 'lnk' (faulty_adapter.py:"),
    ("loopback", "n1 listens on 127.0.0.1:7000, but clients need it on"),
    ("typo-in-status", "`status` raised AttributeError: 'Mistaken' object has no attribute 'conection' (faulty_ad"),
    ("close-raises", "`close` raised AttributeError: 'Client' object has no attribute 'lnk' (faulty_adapter.py:"),
    ("blocking", "`read` is a coroutine that blocks its event loop"),
    ("memory", "after n1 was killed and restarted, `read` returned None"),
    ("typo-in-command", "`command` raised AttributeError: 'NodeLocation' object has no attribute 'dta'"),
]


@pytest.fixture
def attempt(capsys, tmp_path, monkeypatch):
    """Return a function that tries an adapter, and returns the exit code, the failed steps' sentences and stderr."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))  # for the logs that a failure leaves

    def attempt(adapter, *options):
        code = call(["try", str(adapter), "--env", "sim", "--nodes", "1", "--startup-timeout", "4", "--json", *options])
        output = capsys.readouterr()
        steps = json.loads(output.out)["steps"] if output.out else []
        return code, [step["sentence"] for step in steps if step["outcome"] == "change"], output.err

    return attempt


def write_adapter(path, program):
    command = f"    def command(self, node, nodes):\n        return [node.python, '-c', {program!r}]\n"
    path.write_text(f"import splitbrain\nclass Adapter(splitbrain.System):\n{command}    def client(self, *_): ...\n")
    return path


def test_the_adapter_of_init_passes(attempt, capsys):
    assert call(["init"]) == 0
    capsys.readouterr()
    assert attempt("kv_adapter.py") == (0, [], "")


@pytest.mark.parametrize(("mistake", "words"), MISTAKES)
def test_a_mistake_is_named(attempt, mistake, words):
    code, failures, _ = attempt(SUPPORT / "toys" / "faulty_adapter.py", "--tuning", f"mistake={mistake}")
    assert code == 1
    assert any(words in sentence for sentence in failures), failures


def test_a_final_read_on_a_connection_that_was_idle_is_retried(attempt):
    code, failures, _ = attempt(f"{SUPPORT}/defects/forgetful_store.py:ClosesIdleConnections")
    assert (code, failures) == (0, [])


def test_a_store_may_refuse_calls_that_conflict(attempt):
    code, failures, _ = attempt(f"{SUPPORT}/toys/picky_store.py:RefusesConflicts")
    assert (code, failures) == (0, [])


def test_replicas_that_never_converge_fail_the_concurrent_clients(attempt):
    code, failures, _ = attempt(f"{SUPPORT}/defects/forgetful_store.py:NeverConverges", "--nodes", "3")
    assert code == 1
    assert any("even without faults" in sentence for sentence in failures), failures


def test_a_replica_without_final_reads_does_not_pass_the_concurrent_clients(capsys, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    adapter = f"{SUPPORT}/defects/forgetful_store.py:FallsSilent"
    call(["try", adapter, "--env", "sim", "--workload", "eventual-register", "--recovery-timeout", "2", "--json"])
    outcomes = {step["step"]: step["outcome"] for step in json.loads(capsys.readouterr().out)["steps"]}
    assert (outcomes["read back"], outcomes["compete"]) == ("right", "change")


def test_a_run_names_a_wrong_address_too():
    system = str(SUPPORT / "toys" / "faulty_adapter.py")
    run = simulate(system=system, tuning="mistake=loopback", nodes=1, nemesis="none", startup_timeout=2, seed=1)
    assert "n1 listens on 127.0.0.1:7000, but clients need it on 192.0.2.1:7000" in run.results.reason


UDP_ADAPTER = """
import socket, splitbrain
SERVER = '''
import pathlib, socket
udp = socket.socket(type=socket.SOCK_DGRAM); udp.bind(("", 7000))
while True:
    request, client = udp.recvfrom(99)
    file = pathlib.Path("data", request.split()[0].decode()); file.touch()
    if request.split()[1:]: file.write_bytes(request.split()[1])
    udp.sendto(file.read_bytes(), client)
'''
class Client:
    def __init__(self, node): self.address = node.address, node.port
    def ask(self, request):
        with socket.socket(type=socket.SOCK_DGRAM) as udp:
            udp.settimeout(0.5); udp.sendto(request.encode(), self.address); reply = udp.recv(99)
        return int(reply) if reply else None
    def read(self, key): return self.ask(f"{key}")
    def write(self, key, value): self.ask(f"{key} {value}")
class Adapter(splitbrain.System):
    def command(self, node, nodes): return [node.python, "-c", SERVER]
    def client(self, node, nodes): return Client(node)
    def status(self, node, nodes): Client(node).read("status"); return splitbrain.NodeStatus()
"""


def test_a_server_without_a_tcp_port_passes(attempt, tmp_path):
    (tmp_path / "udp.py").write_text(UDP_ADAPTER)
    assert attempt(tmp_path / "udp.py") == (0, [], "")


def test_a_command_that_exits_fails_the_first_step(attempt, tmp_path):
    code, (failure,), _ = attempt(write_adapter(tmp_path / "exits.py", "raise SystemExit('no such option')"))
    assert code == 1
    assert "no such option" in failure


def test_a_program_that_cannot_be_simulated_is_refused(attempt, tmp_path):
    code, failures, error = attempt(write_adapter(tmp_path / "spawns.py", "import subprocess; subprocess.run('true')"))
    assert (code, failures, error.count("\n")) == (254, [], 1)
    assert "n1 cannot be simulated" in error


def test_the_adapter_knows_the_calls_of_the_workload_as_in_a_run(attempt, capsys, tmp_path):
    assert call(["init"]) == 0
    capsys.readouterr()
    adapter = tmp_path / "kv_adapter.py"
    before, command, after = re.split(r"(    def command\(.*\n)", adapter.read_text())
    adapter.write_text(f"{before}{command}        assert self.workload_calls == ('read', 'write')\n{after}")
    adapter = adapter.rename("calls_adapter.py")
    run = simulate(system=str(adapter), workload="register", nodes=1, nemesis="none", time_limit=1, seed=1)
    assert run.results.verdict == "valid", run.results.reason
    assert attempt(adapter, "--workload", "register") == (0, [], "")


@pytest.mark.usefixtures("attempt")
def test_the_history_of_a_violation_is_kept(capsys, tmp_path):
    assert call(["init"]) == 0
    with (tmp_path / "kv_adapter.py").open("a") as adapter:
        adapter.write("\nClient.read = lambda self, key: None\n")
    capsys.readouterr()
    assert call(["try", "kv_adapter.py", "--env", "sim", "--nodes", "1", "--json"]) == 1
    history = json.loads(capsys.readouterr().out)["history"]
    assert call(["check", history]) == 1
