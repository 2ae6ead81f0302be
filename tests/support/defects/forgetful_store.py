"""Variants of `ailing_store` that mishandle single keys. The defects are in the clients, which share one process."""

import time
from concurrent.futures import Future
from functools import partial, partialmethod
from random import Random

import ailing_server
import ailing_store

KEYS_BEFORE_DEFECT = 40
"""More keys than the survey updates, and so the middle of a preload of 80."""
CONVERGENCE_S = 20
_ELSEWHERE = -1


class Store(ailing_store.AilingStore):
    """Correct, unless a subclass changes `handle`."""

    def client(self, node, nodes):
        return _Client(self, node)

    def handle(self, node, send, method, *arguments):
        return send(method, *arguments)


class _Client(ailing_store.Client):
    def __init__(self, store, node):
        super().__init__(node.address, node.port)
        self._store = store
        self._node = node.name
        for name, method in vars(ailing_store.Client).items():
            if isinstance(method, partialmethod):
                setattr(self, name, partial(self.call, name))

    def call(self, *request):
        return self._store.handle(self._node, super().call, *request)


class _CountsKeys(Store):
    def __init__(self, **keywords):
        super().__init__(**keywords)
        self._updated = set()

    def count_updated_keys(self, method, arguments):
        """Return how many keys have had an update, including this request."""
        if ailing_server.is_update(method, arguments):
            self._updated.update(ailing_server.list_keys(method, arguments))
        return len(self._updated)


class LosesKey(_CountsKeys):
    """The first update of one key is acknowledged, but stored under another key."""

    has_struck = False

    def handle(self, node, send, method, *arguments):
        if self.has_struck or self.count_updated_keys(method, arguments) <= KEYS_BEFORE_DEFECT:
            return send(method, *arguments)
        self.has_struck = True
        if method == "transact":
            return arguments[0]
        return send(method, _ELSEWHERE, *arguments[1:])


class Full(_CountsKeys):
    def handle(self, node, send, method, *arguments):
        if method == "write" and self.count_updated_keys(method, arguments) > KEYS_BEFORE_DEFECT:
            raise ailing_server.RefusedError("the quota is used up")
        return send(method, *arguments)


class ScattersItsHeap(Store):
    """Correct, but leaves holes in the heap, so that later futures have their addresses in another order."""

    def __init__(self, **keywords):
        super().__init__(**keywords)
        self._kept = []

    def client(self, node, nodes):
        futures = [Future() for _ in range(500)]
        Random(0).shuffle(futures)
        self._kept += futures[:100]
        return super().client(node, nodes)


class Eventual(Store):
    promised_consistency = "eventual"
    convergence_s = CONVERGENCE_S


class Diverges(Eventual):
    """At n2, the first write of a register wins, for `stale_s` after the last."""

    stale_s = float("inf")

    def __init__(self, **keywords):
        super().__init__(**keywords)
        self._written_s = {}

    def handle(self, node, send, method, key, *arguments):
        if method == "write":
            self._written_s[key] = time.monotonic()
        elif node == "n2" and self.is_stale(time.monotonic() - self._written_s.get(key, 0)):
            return next(iter(send("members", key)), None)
        return send(method, key, *arguments)

    def is_stale(self, age_s):
        return age_s < self.stale_s


class Converges(Diverges):
    stale_s = 3


class DivergesLate(Diverges):
    """The reads of a round come too early to see it."""

    def is_stale(self, age_s):
        return age_s > CONVERGENCE_S / 2


class LandsLate(Diverges):
    """All nodes agree on the first write of a register, and much later on the last."""

    stale_s = CONVERGENCE_S / 2

    def handle(self, node, send, method, key, *arguments):
        return super().handle("n2", send, method, key, *arguments)


class FallsSilent(Eventual):
    """Once clients have paused for the final wait, n2 refuses everything."""

    last_call_s = float("inf")
    has_paused = False

    def handle(self, node, send, method, *arguments):
        self.has_paused |= time.monotonic() - self.last_call_s > CONVERGENCE_S / 2
        self.last_call_s = time.monotonic()
        if node == "n2" and self.has_paused:
            raise ailing_server.RefusedError("gone")
        return send(method, *arguments)


class ClosesIdleConnections(Eventual):
    """Correct, but the first call on a connection fails after a pause, as it does with most servers."""

    workloads = ("eventual-register",)
    convergence_s = 3

    def client(self, node, nodes):
        return _IdleClient(self, node)


class _IdleClient(_Client):
    used_s = float("inf")

    def call(self, *request):
        idle_s = time.monotonic() - self.used_s
        self.used_s = time.monotonic()
        if idle_s > 2:
            raise ConnectionResetError("the connection was idle")
        return super().call(*request)


class NeverConverges(Diverges):
    workloads = ("eventual-register",)
    convergence_s = 1

    def handle(self, node, send, method, key, *arguments):
        is_single_call = key > 1_000_000  # of another step of `try`
        if is_single_call:
            return send(method, key, *arguments)
        return super().handle(node, send, method, key, *arguments)
