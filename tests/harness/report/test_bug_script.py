"""`reproduce.sh` and `export --verify`, on runs of real nodes."""

import io
import json
import math
import os
import shutil
import signal
import subprocess
import tarfile
from itertools import product
from pathlib import Path

import pytest
from msgspec.structs import replace

from splitbrain.harness.report.bug.saved_data import SavedData
from splitbrain.harness.report.bug.symptom import Symptoms
from splitbrain.harness.stored_runs.artefact import read_artefact
from splitbrain.harness.stored_runs.run import load_results
from support.plugins.sweeps import sweep
from support.processes.local_commands import run_command
from support.processes.waiting import eventually
from support.runs.bug_reports import (
    ADAPTER,
    WRITES,
    assert_reproduced,
    export,
    fail,
    follow,
    leads_with_script,
    list_processes_in,
    restart,
    subclass,
)

CLIENT = """
import json, os, socket, sys
print(json.dumps({"type": "ready", "operations": ["read", "write"]}), flush=True)
for request in map(json.loads, sys.stdin):
    try:
        with socket.create_connection((os.environ["SPLITBRAIN_ADDRESS"], os.environ["SPLITBRAIN_PORT"]), 4) as node:
            node.sendall(json.dumps([request["f"], *request["args"]]).encode() + b"\\n")
            reply = {"type": "ok", **json.loads(node.makefile().readline())}
    except (OSError, ValueError) as error:
        reply = {"type": "info", "error": str(error)}
    print(json.dumps({"id": request["id"], **reply}), flush=True)
"""


def write_archive(path, files):
    with tarfile.open(path, "w:gz") as archive:
        root = tarfile.TarInfo("data")
        root.type = tarfile.DIRTYPE
        root.mode = 0o755
        archive.addfile(root)
        for name, text in files.items():
            member = tarfile.TarInfo(name)
            member.size = len(text)
            archive.addfile(member, io.BytesIO(text.encode()))


@pytest.fixture(scope="module")
def failed_start(tmp_path_factory):
    directory = tmp_path_factory.mktemp("exit")
    steps = ["wait up to 30s for an update", "start kill on all", "stop kill"]
    (directory / "out").write_text(fail(directory, "--tuning bug=exit --recovery-timeout 5", steps))
    return directory


@pytest.fixture
def copy(failed_start, tmp_path):
    return Path(shutil.copytree(failed_start, tmp_path / "a copy", symlinks=True))


@pytest.mark.integration
def test_the_script_sets_the_node_up_shows_its_exit_and_leaves_nothing(copy):
    assert "--verify" in (copy / "out").read_text()
    assert "a stale lock file" in assert_reproduced(copy)
    files = sorted(copy.rglob("*"))
    done = follow(copy / "report", TMPDIR=str(copy))
    assert (done.returncode, "a stale lock file" in done.stdout, done.stderr) == (1, True, "")
    assert sorted(copy.rglob("*")) == files


@pytest.mark.slow
def test_a_script_that_was_not_run_comes_last(copy):
    assert export(copy)["outcome"] == "not tried"
    assert not leads_with_script(copy)


@pytest.mark.slow
def test_another_exit_with_the_same_status_is_no_reproduction(copy):
    system = subclass(copy, "def setup_commands(self, node, nodes): return []")
    assert export(copy, "--verify", system=system)["outcome"] == "not reproduced"
    assert not leads_with_script(copy)
    assert follow(copy / "report").returncode == 2


@pytest.mark.slow
def test_a_program_in_the_data_comes_from_the_adapter(copy):
    files = {"data/members": "[]", "data/server.py": f"open({str(copy / 'executed')!r}, 'w')"}
    write_archive(copy / "run/n1/crash-1.tar.gz", files)
    assert_reproduced(copy)
    assert not (copy / "executed").exists()


