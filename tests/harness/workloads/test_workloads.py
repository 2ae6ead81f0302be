"""Every workload: what is correct passes, also when replies are lost; a bug that the registers do not have is found.

The objects are those of examples/objects, called directly in virtual time.
"""

from __future__ import annotations

import json
import re
import shlex
import subprocess
import sys
from contextlib import redirect_stdout, suppress
from importlib.util import module_from_spec, spec_from_file_location
from io import StringIO
from random import Random
from types import SimpleNamespace

import pytest
from click.exceptions import Exit

from splitbrain import Completion, Event, Mismatch, Versioned, Workload, simulate
from splitbrain.checkers import Budget, History, Verdict
from splitbrain.harness.checks.coverage import count_overlaps
from splitbrain.harness.clients import cas_objects
from splitbrain.harness.clients.base import Indefinite
from splitbrain.harness.commands.check.command import check_command
from splitbrain.harness.commands.check.flags import CheckFlags
from splitbrain.harness.environments.local.environment import LocalEnvironment
from splitbrain.harness.environments.sim.loop import Loop, SimFuture
from splitbrain.harness.generator import TimeLimit
from splitbrain.harness.generator.interpreter import Interpreter
from splitbrain.harness.nodes.policy import VIRTUAL_TIME
from splitbrain.harness.run.files.history import HistoryFile
from splitbrain.harness.run.operations.driver import Driver, Worker
from splitbrain.harness.workloads import WORKLOADS, is_served
from splitbrain.harness.workloads.pace import Pace
from support import ROOT

ON_OBJECTS = cas_objects.WORKLOADS
PACE = Pace(workers=6, nodes=3, rate=400)
SECONDS = 3

GUIDE = (ROOT / "docs" / "workloads.md").read_text()

spec = spec_from_file_location("objects_server", ROOT / "examples" / "objects" / "server.py")
server = module_from_spec(spec)
spec.loader.exec_module(server)


class Bench:
    """Clients of objects in memory. Each request and each reply takes a while, and one in thirty gets lost."""

    policy = VIRTUAL_TIME
    loses_messages = True

    def __init__(self, objects, seed, *, only_registers=False):
        self.loop, self.random, self.objects = Loop(), Random(seed), objects
        self.only_registers = only_registers

    def now_ns(self):
        return self.loop.now_ns

    def call_at(self, time_ns, callback):
        self.loop.at(time_ns, lambda _: callback())

    def spawn(self, task):
        self.loop.spawn(task)

    def future(self):
        return SimFuture()

    async def open(self):
        pass

    def close(self):
        pass

    async def call(self, operation, *arguments):
        if self.only_registers and operation in cas_objects.TRANSITIONS:
            return await cas_objects.execute_with_cas(self.call, operation, *arguments)
        await self.travel()
        result = getattr(self.objects, operation)(*arguments)
        result = list(result) if isinstance(result, list) else dict(result) if isinstance(result, dict) else result
        await self.travel()
        return result

    async def travel(self):
        await self.loop.sleep(self.random.expovariate(200))
        if self.random.random() < 1 / 60 and self.loses_messages:
            raise Indefinite("lost")

    def verdict(self, name, path):
        self.loses_messages = name != "at-least-once-queue"  # these queues never deliver an element again
        """Run the workload as `harness.run.runner` does, and return the result of its check."""
        workload, recorder = WORKLOADS.find(name)(), HistoryFile(path / f"{self.random.random()}.jsonl")
        streams = {name: Random(f"{self.random.random()}{name}") for name in ("generator", "clients")}
        workers = [Worker(lambda: self, workload.carry_out) for _ in range(PACE.workers)]
        handlers = {thread: worker.handle for thread, worker in enumerate(workers)}
        driver = Driver(self, Interpreter(PACE.workers, streams), handlers, recorder)

        async def main():
            await driver.drive(TimeLimit(SECONDS, workload.generator(PACE)))
            before = recorder.events()
            keys = unserved = workload.keys(before)
            deadline_ns = self.now_ns() + 10**10  # a drain waits for lost elements until then
            while unserved and self.now_ns() < deadline_ns:
                await driver.drive(workload.final_generator(unserved, PACE))
                unserved = workload.unserved(keys, recorder.events(len(before)))

        self.loop.run(main)
        recorder.close()
        return workload.check(History.of_events(recorder.events()), Budget(seconds=60))


