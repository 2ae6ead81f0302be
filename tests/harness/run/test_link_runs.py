"""Runs with faults at helpers, and at the requests to them. `gateway_programs.py` describes the behaviours."""

from __future__ import annotations

import json
import shutil
import sys

import pytest

from support import ROOT, SUPPORT
from support.machines.compose import find_shell_image, require_compose, require_program, run_for_results, write_project
from support.processes.local_commands import run_command
from support.runs.gateway_runs import ADAPTER, declare, run, start

pytestmark = pytest.mark.integration

WRITE = "store: POST /sets/#"
BRIEF = "--interval 1 --time-limit 2"


def play(directory, adapter, behaviour, *steps, options=""):
    (directory / "scenario.toml").write_text(f"steps = {json.dumps(['wait 500ms', *steps, 'wait 500ms'])}")
    return run(directory, adapter, f"--scenario scenario.toml --time-limit 0.1 --tuning on-error={behaviour} {options}")


def disturb(directory, behaviour, kind):
    return play(directory, "Gateway", behaviour, f"start link:{kind} on n1", "stop link")


def command(directory, *arguments):
    done = run_command(directory, *arguments, "--system", ADAPTER, "--json")
    assert done.stdout, done.stderr
    return done.returncode, json.loads(done.stdout)


# -- the fault `link`


@pytest.mark.parametrize(
    ("behaviour", "kind", "verdict"),
    [
        ("retry", "lose-reply", "invalid"),
        ("look", "late:delay=300ms", "invalid"),
        ("deny", "error", "invalid"),
        ("retry-once", "late:delay=300ms", "valid"),
        pytest.param("retry", "lose-request", "valid", marks=pytest.mark.slow),
        pytest.param("look", "lose-reply", "valid", marks=pytest.mark.slow),
        pytest.param("report", "error", "valid", marks=pytest.mark.slow),
    ],
)
def test_each_outcome_exposes_its_bug_and_nothing_else(tmp_path, behaviour, kind, verdict):
    results = disturb(tmp_path, behaviour, kind)
    assert results["verdict"] == verdict, results["reason"]
    (fault,) = results["faults"]
    assert fault["evidence"]["request"]["n1"].startswith("POST /sets/")
    assert fault["evidence"]["withheld_reply"] == ({} if kind == "lose-request" else {"n1": "HTTP/1.1 200 OK"})
    assert (WRITE in results["reason"]) == (verdict == "invalid")


@pytest.mark.slow
def test_the_verdict_names_a_request_on_the_key_that_failed(tmp_path):
    steps = ["start link:lose-reply on n1", "stop link", "wait 3s", "start link:lose-request on n1", "stop link"]
    results = play(tmp_path, "Gateway", "retry", *steps, options="--rate 200")
    guilty, innocent = (fault["point"] for fault in results["faults"])
    if guilty["path"] == innocent["path"]:
        pytest.skip("the machine is so slow that the clients have not moved on to another key")
    assert guilty["name"] in results["reason"]
    assert innocent["name"] not in results["reason"]


def test_a_node_may_exit_when_its_link_breaks(tmp_path):
    results = disturb(tmp_path, "exit", "lose-reply")
    assert results["verdict"] == "valid", results["reason"]
    assert [excuse["used_by"] for excuse in results["excuses"] if excuse["used_by"]] == [["exits"]]


@pytest.mark.parametrize(
    ("fault", "point"),
    [("link:late:delay=0ms:at=/POST/", f"before {WRITE}"), ("kill:at=/after.POST/", f"after {WRITE}")],
)
@pytest.mark.slow
def test_a_fault_waits_for_a_request(tmp_path, fault, point):
    results = run(tmp_path, "Gateway", f"--nemesis {fault} {BRIEF}")
    assert results["verdict"] == "valid", results["reason"]
    assert {row["point"]["name"] for row in results["faults"] if row.get("point")} == {point}


@pytest.mark.slow
def test_a_request_that_never_comes_is_no_success(tmp_path):
    assert run(tmp_path, "Gateway", f"--nemesis link:at=/DELETE/ {BRIEF}")["verdict"] == "unknown"


