"""In real time, events share writes, yet each invocation is in the file before its call is sent."""

from __future__ import annotations

import asyncio
import json
import os
import subprocess
import sys
from collections import Counter
from pathlib import Path

import pytest

from splitbrain.harness.environments.local import namespaces
from splitbrain.harness.environments.real.runtime import AsyncioRuntime
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.generator import AnyOf, Calls, Limit, OnThreads, Template, clients
from splitbrain.harness.generator.interpreter import Completion, Interpreter
from splitbrain.harness.run.files.history import HistoryFile
from splitbrain.harness.run.operations.driver import Driver
from support.machines.leftovers import processes_naming
from support.processes.waiting import async_eventually, eventually

LONG_S = 60.0
WORKERS = 4


def unique_writes(count):
    values = iter(range(count))
    return Limit(count, Calls(lambda random: Template("write", value=next(values))))


def on_thread(thread, generator):
    return OnThreads("clients", lambda candidate: candidate == thread, generator)


def read_lines(path):
    return [json.loads(line) for line in path.read_text().splitlines()]


class Bench:
    """A driver on asyncio, whose threads all use the same handler."""

    def __init__(self, path, streams):
        self.path, self.runtime, self.interpreter = path, AsyncioRuntime(), Interpreter(WORKERS, streams(1))

    def drive(self, generator, handle, workers=None):
        """Return the lines that are in the file when the driver has finished, before it is closed."""
        recorder = HistoryFile(self.path)
        driver = Driver(self.runtime, self.interpreter, dict.fromkeys(range(WORKERS), handle), recorder, workers)
        try:
            self.runtime.run(lambda: driver.drive(generator))
            return read_lines(self.path)
        finally:
            recorder.close()


@pytest.fixture
def bench(tmp_path, streams):
    return Bench(tmp_path / "history.jsonl", streams)


class Connection:
    """A thread that must be prepared again after every `lifetime` operations."""

    def __init__(self, lifetime):
        self.lifetime, self.remaining = lifetime, 0

    @property
    def is_prepared(self):
        return self.remaining > 0

    async def prepare(self):
        await asyncio.sleep(0)
        self.remaining = self.lifetime


def test_each_call_lies_between_its_written_invocation_and_its_completion(bench):
    connections = {thread: Connection(lifetime=thread + 1) for thread in range(WORKERS)}
    sent_ns, answered_ns = {}, {}

    async def handle(event):
        sent_ns[event.value] = bench.runtime.now_ns()
        assert ("invoke", event.value) in [(line["type"], line["value"]) for line in read_lines(bench.path)]
        connection = connections[event.process % WORKERS]
        assert connection.is_prepared
        connection.remaining -= 1
        for _ in range(event.value % 3):
            await asyncio.sleep(0)
        answered_ns[event.value] = bench.runtime.now_ns()
        return Completion("ok" if event.value % 7 else "info")

    lines = bench.drive(clients(unique_writes(100)), handle, connections)
    assert [line["index"] for line in lines] == list(range(200))
    assert [line["time"] for line in lines] == sorted(line["time"] for line in lines)
    assert all(line["time"] <= sent_ns[line["value"]] for line in lines if line["type"] == "invoke")
    assert all(line["time"] >= answered_ns[line["value"]] for line in lines if line["type"] != "invoke")


def test_operations_that_complete_together_share_a_write_with_the_next_invocations(bench, monkeypatch):
    writes, write = [], os.write

    def record_write(descriptor, data):
        writes.append([json.loads(line)["type"] for line in data.splitlines()])
        return write(descriptor, data)

    async def handle(event):
        await asyncio.sleep(0)
        return Completion("ok")

    with monkeypatch.context() as patch:
        patch.setattr(os, "write", record_write)
        bench.drive(clients(unique_writes(2 * WORKERS)), handle)
    invocations, completions = ["invoke"] * WORKERS, ["ok"] * WORKERS
    assert writes == [invocations, completions + invocations, completions]


def test_a_completion_is_written_although_no_event_follows_and_a_thread_is_still_connecting(bench):
    class SlowConnection:
        is_prepared = False

        async def prepare(self):
            await async_eventually("the other thread has completed", lambda: len(read_lines(bench.path)) == 2, LONG_S)

    async def handle(event):
        return Completion("ok")

    generator = AnyOf(tuple(on_thread(thread, unique_writes(1)) for thread in (0, 1)))
    lines = bench.drive(generator, handle, {1: SlowConnection()})
    assert [(line["process"], line["type"]) for line in lines] == [(0, "invoke"), (0, "ok"), (1, "invoke"), (1, "ok")]


def test_no_call_is_sent_if_its_invocation_cannot_be_written(streams):
    sent = []

    async def handle(event):
        sent.append(event)
        return Completion("ok")

    with pytest.raises(EnvironmentFailure, match="cannot be written"):
        Bench(Path("/dev/full"), streams).drive(clients(unique_writes(100)), handle)
    assert sent == []


ADAPTER = """
import itertools, os, signal
from splitbrain import NodeStatus, System

RECEIVED = os.open("received.txt", os.O_WRONLY | os.O_CREAT | os.O_APPEND)
CALLS, STATE = itertools.count(1), {}

def receive(f, key, value=None):
    os.write(RECEIVED, f"{f} {key} {value}\\n".encode())
    if next(CALLS) == 1000:
        os.kill(os.getpid(), signal.SIGKILL)

class Blocking:
    def read(self, key):
        receive("read", key)
        return STATE.get(key)

    def write(self, key, value):
        receive("write", key, value)
        STATE[key] = value

class Async:
    async def read(self, key):
        return Blocking().read(key)

    async def write(self, key, value):
        Blocking().write(key, value)

class Fatal(System):
    settings = {"client": ["blocking", "async"]}

    def command(self, node, nodes):
        return ["sleep", "infinity"]

    def status(self, node, nodes):
        return NodeStatus()

    def client(self, node, nodes):
        return Async() if self.tuning["client"] == "async" else Blocking()
"""


@pytest.mark.slow
@pytest.mark.parametrize("client", ["blocking", "async"])
def test_after_sigkill_the_history_has_the_invocation_of_every_call_that_a_client_received(client, tmp_path):
    if (reason := namespaces.why_unavailable()) is not None:
        pytest.skip(reason)
    if namespaces.is_inside():
        pytest.skip("only a namespace of its own ends the node of a killed harness")

    def splitbrain(*words):
        command = [sys.executable, "-m", "splitbrain", *map(str, words)]
        variables = {**os.environ, "SPLITBRAIN_STATE": str(tmp_path / "state")}
        return subprocess.run(command, cwd=tmp_path, env=variables, capture_output=True, text=True, timeout=LONG_S)

    (tmp_path / "fatal.py").write_text(ADAPTER)
    options = ["--env", "local", "--nodes", 1, "--nemesis", "none", "--rate", 1_000_000, "--time-limit", 50]
    killed = splitbrain("run", "--system", "fatal.py", "--tuning", f"client={client}", *options)
    eventually("no process is left", lambda: processes_naming(str(tmp_path)) == [], LONG_S)

    received = Counter((tmp_path / "received.txt").read_text().splitlines())
    assert received.total() >= 1000, killed.stderr
    history = tmp_path / "store" / "current" / "history.jsonl"
    whole_lines = map(json.loads, history.read_text().split("\n")[:-1])
    invoked = Counter(f"{line['f']} {line['key']} {line['value']}" for line in whole_lines if line["type"] == "invoke")
    assert received <= invoked
    checked = splitbrain("check", history, "--model", "register", "--truncated-tail", "drop")
    assert checked.returncode == 0, checked.stdout + checked.stderr