@pytest.mark.slow
@pytest.mark.parametrize("damage", ["truncated", "escaping", "missing", "record"])
def test_a_damaged_file_is_named_and_not_shipped(copy, damage):
    archive = copy / "run/n1/crash-1.tar.gz"
    if damage == "truncated":
        os.truncate(archive, archive.stat().st_size // 2)
    elif damage == "missing":
        archive.unlink()
    elif damage == "escaping":
        write_archive(archive, {"data/../../escaped": "x"})
    else:
        (copy / "run/n1/crash-1.json").write_text("{")
    summary = export(copy, "--verify")
    assert summary["outcome"] == "not tried"
    assert "crash-1" in summary["damage"][0]
    assert "crash-1" in (copy / "report/README.md").read_text()
    assert not list((copy / "report").rglob("*.gz"))


@pytest.mark.slow
def test_an_earlier_crash_is_tried_too(copy):
    record = json.loads((copy / "run/n1/crash-1.json").read_text())
    (copy / "run/n1/crash-9.json").write_text(json.dumps({**record, "number": 9, "time": record["time"] + 1}))
    write_archive(copy / "run/n1/crash-9.tar.gz", {"data/log": "not JSON"})
    assert_reproduced(copy)
    assert "crash-1.tar.gz" in (copy / "report/reproduce.sh").read_text()


@pytest.mark.slow
@pytest.mark.parametrize(("attribute", "environment"), [("image = 'kv:1'", "local"), ("about = ''", "docker")])
def test_commands_for_a_container_do_not_run_here(copy, attribute, environment):
    touch = ["touch", str(copy / "executed")]
    system = subclass(copy, f"{attribute}\n    def setup_commands(self, node, nodes): return [{touch}]")
    artefact = copy / "run/artefact.json"
    artefact.write_text(artefact.read_text().replace('"local"', f'"{environment}"'))
    assert export(copy, "--verify", system=system)["outcome"] == "not tried"
    if environment == "docker":
        assert follow(copy / "report").returncode == 2
    assert not (copy / "executed").exists()


@pytest.mark.slow
def test_the_time_limit_and_a_signal_end_all_processes(copy, monkeypatch):
    scratch = copy / "scratch"
    scratch.mkdir()
    monkeypatch.setenv("TMPDIR", str(scratch))
    system = subclass(copy, "def setup_commands(self, node, nodes): return ['touch up; setsid -w tail -f /dev/null']")
    assert export(copy, "--verify", "--time-limit", "1", system=system)["outcome"] == "not reproduced"
    assert (list_processes_in(scratch), list(scratch.iterdir())) == ([], [])

    with subprocess.Popen([copy / "report/reproduce.sh"]) as script:
        eventually("the set-up runs", lambda: list(scratch.glob("*/n1/up")), 30)
        script.send_signal(signal.SIGTERM)
        assert script.wait(30) == 2
    eventually("all processes have ended", lambda: not list_processes_in(scratch), 30)
    assert list(scratch.iterdir()) == []


@pytest.mark.slow
def test_the_script_cannot_change_the_stored_run(copy):
    system = subclass(copy, f"def setup_commands(self, node, nodes): return [{['touch', str(copy / 'run/new')]}]")
    assert export(copy, "--verify", system=system)["outcome"] == "not reproduced"
    assert not (copy / "run/new").exists()


@pytest.mark.slow
@pytest.mark.parametrize(
    "options",
    ["--pytest t.py --verify", "--bug-report r --time-limit 5", "--bug-report r --verify --time-limit 0"],
)
def test_an_option_that_would_be_ignored_is_refused(copy, options):
    assert run_command(copy, "export", "run", "--system", ADAPTER, *options.split()).returncode == 254


@pytest.mark.slow
def test_peers_are_started_at_the_addresses_that_their_data_names(tmp_path):
    fail(tmp_path, "--nodes 3 --tuning bug=greeting --workload eventual-register --recovery-timeout 5")
    assert "unknown entry" in assert_reproduced(tmp_path)
    assert follow(tmp_path / "report").returncode == 1


@pytest.mark.slow
def test_every_node_is_asked_and_peers_that_did_not_crash_have_their_final_data(tmp_path):
    steps = [*WRITES, "start kill on n3", "stop kill"]
    system = subclass(tmp_path, "convergence_s = 0.5")
    options = "--nodes 3 --tuning bug=replica --workload eventual-register --preload 300 --recovery-timeout 3"
    fail(tmp_path, options, steps, system)
    assert "n3" in assert_reproduced(tmp_path, "--signature", "linearizable", system=system)
    assert sorted(path.parent.name for path in tmp_path.glob("report/*/final.tar.gz")) == ["n1", "n2"]


@pytest.mark.slow
def test_a_counterexample_that_is_newer_than_the_crash_gives_way_to_an_older_key(tmp_path):
    system = subclass(tmp_path, "convergence_s = 0.5\n    def client(self, node, nodes): return Client(node, [node])")
    steps = [*restart(), *WRITES]
    fail(tmp_path, "--nodes 2 --tuning bug=replica --workload eventual-register --recovery-timeout 3", steps, system)
    events = list(map(json.loads, (tmp_path / "run" / "history.jsonl").read_text().splitlines()))
    newest_key = max(event["key"] for event in events if event["f"] == "write" and event["type"] == "ok")
    calls = [event for event in events if event["type"] == "invoke" and event.get("key") == newest_key]

    path = tmp_path / "run" / "results.json"
    results = json.loads(path.read_text())
    violation = results["checks"]["linearizable"]["violation"]
    template = violation["window"][-1]
    violation["window"] = [template | {"process": call["process"], "call_time": call["time"]} for call in calls]
    violation["rule"] = "lost write"
    path.write_text(json.dumps(results))
    assert f"read({newest_key})" not in assert_reproduced(tmp_path, system=system)


@pytest.mark.slow
@pytest.mark.parametrize(
    "options",
    sweep(
        [
            "--workload set --recovery-timeout 3",
            *(f"--workload {name}" for name in ("register", "counter", "queue", "log")),
            *(f"--tuning bug={bug} --recovery-timeout 5" for bug in ("line", "hang", "read-only")),
            "--env sim",
        ],
        few=1,
    ),
)
def test_each_kind_of_failure_is_reproduced(tmp_path, options):
    fail(tmp_path, options)
    assert_reproduced(tmp_path)


@pytest.mark.slow
def test_a_client_program_asks_only_if_the_user_names_it(tmp_path):
    (tmp_path / "client.py").write_text(CLIENT)
    client = ["--client", "python3 client.py"]
    fail(tmp_path, "--concurrency 2", extra=client)
    assert_reproduced(tmp_path, *client)
    assert (tmp_path / "report/adapter/client.py").exists()
    shutil.rmtree(tmp_path / "report")
    export(tmp_path)
    assert "client.py" not in (tmp_path / "report/reproduce.sh").read_text()


@pytest.mark.slow
def test_a_failure_that_is_not_in_the_data_is_not_reproduced(tmp_path):
    fail(tmp_path, "--tuning bug=outside")
    assert export(tmp_path, "--verify")["outcome"] == "not reproduced"
    assert not leads_with_script(tmp_path)


@pytest.mark.slow
@pytest.mark.parametrize("earlier", sweep([restart("n3"), WRITES], few=1))
def test_a_stale_read_in_a_partition_is_not_reproduced(tmp_path, earlier):
    if not shutil.which("redis-server"):
        pytest.skip("redis-server is not installed")
    steps = [*earlier, "start partition on n3", "wait 2s", "stop partition"]
    fail(tmp_path, "--nodes 3 --tuning reads=replica", steps, "redis")
    assert export(tmp_path, "--verify", system="redis")["outcome"] != "reproduced"
    assert not leads_with_script(tmp_path)


@pytest.mark.slow
def test_null_from_data_without_any_file_is_no_reproduction(tmp_path):
    command = "['sh', '-c', 'rm -f data/log; exec \"$@\"', 'sh', *super().command(node, nodes)]"
    system = subclass(tmp_path, f"def command(self, node, nodes): return {command}")
    fail(tmp_path, "", system=system)
    write_archive(tmp_path / "run/n1/crash-1.tar.gz", {})
    assert export(tmp_path, "--verify", system=system)["outcome"] == "not reproduced"


@pytest.mark.slow
def test_a_path_of_the_run_in_the_data_leads_to_the_copy(copy):
    lock = copy / "run/n1/data/lock"
    write_archive(copy / "run/n1/crash-1.tar.gz", {"data/members": "[]", "data/path": str(lock)})
    command = "['sh', '-ec', 'touch \"$(cat data/path)\"; rm data/lock; \"$@\"', 'sh', *super().command(node, nodes)]"
    assert_reproduced(copy, system=subclass(copy, f"def command(self, node, nodes): return {command}"))
    assert follow(copy / "report").returncode == 1
    assert not lock.exists()


@pytest.mark.slow
def test_each_failure_of_a_run_can_be_reported_without_a_password_that_was_drawn(tmp_path):
    methods = [
        "def variables(self, node, nodes): return {'DB_PASSWORD': 'drawn' + __import__('os').urandom(8).hex()}",
        "def command(self, node, nodes):",
        "    complaint = '[ ! -s data/log ] || echo FATAL no login with $DB_PASSWORD; exec \"$@\"'",
        "    return ['sh', '-c', complaint, 'sh', *super().command(node, nodes)]",
    ]
    system = subclass(tmp_path, "\n    ".join(methods))
    fail(tmp_path, "--tuning bug=exit --recovery-timeout 5", system=system)
    for signature, wanted in (("recovery", "exited with status 1"), ("FATAL", "no login")):
        assert wanted in assert_reproduced(tmp_path, "--signature", signature, system=system)
        assert "with drawn" not in (tmp_path / "report/timeline.txt").read_text()
        shutil.rmtree(tmp_path / "report")


@pytest.mark.slow
def test_an_erase_after_the_counterexample_does_not_excuse_its_lost_write(tmp_path):
    command = "['sh', '-c', 'rm -f data/log; exec \"$@\"', 'sh', *super().command(node, nodes)]"
    system = subclass(tmp_path, f"def command(self, node, nodes): return {command}")
    fail(tmp_path, "--workload register", system=system)
    history = tmp_path / "run" / "history.jsonl"
    events = list(map(json.loads, history.read_text().splitlines()))
    keys = {event["key"] for event in events if event["f"] == "write"}
    with history.open("a") as file:
        for number, (key, kind) in enumerate(product(keys, ("invoke", "ok")), 1):
            position = {"index": events[-1]["index"] + number, "time": events[-1]["time"] + number}
            print(json.dumps({**position, "type": kind, "process": 999, "f": "erase", "key": key}), file=file)
    assert "null" in assert_reproduced(tmp_path, "--signature", "linearizable", system=system)


@pytest.mark.slow
def test_a_right_answer_proves_nothing_if_the_data_has_a_later_write(tmp_path):
    command = "['sh', '-c', 'rm -f data/log; exec \"$@\"', 'sh', *super().command(node, nodes)]"
    system = subclass(tmp_path, f"def command(self, node, nodes): return {command}")
    fail(tmp_path, "--workload register", system=system)
    run = tmp_path / "run"
    test = read_artefact(run).definition
    test = replace(test, system=str(tmp_path / system))
    results = load_results(run)
    (tmp_path / "report").mkdir()
    saved = SavedData(run, results, test.nodes, tmp_path / "report")
    [at_crash, *_] = saved.list_restarts("linearizable")
    symptoms = Symptoms(run, test, test.new_system(), results, "linearizable")
    assert not symptoms.describe(at_crash).may_be_overwritten

    key = symptoms.describe(at_crash).calls[0].arguments[0]
    last = json.loads((run / "history.jsonl").read_text().splitlines()[-1])
    with (run / "history.jsonl").open("a") as file:
        for number, kind in enumerate(("invoke", "ok"), 1):
            position = {"index": last["index"] + number, "time": last["time"] + number}
            print(
                json.dumps({**position, "type": kind, "process": 999, "f": "write", "key": key, "value": 7}), file=file
            )
    at_end = at_crash._replace(data={"n1": at_crash.data["n1"]._replace(time_s=math.inf)})
    assert Symptoms(run, test, test.new_system(), results, "linearizable").describe(at_end).may_be_overwritten