@pytest.mark.slow
def test_a_run_whose_proxy_dies_is_unknown(tmp_path):
    kill = "pkill -KILL --ns $$ --nslist net -f 'agent[.]link_layer'"
    lines = [
        "class Sabotage(__import__('splitbrain').Fault):",
        f"    def start(self, node, nodes): return node.run({kill!r}).returncode == 0",
        "faults = [Sabotage]",
    ]
    steps = ["start link:lose-request on n1", "stop link", "wait 3s", "start sabotage on n1", "stop sabotage"]
    results = play(tmp_path, declare(tmp_path, *lines), "exit", *steps, options="--recovery-timeout 2")
    assert results["verdict"] == "unknown", results["reason"]
    assert "link" in results["reason"]


@pytest.mark.slow
def test_the_proxy_does_not_accept_what_the_helper_refuses(tmp_path):
    probe = "import socket, sys; sys.exit(socket.socket().connect_ex((sys.argv[1], 8001)) != 111)"
    form = f"def form(self, nodes): nodes[0].run(['python3', '-c', {probe!r}, nodes[0].helpers['store'].address])"
    assert run(tmp_path, declare(tmp_path, form), f"--nemesis link {BRIEF}")["verdict"] == "valid"


@pytest.mark.slow
def test_an_unknown_protocol_is_named_by_size_with_a_warning(tmp_path):
    adapter = declare(tmp_path, "pass")
    programs = tmp_path / "gateway_programs.py"
    programs.write_text(programs.read_text().replace("POST", "post"))
    results = run(tmp_path, adapter, f"--nemesis link {BRIEF}")
    assert results["verdict"] == "valid", results["reason"]
    assert "protocol" in results["warnings"]


@pytest.mark.slow
def test_a_run_that_aims_at_no_request_has_no_proxy(tmp_path):
    form = "def form(self, nodes): nodes[0].run('! pgrep --ns $$ --nslist net -f agent[.]link_layer')"
    adapter = declare(tmp_path, form)
    assert run(tmp_path, adapter, f"--nemesis kill {BRIEF}")["verdict"] == "valid"
    shutil.rmtree(tmp_path / "run")
    assert run(tmp_path, adapter, f"--nemesis link {BRIEF} --startup-timeout 3")["verdict"] != "valid"


# -- faults at the helper


@pytest.mark.parametrize("environment", ["local", pytest.param("docker", marks=[pytest.mark.docker, pytest.mark.slow])])
def test_a_lone_node_may_lose_its_helper_in_each_way(tmp_path, environment):
    faults = ["kill", "pause", "partition", "packets:delay"]
    steps = [
        step for fault in faults for step in (f"start {fault}:helper=store", "wait 1s", f"stop {fault.split(':')[0]}")
    ]
    steps += ["wait 2s", "start link:lose-reply on n1", "stop link"]
    results = play(tmp_path, "Gateway", "exit", *steps, options=f"--env {environment}")
    assert results["verdict"] == "valid", results["reason"]
    assert [bool(row["evidence"]) for row in results["faults"]] == [True] * 5
    assert "service store" not in results["warnings"]


@pytest.mark.parametrize("fault", ["kill", pytest.param("pause", marks=pytest.mark.slow)])
def test_a_fault_at_a_helper_that_no_node_uses_gets_a_warning(tmp_path, fault):
    """The node reaches `origin` only through `store`, and does not use `idle` at all."""
    connect = "import socket, sys; socket.create_connection((sys.argv[1], 8000)).close()"
    visit = f"['python3', '-c', {connect!r}, nodes[0].helpers['origin'].address]"
    lines = [
        "helpers = {name: describe_store() for name in ('origin', 'store', 'idle')}",
        f"def form(self, nodes): nodes[0].helpers['store'].run({visit})",
    ]
    steps = [step for name in ("origin", "idle") for step in (f"start {fault}:helper={name}", f"stop {fault}")]
    results = play(tmp_path, declare(tmp_path, *lines), "report", *steps)
    assert results["verdict"] == "valid", results["reason"]
    assert [topic for topic in results["warnings"] if topic.startswith("service")] == ["service idle"]


def test_packets_are_those_of_the_helper_if_the_nodes_have_no_other_traffic(tmp_path):
    results = run(tmp_path, "Gateway", f"--nodes 2 --nemesis packets:delay {BRIEF}")
    assert results["verdict"] == "valid", results["reason"]
    assert all("store" in row["resolved"] for row in results["faults"])


