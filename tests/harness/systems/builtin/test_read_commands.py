"""Each built-in `read_command` prints what the adapter's client has stored, in a form that a reproducer understands."""

import json
import shutil

import pytest
from msgspec.structs import replace

import splitbrain.systems
from splitbrain.checkers.history import History
from splitbrain.harness.definition.validation import validate_test
from splitbrain.harness.report.bug.expectation import KeyHistory, choose_question, split_by_key
from splitbrain.harness.report.bug.support.answers import Answer
from splitbrain.harness.report.bug.support.clients import parse_output
from splitbrain.harness.run.operations.data import create_workload
from splitbrain.harness.stored_runs.artefact import read_artefact
from splitbrain.harness.stored_runs.run import read_events
from support.plugins.sweeps import sweep
from support.processes.local_commands import run_command

PROGRAMS = {
    "Raft": "sh",
    "Redis": "redis-cli",
    "Etcd": "etcdctl",
    "PostgreSQL": "pg_ctlcluster",
    "ZooKeeper": "/usr/share/zookeeper/bin/zkCli.sh",
    "Nats": "/usr/sbin/nats-server",
}
ADAPTER = """
import itertools, json, pathlib, splitbrain, splitbrain.systems

def is_commit(event):
    return event["f"] == "txn" and event["value"][0][0] in ("append", "insert")

class Ask(splitbrain.Fault):
    def start(self, node, nodes):
        here = pathlib.Path(__file__).parent
        events = (json.loads(line) for line in (here / "run/history.jsonl").open() if '"ok"' in line)
        # The few updates before the preload only warm the cluster up.
        updates = (event for event in events if event["f"] in ("write", "add", "append", "put") or is_commit(event))
        update = next(itertools.islice(updates, 10, None))
        preloaded = update["value"][0][1] if update["f"] == "txn" else update["key"]
        outputs = {{key: node.run(self.system.read_command(node, key)).stdout for key in (preloaded, 987654)}}
        (here / "outputs.json").write_text(json.dumps(outputs))
        return "asked"

class Asked(splitbrain.systems.{base}):
    faults = [Ask]
"""
CASES = [
    *(f"{base} register" for base in PROGRAMS),
    *("Redis list-append", "Etcd set", "Etcd scan", "PostgreSQL predicate", "PostgreSQL list-append", "Nats log"),
]


@pytest.mark.slow
@pytest.mark.parametrize("case", sweep(CASES, few=len(PROGRAMS)))
def test_the_command_prints_a_stored_key_and_nothing_for_another(tmp_path, case):
    base, name = case.split()
    if not shutil.which(PROGRAMS[base]):
        pytest.skip(f"{PROGRAMS[base]} is not installed")
    (tmp_path / "asked.py").write_text(ADAPTER.format(base=base))
    (tmp_path / "steps.toml").write_text('steps = ["wait up to 30s for an update", "start ask on n1", "stop ask"]')
    options = "--env local --nodes 1 --scenario steps.toml --preload 20 --time-limit 1 --operation-timeout 15"
    done = run_command(tmp_path, "run", "--system", "asked.py", "--workload", name, *options.split(), "--directory=run")
    assert done.returncode == 0, done.stdout + done.stderr

    test = validate_test(read_artefact(tmp_path / "run").definition)
    workload = create_workload(replace(test, system=base.lower()), getattr(splitbrain.systems, base)())
    (key, stored), (_, absent) = json.loads((tmp_path / "outputs.json").read_text()).items()
    events = read_events(tmp_path / "run/history.jsonl")
    times = [event.time for event in events if event.process == "nemesis"]
    operations = split_by_key(workload, History.of_events(events))[int(key)]
    call, expectation = choose_question(workload, KeyHistory(int(key), operations, min(times), max(times)))
    assert expectation.find_problems(expectation.abbreviate(Answer(parse_output(stored, call.form)))) == []
    assert parse_output(absent, call.form) is None
    assert expectation.find_problems(Answer(None)) != []
