"""Clients that are processes: the protocol, and what becomes of a process that breaks it."""

from __future__ import annotations

import asyncio
import json
import shlex
import subprocess
import sys
from types import SimpleNamespace

import pytest

from splitbrain import Definite, Indefinite, Mismatch, NodeLocation, System, Versioned
from splitbrain.harness.clients.base import ClientCommand
from splitbrain.harness.clients.pool import ClientPool
from splitbrain.harness.definition import client_probe
from splitbrain.harness.definition.builder import define, select_workload
from splitbrain.harness.definition.options import Options
from splitbrain.harness.errors import UsageError
from splitbrain.harness.replay.trust import with_sensitive_settings
from splitbrain.harness.systems.builtin.etcd import Etcd
from splitbrain.harness.systems.support import find_client_command
from splitbrain.harness.workloads import WORKLOADS
from support import ROOT
from support.machines.leftovers import pids_of
from support.processes.local_commands import run_command, run_test
from support.processes.waiting import eventually

LOCATIONS = {name: NodeLocation(name, f"192.0.2.{number}", 7000, "/") for number, name in enumerate(("a", "b"), 1)}
NODES = SimpleNamespace(nodes=tuple(LOCATIONS), location=LOCATIONS.get)
LONG_S = 60
PUPPET = """
import json, os, signal, sys
print('{"type": "ready", "operations": ["do", "cas"]}', flush=True)
for line in sys.stdin:
    request = json.loads(line)
    def reply(type="ok", id=request["id"], **fields):
        print(json.dumps({"id": id, "type": type, **fields}), flush=True)
    exec(request["args"][0])
"""
LINE_CLIENT = [sys.executable, "-S", str(ROOT / "tests/support/toys/line_client.py")]


def with_pool(scenario, program=PUPPET, timeout_s=LONG_S, startup_s=LONG_S):
    """Return the result of `scenario(client, pool)`, and the pool, which is closed."""
    pool = ClientPool(ClientCommand((sys.executable, "-S", "-c", program)), lambda: startup_s)

    async def main():
        try:
            return await scenario(pool.open_client(NODES, "b", timeout_s), pool)
        finally:
            await pool.close(0)

    return asyncio.run(main()), pool


async def attempt(client, code, operation="do"):
    try:
        return await client.call(operation, code)
    except (Definite, Indefinite) as error:
        return Definite if isinstance(error, Definite) else Indefinite


async def ask_pid(client):
    return await client.call("do", "reply(value=os.getpid())")


@pytest.mark.parametrize(
    ("operation", "code", "outcome"),
    [
        ("do", "reply()", None),
        ("do", "reply(value=[1, {'a': None}], unknown=1)", [1, {"a": None}]),
        ("do", "reply(value=42, version=1)", Versioned(42, 1)),
        ("cas", "reply(value=True, version=2)", Versioned(True, 2)),
        ("cas", "reply(value=False, version=2)", False),
        ("cas", "reply(version=2)", None),
        ("cas", "reply(value=False, actual=None, version=2)", Mismatch(None, 2)),
        ("do", "reply('fail', error='no')", Definite),
        ("do", "reply('info')", Indefinite),
        ("do", """print('text\\n[1]\\n{"level": 1}\\n{"id": '); print('x', file=sys.stderr); reply(value=1)""", 1),
    ],
)
def test_a_reply_is_what_a_python_client_would_give_and_its_process_is_kept(operation, code, outcome):
    async def scenario(client, pool):
        pid, result = await ask_pid(client), await attempt(client, code, operation)
        client.close()
        return result, await ask_pid(pool.open_client(NODES, "b", LONG_S)) == pid

    (result, is_kept), _ = with_pool(scenario)
    assert (result, type(result), is_kept) == (outcome, type(outcome), True)


@pytest.mark.parametrize(
    "code",
    [
        "sys.exit(0)",
        "os.kill(os.getpid(), 9)",
        "os.fork() and os._exit(1); signal.pause()",
        "reply('failed')",
        "reply('fail', id=99)",
        "reply('fail', id=None)",
        "reply(version='one')",
        "reply('ready', operations=[])",
    ],
)
def test_an_exit_or_a_malformed_reply_is_indeterminate_and_the_process_is_replaced(code):
    async def scenario(client, pool):
        return await ask_pid(client), await attempt(client, code), await ask_pid(client)

    (old, outcome, new), pool = with_pool(scenario)
    assert (outcome, pool.retraction) == (Indefinite, None)
    assert old != new
    assert pool.last_failure is not None