@pytest.mark.parametrize(("fault", "verdict"), [("kill:helper=store", "invalid"), ("kill:all", "valid")])
@pytest.mark.slow
def test_a_helper_is_killed_only_on_request_and_excuses_no_loss(tmp_path, fault, verdict):
    results = run(tmp_path, "Volatile", f"--nemesis {fault} {BRIEF} --recovery-timeout 5")
    assert results["verdict"] == verdict
    assert ("store" in results["reason"]) == (verdict == "invalid")
    if verdict == "invalid":
        adapter = f"{SUPPORT / 'defects' / 'gateway.py'}:Volatile"
        run_command(tmp_path, "export", "run", "--bug-report", "report", "--system", adapter)
        report = (tmp_path / "report" / "README.md").read_text()
        assert "store (port 8000)" in report.replace("\\", "")


@pytest.mark.parametrize(
    "nemesis",
    ["kill:helper=other", "link:helper=other", "clock:helper=store", "'link:late:at=after POST'", "link:twice"],
)
def test_a_bad_fault_is_refused(tmp_path, nemesis):
    assert start(tmp_path, "Gateway", f"--nemesis {nemesis}").returncode == 254


@pytest.mark.parametrize("nemesis", ["link", "kill:helper=store", "explore:points-requests"])
def test_a_system_without_helpers_is_refused(tmp_path, nemesis):
    assert run_command(tmp_path, "run", "--env", "local", "--nemesis", nemesis).returncode == 254


# -- exploring, and reproducing


@pytest.mark.slow
@pytest.mark.parametrize("nemesis", ["explore:points-requests", "link --interval 1"])
def test_a_double_commit_is_found_shrunk_and_replayed(tmp_path, nemesis):
    results = run(tmp_path, "Gateway", f"--nemesis {nemesis} --nodes 2 --time-limit 5 --tuning on-error=retry")
    assert results["verdict"] == "invalid"
    assert command(tmp_path, "replay", "run")[0] == 1

    code, shrunk = command(tmp_path, "shrink", "run", "--wall", 40)
    assert code == 0
    faults = json.loads((tmp_path / shrunk["run"] / "results.json").read_text())["faults"]
    assert [fault["fault"] for fault in faults] == ["link"]

    run_command(tmp_path, "export", "run", "--bug-report", "report", "--system", ADAPTER)
    assert "cannot repeat the fault `link`" in (tmp_path / "report" / "README.md").read_text()
    assert not (tmp_path / "report" / "reproduce.sh").exists()


@pytest.mark.slow
def test_later_runs_continue_the_sweep_of_a_correct_system(tmp_path):
    asked = []
    for seed in range(5):
        options = f"--nemesis explore:points-requests --time-limit 0.1 --seed {seed} --directory store/{seed}"
        done = start(tmp_path, "Gateway", f"{options} --tuning on-error=retry-once --json")
        assert done.returncode == 0, done.stdout
        asked += [row["asked"].split(":")[:2] for row in json.loads(done.stdout)["faults"] if row.get("point")]
    assert [kind if name == "link" else name for name, kind in asked] == [
        *("lose-reply", "late", "error", "kill", "lose-request")
    ]


@pytest.mark.slow
def test_a_write_that_no_episode_meets_gets_a_warning(tmp_path):
    """The gateway exits in the first episode, and its next start sends a write that never comes in service."""
    adapter = declare(tmp_path, "pass")
    programs = tmp_path / "gateway_programs.py"
    register = "    for _ in range(2):\n        Gateway.ask(Gateway, '/starts', [0])\n"
    register += "    Gateway.connection_to_store = None\n"
    serve = "    socketserver.ThreadingTCPServer(("
    programs.write_text(programs.read_text().replace(serve, register + serve))
    results = run(tmp_path, adapter, "--nemesis explore:points-requests --time-limit 20 --tuning on-error=exit")
    assert results["verdict"] == "valid", results["reason"]
    assert "POST /starts" in results["warnings"]["episodes"]


@pytest.mark.slow
def test_other_profiles_crash_a_node_without_files_after_its_writes(tmp_path):
    results = run(tmp_path, "Gateway", "--nemesis explore:points-service --time-limit 6")
    assert results["verdict"] == "valid", results["reason"]
    assert {row["point"]["name"] for row in results["faults"] if row.get("point")} == {f"after {WRITE}"}


