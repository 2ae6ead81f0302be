"""The throttle, against a server in virtual time that goes on with a request after its client has given up."""

from collections import defaultdict
from functools import partial
from random import Random
from types import SimpleNamespace

import pytest

from splitbrain.harness.environments.sim.loop import Loop, SimFuture
from splitbrain.harness.generator import Template, clients, operations
from splitbrain.harness.generator.interpreter import Completion, Interpreter
from splitbrain.harness.nodes.policy import VIRTUAL_TIME
from splitbrain.harness.run.files.history import HistoryFile
from splitbrain.harness.run.operations.driver import Driver
from splitbrain.harness.run.operations.throttle import Throttle

NODES = ("n1", "n2", "n3")
THREADS = 12
READS = 120
TIMEOUT_S = 1.0


def find_node(process):
    return NODES[process % len(NODES)]


class Server:
    """An operation takes one of the `services_s`, after those in the same queue. A `hanging` key is never served."""

    policy = VIRTUAL_TIME

    def __init__(self, services_s, find_queue, hanging=()):
        self.loop = Loop()
        self.spawn = self.loop.spawn
        self.sleep = self.loop.sleep
        self.future = SimFuture
        self._draw_service_s = partial(Random(1).choice, services_s)
        self._find_queue = find_queue
        self._hanging = hanging
        self._free_s = defaultdict(float)

    def now_ns(self):
        return self.loop.now_ns

    async def handle(self, event):
        now_s = self.now_ns() / 1e9
        queue = self._find_queue(event)
        self._free_s[queue] = max(self._free_s[queue], now_s) + self._draw_service_s()
        latency_s = self._free_s[queue] - now_s
        if latency_s > TIMEOUT_S or event.key in self._hanging:
            await self.sleep(TIMEOUT_S)
            return Completion("fail", error="timed out")
        await self.sleep(latency_s)
        return Completion("ok")


@pytest.fixture
def read_all(tmp_path, streams):
    """Return a function that reads the keys at a server, and returns the throttle and the keys that have timed out."""

    def run(server, threads=THREADS, is_update=lambda event: False):
        recorder = HistoryFile(tmp_path / "history.jsonl")
        handlers = dict.fromkeys(range(threads), server.handle)
        driver = Driver(server, Interpreter(threads, streams(1)), handlers, recorder)
        test = SimpleNamespace(find_node=find_node, operation_timeout_s=TIMEOUT_S)
        throttle = Throttle(test, server, is_update, serving_nodes=NODES)

        async def main():
            with driver.obey(throttle):
                await driver.drive(clients(operations(Template("read", key) for key in range(READS))))

        server.loop.run(main)
        recorder.close()
        return throttle, {event.key for event in recorder.events() if event.type == "fail"}

    return run


@pytest.mark.parametrize("service_s", [0.3, 0.6, 0.9])
@pytest.mark.parametrize("find_queue", [lambda event: find_node(event.process), lambda event: None], ids=["own", "one"])
def test_the_timeouts_of_an_overloaded_cluster_end(read_all, service_s, find_queue):
    throttle, failed = read_all(Server([service_s], find_queue))
    assert throttle.is_active
    assert max(failed) < 3 * THREADS


def test_few_operations_time_out_if_latencies_vary(read_all):
    _, failed = read_all(Server([0.2, 0.3, 0.45, 0.6, 0.7], find_queue=lambda event: None))
    assert len(failed - set(range(3 * THREADS))) <= READS / 20


def test_updates_count_as_slow_before_any_has_been_answered(read_all):
    server = Server([0.7], find_queue=lambda event: None)
    _, failed = read_all(server, threads=len(NODES), is_update=lambda event: event.key > 0)
    assert max(failed) < 3 * len(NODES)


@pytest.mark.parametrize("service_s", [0.01, 0.6])
def test_a_key_that_hangs_at_a_server_without_a_queue_does_not_slow_down_the_other_reads(read_all, service_s):
    server = Server([service_s], find_queue=lambda event: event.key, hanging={30})
    throttle, failed = read_all(server)
    assert not throttle.is_active
    assert failed == {30}
    assert server.now_ns() / 1e9 <= READS / THREADS * service_s + TIMEOUT_S


def test_the_load_does_not_explain_the_timeouts_of_a_fast_cluster(read_all):
    throttle, failed = read_all(Server([0.01], find_queue=lambda event: event.key, hanging=range(30, 90)))
    assert failed == set(range(30, 90))
    assert not throttle.overloaded_nodes