@pytest.mark.integration
def test_a_process_that_misses_the_timeout_is_killed_with_its_children(tmp_path):
    async def scenario(client, pool):
        outcome = await attempt(client, "os.fork(); signal.pause()")
        await asyncio.to_thread(eventually, "no process is left", lambda: not pids_of(str(tmp_path)), LONG_S)
        return outcome, client.is_open

    assert with_pool(scenario, f"{PUPPET}# {tmp_path}", timeout_s=0.2)[0] == (Indefinite, False)


@pytest.mark.parametrize(
    ("first", "second", "is_retracted"),
    [("ok", "ok", False), ("info", "ok", False), ("fail", "ok", True), ("ok", "info", True)],
)
def test_a_second_reply_is_never_the_outcome_of_the_next_request(first, second, is_retracted):
    async def scenario(client, pool):
        await attempt(client, f"reply({first!r}, value=1)")
        return await attempt(client, f"reply({second!r}, id=1, value=1); reply(value=2)")

    outcome, pool = with_pool(scenario)
    assert (outcome, pool.retraction is not None) == (Indefinite, is_retracted)


def test_a_process_is_told_where_to_connect():
    code = "reply(value={name[11:]: value for name, value in os.environ.items() if name.startswith('SPLITBRAIN_')})"
    variables, _ = with_pool(lambda client, pool: client.call("do", code))
    expected = {"NODE": "b", "ADDRESS": "192.0.2.2", "PORT": "7000", "NODES": "a=192.0.2.1,b=192.0.2.2"}
    assert variables.items() >= {**expected, "TIMEOUT_MS": "60000"}.items()


@pytest.mark.integration
def test_other_output_goes_to_a_bounded_log(tmp_path):
    code = "print('first'); [print('x' * 999_999) for _ in range(9)]; print('last'); reply()"
    with_pool(lambda client, pool: client.call("do", code))[1].save_logs(tmp_path)
    log = (tmp_path / "b/client.log").read_text()
    assert (log.startswith("first"), "last" in log, len(log) < 5_000_000) == (True, True, True)


@pytest.mark.parametrize("program", ["input()", "raise SystemExit('why')", """print('{"type": "ready"}'); input()"""])
def test_a_client_that_is_never_ready_is_bad_input(program):
    with pytest.raises(UsageError):
        with_pool(lambda client, pool: client.open(), program, startup_s=0.3)


def test_the_time_until_ready_is_not_that_of_an_operation():
    async def scenario(client, pool):
        await client.open()
        return client.is_open

    assert with_pool(scenario, timeout_s=1e-6)[0]


def test_an_operation_that_the_client_does_not_offer_is_bad_input():
    with pytest.raises(UsageError, match="write"):
        with_pool(lambda client, pool: client.call("write", 1, 2))


def test_no_process_outlives_a_harness_that_is_killed(tmp_path):
    script = """
import os, subprocess, sys
from splitbrain.harness.nodes.tether import tether
command, options = tether(["sh", "-c", 'sh -c "echo; sleep 600; :" "$0" & wait', sys.argv[1]])
subprocess.Popen(command, stdout=subprocess.PIPE, **options).stdout.readline()
os.kill(os.getpid(), 9)
"""
    assert subprocess.run([sys.executable, "-c", script, tmp_path], timeout=LONG_S).returncode == -9
    eventually("no process is left", lambda: not pids_of(str(tmp_path)), LONG_S)


# -- choosing the client and the workload


class Open(System):
    client_command = ("./client", "--fast")


class Declared(Open):
    workloads = ("queue", "register")


@pytest.mark.parametrize(
    ("system", "offered", "workload"),
    [
        (Open, {"read", "write"}, "register"),
        (Open, {"read", "write", "cas", "status"}, "cas-register"),
        (Open, {"add", "members"}, "set"),
        (Open, None, "register"),
        (Declared, {"read", "write"}, "register"),
        (Declared, {"read", "cas"}, "queue"),
    ],
)
def test_the_default_workload_is_one_that_the_client_allows(system, offered, workload):
    assert select_workload(system, None, offered) == workload


@pytest.mark.parametrize("named", [None, "set"])
def test_a_workload_that_the_client_does_not_allow_is_refused(named):
    with pytest.raises(UsageError):
        select_workload(Open, named, {"read"})