@pytest.mark.slow
def test_a_node_that_alone_writes_at_its_first_start_is_crashed_there(tmp_path):
    post = "import sys, urllib.request as r; r.urlopen(sys.argv[1], b'0')"
    migrate = f'[ $0 != n1 ] || python3 -c "{post}" http://$STORE/schema; exec python3 "$@"'
    command = f"['sh', '-c', {migrate!r}, node.name, *super().command(node, nodes)[1:]]"
    lines = [
        "def variables(self, node, nodes): return {'STORE': node.helpers['store'].address + ':8000'}",
        f"def command(self, node, nodes): return {command}",
        # The other nodes take longer to be set up, so that n1 starts first.
        "def files(self, node, nodes): return FILES | {str(i): '' for i in range(0 if node.name == 'n1' else 200)}",
    ]
    results = run(tmp_path, declare(tmp_path, *lines), "--nodes 3 --nemesis explore:points-first-start --time-limit 1")
    assert results["verdict"] == "valid", results["reason"]
    points = [row["point"] for row in results["faults"] if row.get("point")]
    assert [(point["node"], point["name"]) for point in points] == [("n1", "after store: POST /schema")]


def test_the_example_blames_the_retries_of_a_library(tmp_path):
    require_program("redis-server")
    pytest.importorskip("redis")
    adapter = str(ROOT / "examples/library/on_redis.py")
    for retries, verdict in [(3, "invalid"), (0, "valid")]:
        shutil.rmtree(tmp_path / "run", ignore_errors=True)
        assert (
            run(tmp_path, adapter, f"--nemesis link:lose-reply {BRIEF} --tuning retries={retries}")["verdict"]
            == verdict
        )


# -- Compose

CLIENT = """
import json, os, sys
from gateway import Client
from types import SimpleNamespace

client = Client(SimpleNamespace(address=os.environ["SPLITBRAIN_ADDRESS"], port=7000))
print(json.dumps({"type": "ready", "operations": ["add", "members"]}), flush=True)
for request in map(json.loads, sys.stdin):
    try:
        reply = {"type": "ok", "value": getattr(client, request["f"])(*request["args"])}
    except Exception as error:
        reply = {"type": "info", "error": repr(error)}
    print(json.dumps({"id": request["id"], **reply}), flush=True)
"""


def run_project(directory, behaviour, options, helpers=("store",)):
    require_compose()
    for name in ("gateway.py", "gateway_programs.py"):
        shutil.copy(SUPPORT / "defects" / name, directory)
    (directory / "client.py").write_text(CLIENT)
    common = {"image": find_shell_image(), "init": True, "volumes": [".:/app:ro"]}
    program = "python3 /app/gateway_programs.py"
    services = {
        "app": {**common, "command": f"{program} gateway 7000 store:8000 {behaviour}", "depends_on": [*helpers]},
        **{name: {**common, "command": f"sh -c 'mkdir -p data; {program} store 8000'"} for name in helpers},
    }
    section = {"nodes": ["app"], "port": 7000, "client": [sys.executable, "client.py"], "workloads": ["set"]}
    file = write_project(directory, services, {**section, "operation_timeout_s": 3})
    return run_for_results(directory, "--compose", file, "--rate", "30", "--seed", "1", *options.split())


@pytest.mark.docker
@pytest.mark.release
def test_explore_loses_the_reply_of_a_helper_in_compose(tmp_path):
    results = run_project(tmp_path, "retry", "--nemesis explore:points-requests --time-limit 1")
    assert results["verdict"] == "invalid"
    assert f"after {WRITE}" in results["reason"]


@pytest.mark.docker
@pytest.mark.slow
@pytest.mark.parametrize("fault", ["kill", "pause", "partition", "packets:delay"])
def test_a_fault_aims_at_a_helper_in_compose(tmp_path, fault):
    results = run_project(tmp_path, "retry-once", f"--nemesis {fault}:helper=store --interval 1 --time-limit 3")
    assert results["verdict"] == "valid", results["reason"]
    assert results["faults"]
    assert "service store" not in results["warnings"]


@pytest.mark.docker
@pytest.mark.slow
def test_a_dependency_that_no_node_uses_gets_a_warning_in_compose(tmp_path):
    results = run_project(tmp_path, "report", f"--nemesis pause:helper=idle {BRIEF}", helpers=("store", "idle"))
    assert results["verdict"] == "valid", results["reason"]
    assert "service idle" in results["warnings"]
