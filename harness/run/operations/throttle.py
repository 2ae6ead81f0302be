"""Keep the harness's own load from making a slow cluster time out.

A node may serve one request at a time, and finish a request that its client has given up. Concurrent clients then
build a backlog behind which every later operation times out, although each alone would be answered in time. If nodes
forward requests to a leader, all nodes share that backlog.

So once an operation has timed out behind more operations than could be served in turn, the cluster gets time for the
abandoned operations. From then on, it gets only as many slow operations at once as fit into the operation timeout.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Sequence
from contextlib import asynccontextmanager
from typing import NamedTuple

from splitbrain.checkers.history import Event, Process
from splitbrain.harness.clients.base import is_timeout_error
from splitbrain.harness.definition.test import Test
from splitbrain.harness.environments.base import Node
from splitbrain.harness.generator.interpreter import Completion
from splitbrain.harness.nodes.runtime import Runtime

_POLL_S = 0.02
_DECAY = 0.9
"""How much of an estimate of latency survives a quicker answer. Latencies vary, and the slow answers cause backlogs."""


class _Request(NamedTuple):
    """What decides how long an operation takes."""

    node: Node
    is_update: bool


class Throttle:
    """The limit on concurrent operations during one audit. It has no effect until the cluster has been overloaded."""

    def __init__(
        self, test: Test, runtime: Runtime, is_update: Callable[[Event], bool], serving_nodes: Collection[Node]
    ) -> None:
        """The `serving_nodes` have answered a client before."""
        self.is_active = False
        self.overloaded_nodes: set[Node] = set()
        """The nodes with a timeout that the load can explain."""
        self._test = test
        self._runtime = runtime
        self._is_update = is_update
        self._answering = set(serving_nodes)
        self._drained_s = 0.0
        """When the abandoned operations should be done."""
        self._latencies_s: dict[_Request, float] = {}
        """How long the slower of the recent answers have taken."""
        self._timed_out: set[_Request] = set()
        """The requests whose latest operation has timed out."""
        self._running: dict[Process, _Request] = {}
        self._peaks: dict[Process, list[_Request]] = {}
        """For each running operation, all requests at the busiest moment since it began."""
        self._waiting: dict[Process, _Request] = {}

    @asynccontextmanager
    async def take_turn(self, planned: Event) -> AsyncIterator[None]:
        """Wait until the operation may begin, and keep its turn during the block. Turns are in the order of calls."""
        request = self._waiting[planned.process] = self._describe(planned)
        try:
            while self.is_active and not self._has_turn(planned.process, request):
                await self._runtime.sleep(_POLL_S)
            yield
        finally:
            del self._waiting[planned.process]

    async def watch(self, invocation: Event, operation: Awaitable[Completion]) -> Completion:
        """Return the completion of the operation, and note what it shows about the cluster."""
        request = self._describe(invocation)
        began_s = self._now_s()
        self._running[invocation.process] = request
        self._note_load()
        try:
            completion = await operation
        finally:
            del self._running[invocation.process]
            others = self._peaks.pop(invocation.process)
        others.remove(request)
        latency_s = self._now_s() - began_s
        if is_timeout_error(completion.error):
            self._note_timeout(request, others)
            self._timed_out.add(request)
        elif completion.type == "ok" or latency_s > self._estimate_s(request):  # a quick error may skip the queue
            self._latencies_s[request] = max(latency_s, _DECAY * self._latencies_s.get(request, 0))
            self._timed_out.discard(request)
            self._answering.add(request.node)
        return completion

    def _note_load(self) -> None:
        for process in self._running:
            if len(self._running) > len(self._peaks.get(process, ())):
                self._peaks[process] = list(self._running.values())

    def _note_timeout(self, request: _Request, others: Sequence[_Request]) -> None:
        if self.is_active and request.node in self._answering and self._count_rivals(request, others):
            self._latencies_s[request] = self._test.operation_timeout_s  # the estimate has allowed too much load
        is_explained = not self._fits(request, others)
        if is_explained or not self.is_active:  # until then, any timeout may come from a backlog
            self._drained_s = max(self._drained_s, self._now_s()) + self._estimate_s(request)
        if not is_explained or request.node not in self._answering:  # some followers never answer
            return
        self.overloaded_nodes.add(request.node)
        # A single timeout may come from a key that hangs. A backlog causes several in a row, or at several nodes.
        at_same_node = [other for other in others if other.node == request.node]
        has_own_backlog = request in self._timed_out and not self._fits(request, at_same_node)
        self.is_active |= has_own_backlog or len(self.overloaded_nodes) > 1

    def _has_turn(self, process: Process, request: _Request) -> bool:
        earlier = list(self._waiting.values())[: list(self._waiting).index(process)]
        return self._now_s() >= self._drained_s and self._fits(request, [*self._running.values(), *earlier])

    def _fits(self, request: _Request, others: Sequence[_Request]) -> bool:
        """Return whether the request would be answered in time if it had to wait for the others."""
        rivals = self._count_rivals(request, others)
        return not rivals or (rivals + 1) * self._estimate_s(request) <= self._test.operation_timeout_s

    def _count_rivals(self, request: _Request, others: Sequence[_Request]) -> int:
        """Count the others that are at least half as slow. Quicker requests add little to the wait."""
        least_s = self._estimate_s(request) / 2
        return sum(self._estimate_s(other) >= least_s for other in others)

    def _estimate_s(self, request: _Request) -> float:
        """Return the latency of such a request. One that has had no answer yet counts as the slowest of its like."""
        if request in self._latencies_s:
            return self._latencies_s[request]
        alike_s = [latency_s for other, latency_s in self._latencies_s.items() if other.is_update == request.is_update]
        return max(alike_s or self._latencies_s.values(), default=0)

    def _describe(self, operation: Event) -> _Request:
        return _Request(self._test.find_node(operation.process), self._is_update(operation))

    def _now_s(self) -> float:
        return self._runtime.now_ns() / 1e9