def test_a_named_workload_may_be_emulated_with_cas():
    assert select_workload(Open, "counter", {"read", "cas"}) == "counter"


@pytest.mark.parametrize("body", ["sys.exit(1)", "reply(value={'leader': 'b.example'})"])
def test_a_wrong_status_can_be_explained(body):
    program = PUPPET.replace('"do"', '"status"').replace('exec(request["args"][0])', body)
    assert with_pool(lambda client, pool: pool.ask_status(NODES, "b", LONG_S), program)[1].status_problems.keys() == {
        "b"
    }


def test_an_adapter_with_a_python_client_keeps_it_unless_the_option_is_given():
    class Python(Open):
        def client(self, node, nodes): ...

    class Older(Python):
        client_command = ("./shim",)

    class Built(Etcd):
        client_command = ("./client",)

    assert find_client_command(Declared) == ClientCommand(("./client", "--fast"), str(ROOT / "tests/harness/clients"))
    assert [find_client_command(system) for system in (Python, Older, Etcd)] == [None] * 3
    assert find_client_command(Built).words == ("./client",)
    assert find_client_command(Python, "java 'My Client'") == ClientCommand(("java", "My Client"))


@pytest.mark.parametrize("env", [None, "docker"])
def test_a_record_cannot_supply_the_client(env):
    test = define(Options(env="local", system="etcd", client="true"), 1)
    with pytest.raises(UsageError, match="--client true"):
        with_sensitive_settings(test, env, {"client": None})
    assert with_sensitive_settings(test, env, {"client": "false"}).client == "false"


@pytest.mark.parametrize("client", ["", "'", "./missing", "no-such-program", "a\nb"])
def test_a_command_that_cannot_run_is_bad_input(client):
    with pytest.raises(UsageError):
        define(Options(env="local", system="etcd", client=client), 1)


def define_with_client(tmp_path, prelude, **options):
    """Return the test of a client that offers `set` after running the prelude, and the notices."""
    (tmp_path / "idle.py").write_text(ADAPTER)
    ready = json.dumps({"type": "ready", "operations": ["add", "members"]})
    client = shlex.join([sys.executable, "-S", "-c", f"import os, signal, socket; {prelude}; print({ready!r})"])
    notices = []
    options = Options(env="local", system=str(tmp_path / "idle.py"), client=client, **options)
    return define(options, 1, say=notices.append), notices


@pytest.mark.integration
def test_a_client_has_the_whole_startup_timeout_to_offer_its_operations(tmp_path, monkeypatch):
    monkeypatch.setattr(client_probe, "_GRACE_S", 0.05)
    test, notices = define_with_client(tmp_path, "import time; time.sleep(0.3)")
    assert (test.workload, notices) == ("set", [])


CONNECT = "node = socket.create_connection((os.environ['SPLITBRAIN_ADDRESS'], os.environ['SPLITBRAIN_PORT']))"


def test_a_client_may_connect_before_it_offers_its_operations(tmp_path):
    test, notices = define_with_client(tmp_path, CONNECT)
    assert (test.workload, notices) == ("set", [])


@pytest.mark.integration
@pytest.mark.timeout(30)
@pytest.mark.parametrize(
    ("prelude", "timeout_s"), [("signal.pause()", 0.2), ("os._exit(1)", 600), (f"{CONNECT}; node.recv(1)", 600)]
)
def test_the_workload_is_not_guessed_without_a_warning(tmp_path, monkeypatch, prelude, timeout_s):
    monkeypatch.setattr(client_probe, "_GRACE_S", 0.2)
    test, notices = define_with_client(tmp_path, prelude, startup_timeout=timeout_s)
    assert (test.workload, len(notices)) == ("register", 1)


# -- whole runs

ADAPTER = """
import splitbrain
class Idle(splitbrain.System):
    buffers_updates = True
    def command(self, node, nodes):
        return [node.python, "-S", "-c", f"import socket, signal; s = socket.create_server(('{node.address}', 7000), backlog=999); signal.pause()"]
"""  # noqa: E501


def run_with_habit(directory, habit, options="--nemesis none"):
    (directory / "idle.py").write_text(ADAPTER)
    client = shlex.join([*LINE_CLIENT, str(directory), habit])
    words = ["--system", "idle.py", "--env", "local", "--nodes", 3, "--time-limit", 3, "--client", client]
    return json.loads(run_command(directory, "run", *words, *options.split(), "--json").stdout)