class Registers:
    """Objects that are only registers."""

    def __init__(self):
        self.values = {}

    def read(self, key):
        return self.values.get(key)

    def cas(self, key, old, new):
        found = self.values.get(key)
        if found != old:
            return Mismatch(found)
        self.values[key] = new
        return True


@pytest.mark.integration
@pytest.mark.parametrize("name", ON_OBJECTS)
def test_what_is_correct_passes(name, tmp_path):
    for seed in range(3):
        result = Bench(server.Objects(is_buggy=False), seed).verdict(name, tmp_path)
        assert result.verdict is Verdict.VALID, result.reason


@pytest.mark.integration
@pytest.mark.parametrize("name", ON_OBJECTS)
def test_a_bug_is_found(name, tmp_path):
    result = Bench(server.Objects(is_buggy=True), 1).verdict(name, tmp_path)
    assert result.verdict is Verdict.INVALID, result.reason
    assert result.violation is not None


def test_which_the_workload_on_registers_does_not_see(tmp_path):
    result = Bench(server.Objects(is_buggy=True), 1).verdict("register", tmp_path)
    assert result.verdict is Verdict.VALID, result.reason


@pytest.mark.parametrize("nodes", [1, 2, 3, 5, 7])
def test_at_least_three_clients_write_to_each_object(nodes):
    for workers in range(6, 200):
        pace = Pace(workers, nodes, rate=1.0)
        smallest = workers % pace.group or pace.group
        assert smallest - pace.readers >= 3, workers


@pytest.mark.parametrize("workers", range(1, 6))
def test_a_few_clients_all_write(workers):
    pace = Pace(workers, nodes=3, rate=1.0)
    assert pace.group - pace.readers >= min(workers, 2)


@pytest.mark.parametrize("name", WORKLOADS)
def test_updates_compete_in_every_workload_however_fast_the_system_is(name, simulate):
    """Here each operation takes a millisecond, and there is one in 50 ms."""
    workload = WORKLOADS[name]()
    schedule = simulate(workload.generator(Pace(6, nodes=1, rate=20.0)), workers=6, latency_ms=1, limit=400)
    updates, pairs = count_overlaps(schedule.events, workload.reads)
    assert updates >= 100
    assert pairs >= 5


@pytest.mark.parametrize("name", WORKLOADS)
def test_a_workload_declares_whether_it_can_give_each_key_one_update(name, simulate):
    calm = SimpleNamespace(change_count=0, is_unsettled=False)

    def list_events(updates_once):
        pace = Pace(6, nodes=1, rate=20.0, disruptions=calm, updates_once=updates_once)
        return simulate(WORKLOADS[name]().generator(pace), workers=6, latency_ms=1, limit=200).events

    assert WORKLOADS[name].can_update_once == (list_events(True) != list_events(False))


@pytest.mark.slow
@pytest.mark.rotated
@pytest.mark.skipif(LocalEnvironment.why_unavailable() is not None, reason="no private network namespace here")
@pytest.mark.parametrize("name", ["register", *ON_OBJECTS])
def test_the_example_finds_its_bugs_as_the_guide_says(name, tmp_path):
    (command,) = re.findall(r"^splitbrain (run --system .*)$", GUIDE, re.MULTILINE)
    words = shlex.split(command.replace("--workload lock", f"--workload {name}"))
    done = subprocess.run(
        [sys.executable, "-m", "splitbrain", *words, "--store", str(tmp_path)],
        cwd=ROOT, capture_output=True, text=True, timeout=300,
    )  # fmt: skip
    assert done.returncode == (0 if name == "register" else 1), done.stdout + done.stderr


@pytest.mark.integration
@pytest.mark.parametrize("name", ON_OBJECTS)
def test_registers_with_compare_and_set_serve_every_workload(name, tmp_path):
    result = Bench(Registers(), 1, only_registers=True).verdict(name, tmp_path)
    assert result.verdict is Verdict.VALID, result.reason