@pytest.mark.slow
@pytest.mark.rotated
@pytest.mark.parametrize("habit", ["hang", "exit", "chatter", "twice", "malformed", "retract"])
def test_a_client_that_misbehaves_causes_no_false_verdict(tmp_path, habit):
    results = run_with_habit(tmp_path, habit)
    assert results["verdict"] == ("unknown" if habit == "retract" else "valid"), results["reason"]
    assert habit in ("chatter", "twice", "retract") or results["errors"]
    assert pids_of(str(tmp_path)) == []


@pytest.mark.slow
def test_faults_find_the_leader_that_the_client_reports(tmp_path):
    results = run_with_habit(tmp_path, "status", "--nemesis kill:leader --interval 1")
    assert {node for fault in results["faults"] for node in fault["nodes"]} == {"n2"}


@pytest.mark.slow
def test_a_client_that_stops_answering_is_no_failure_to_recover(tmp_path):
    program = (ROOT / "tests/support/toys/line_client.py").read_text()
    stuck = '    if (request["f"], request["args"]) == ("read", [0]):\n        signal.pause()\n    reply = {'
    (tmp_path / "client.py").write_text(program.replace("    reply = {", stuck))
    command = f"    client_command = {[sys.executable, 'client.py', str(tmp_path)]}\n"
    (tmp_path / "idle.py").write_text(ADAPTER + command)
    results = run_test(tmp_path, "idle.py", "--nemesis none --time-limit 3 --recovery-timeout 2")
    assert results["checks"]["recovery"]["verdict"] == results["verdict"] == "unknown"


EVERY_OPERATION = """
import fcntl, json, os, sys
from splitbrain.harness.clients.cas_objects import KEYED_TRANSITIONS, TRANSITIONS

def transact(state, steps):
    results = []
    for action, key, value in steps:
        if action not in ("r", "select"):
            state[str(key)] = [*state.get(str(key), []), value] if action != "w" else value
        results.append([action, key, state.get(str(key)) if value is None else value])
    return results

WATCH, streams = ["put", "put_many", "delete", "scan", "watch"], {}

def use_log(log, f, *args):
    events = [[revision, *item] for revision, items in enumerate(log, 1) for item in items]
    if f == "scan":
        items = {name: [name, value, revision] for revision, name, value in events}.values()
        return {"revision": len(log), "items": [item for item in items if item[1]]}
    if f == "watch":
        after, streams[args[0]] = streams[args[0]] if args[1] is None else args[1], len(log)
        return {"events": [event for event in events if event[0] > after]}
    log.append({"put": [args], "put_many": args[0], "delete": [[*args, None]]}[f])
    return len(log)

def perform(state, f, args):
    if f in WATCH:
        return use_log(state.setdefault(str(args[0]), []), f, *args[1:])
    if f == "transact":
        return transact(state, *args)
    registers = {
        "read": lambda held: (held, held),
        "write": lambda held, new: (new, None),
        "cas": lambda held, old, new: (new if held == old else held, held == old),
    }
    key = str(args.pop(0)) if f in (*KEYED_TRANSITIONS, *registers) else ""
    state[key], result = {**TRANSITIONS, **registers}[f](state.get(key), *args)
    return result

offered = [*TRANSITIONS, *WATCH, "read", "write", "cas", "transact"]
print(json.dumps({"type": "ready", "operations": offered}), flush=True)
for request in map(json.loads, sys.stdin):
    with open("state.json", "a+") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        file.seek(0)
        state = json.loads(file.read() or "{}")
        value = perform(state, request["f"], request["args"])
        file.truncate(0)
        json.dump(state, file)
    print(json.dumps({"id": request["id"], "type": "ok", "value": value}), flush=True)
"""


@pytest.mark.slow
@pytest.mark.rotated
@pytest.mark.parametrize("workload", WORKLOADS)
def test_every_workload_runs_through_a_process(tmp_path, workload):
    (tmp_path / "client.py").write_text(EVERY_OPERATION)
    (tmp_path / "idle.py").write_text(f"{ADAPTER}    client_command = {[sys.executable, 'client.py']}\n")
    results = run_test(tmp_path, "idle.py", f"--workload {workload} --nemesis none --time-limit 1 --rate 1000")
    assert (results["verdict"], results["operations"]["info"]) == ("valid", 0), results["reason"]