def test_a_run_is_checked_again_as_its_workload_does(tmp_path):
    """By the model that would be guessed, the debts of this bank would be a violation."""
    events = [
        {"type": "invoke", "process": 0, "f": "transfer", "value": ["a", "b", 3]},
        {"type": "ok", "process": 0, "f": "transfer", "value": ["a", "b", 3]},
        {"type": "invoke", "process": 0, "f": "read"},
        {"type": "ok", "process": 0, "f": "read", "value": {"a": -3, "b": 3}},
    ]
    (tmp_path / "history.jsonl").write_text("".join(json.dumps(event) + "\n" for event in events))
    assert verdict_of(tmp_path) == ("bank", "invalid")
    (tmp_path / "test.json").write_text('{"workload": "bank"}')
    assert verdict_of(tmp_path) == ("bank", "valid")


def verdict_of(directory):
    """The model and the verdict that `splitbrain check` prints."""
    with redirect_stdout(StringIO()) as output, suppress(Exit):
        check_command([directory], CheckFlags(as_json=True))
    (row,) = json.loads(output.getvalue())["files"]
    return row["model"], row["verdict"]


@pytest.mark.integration
def test_the_workload_in_the_guide_works(tmp_path):
    (tmp_path / "jobs.py").write_text(re.findall(r"```python\n(.*?)^```", GUIDE, re.MULTILINE | re.DOTALL)[-1])
    for is_buggy, verdict in ((False, Verdict.VALID), (True, Verdict.INVALID)):
        assert (
            Bench(server.Objects(is_buggy), int(is_buggy)).verdict(str(tmp_path / "jobs.py"), tmp_path).verdict
            is verdict
        )


def test_a_system_serves_every_workload_whose_calls_its_clients_have():
    registers = {"cas-register", "register", "eventual-register"}
    for served, others in (("set", {"set", "set-full"}), ("cas-register", registers)):
        assert {name for name, workload in WORKLOADS.items() if is_served(workload, [served])} == others


def test_the_guide_names_every_workload_and_its_methods():
    for name, workload in WORKLOADS.items():
        row = next((line for line in GUIDE.splitlines() if line.startswith(f"| `{name}` |")), None)
        assert row is not None, f"docs/workloads.md has no row for {name}"
        assert "the same |" in row or all(f"`{method}(" in row for method in workload.calls), name


OF_VERSIONS = """
from splitbrain import Workload, check, generators as g

class Mixed(Workload):
    calls = ["read", "write", "cas"]

    def generator(self, pace):
        def on(key):
            numbers = iter(range(1, 10**9))
            read = g.Calls(lambda _: g.Template("read", key))
            write = g.Calls(lambda _: g.Template("write", key, next(numbers)))
            return g.Limit(50, g.Mix((read, write)))
        return g.clients(g.Stagger(1 / pace.rate, g.PerKey(pace.workers, on)))

    def check(self, history, budget):
        assert all(one.version for one in history.operations if one.f == "write" and one.status == "ok")
        return check(history, "versioned-register", budget=budget)
"""


def test_a_workload_of_the_users_gets_values_and_versions_apart(tmp_path):
    (tmp_path / "mixed.py").write_text(OF_VERSIONS)
    options = {"nodes": 3, "nemesis": "none", "time_limit": 1, "rate": 50}
    assert simulate(seed=1, workload=str(tmp_path / "mixed.py"), **options).verdict == "valid"


@pytest.mark.parametrize(
    ("f", "answer", "completion"),
    [
        ("read", Versioned(5, 2), Completion("ok", value=5, version=2)),
        ("read", Versioned(None, 0), Completion("ok", version=0)),
        ("write", Versioned(5, 3), Completion("ok", version=3)),
        ("cas", Versioned(6, 4), Completion("ok", version=4)),
        ("cas", Mismatch(5, 2), Completion("fail", error="mismatch", actual=5, version=2)),
        ("write", False, Completion("fail", error="refused")),
        ("read", 5, Completion("ok", value=5)),
    ],
)
def test_what_a_call_returns_becomes_its_completion(f, answer, completion):
    class Client:
        async def call(self, operation, *arguments):
            return answer

    class Plain(Workload):
        generator = check = None

    invocation = Event(index=0, time=0, type="invoke", process=0, f=f, value=None)
    with pytest.raises(StopIteration) as ended:
        Plain().call(Client(), invocation).send(None)
    assert ended.value.value == completion
