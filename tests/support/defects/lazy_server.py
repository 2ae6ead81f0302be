"""A node of `lazy_store`. n1 has all data, and the other nodes relay to it, so only their `last` ever lags.

A follower that has restarted or lost its data reports the `last` of its shape:

    prompt      the leader's, after a moment
    steady      it advances by itself, but takes several seconds
    pushed      the leader's, once an update has come
    batched     each update advances it by a few entries
    trailing    it learns of each entry only with the next; so does every follower, even without a fault
    stuck       none, which is a defect
"""

import json
import os
import socket
import sys
import threading
import time
from contextlib import closing, suppress

from ailing_server import EXIT_STATUS, Connection, encode
from matrix_store import MemoryStore, is_update

SHAPES = ("prompt", "steady", "pushed", "batched", "trailing", "stuck")
PRIMARY = "n1"
PROMPT_S = 0.3
STEADY_S = 3
BATCH = 5


class Cluster:
    """The state of the whole cluster, which is kept at the primary. Any node can be called the leader."""

    def __init__(self, shape, workload):
        self._shape = shape
        self._store = MemoryStore(has_registers=workload == "rw-register")
        self._lock = threading.Lock()
        self._last = 0
        self._leader = PRIMARY
        self._restarts = {}
        """The time and the leader's `last` at each follower's latest restart, or None after its first start."""

    def call(self, node, method, *arguments):
        with self._lock:
            if method == "join":
                self._restarts[node] = (time.monotonic(), self._last) if node in self._restarts else None
                return None
            if method == "lead":
                self._leader = node
                return True
            if method == "status":
                return {"leader": self._leader, "last": self._last if node == self._leader else self._find_last(node)}
            self._last += is_update(method, arguments)
            return self._store.execute(method, arguments)[0]

    def _find_last(self, node):
        last = max(self._last - 1, 0) if self._shape == "trailing" else self._last
        if self._restarts[node] is None:
            return last
        restarted_s, last_at_restart = self._restarts[node]
        elapsed_s = time.monotonic() - restarted_s
        update_count = self._last - last_at_restart
        by_shape = {
            "prompt": last if elapsed_s > PROMPT_S else 0,
            "steady": int(last * elapsed_s / STEADY_S),
            "pushed": last if update_count else 0,
            "batched": BATCH * update_count,
            "trailing": last if update_count else 0,
            "stuck": 0,
        }
        return min(by_shape[self._shape], last)


class Node:
    def __init__(self, name, primary, data, shape, workload, max_requests):
        self._name = name
        self._address = primary
        self._cluster = Cluster(shape, workload) if name == PRIMARY else None
        self._requests_left = max_requests if os.path.exists(f"{data}/log") else None
        os.makedirs(data, exist_ok=True)
        with open(f"{data}/log", "w") as log:  # for a wipe to delete
            log.write(name)

    def serve_forever(self):
        while not self._has_joined():
            time.sleep(0.05)
        listener = socket.create_server(("", self._address[1]), backlog=64)
        while True:
            threading.Thread(target=self._serve, args=[listener.accept()[0]], daemon=True).start()

    def _has_joined(self):
        with suppress(OSError):
            self._call(self._name, "join")
            return True
        return False

    def _serve(self, connection):
        with suppress(OSError), connection, connection.makefile("rb") as lines:
            for request in map(json.loads, lines):
                self._count(request[0])
                relayed = request[1:] if request[0] == "relayed" else [self._name, *request]
                connection.sendall(encode({"result": self._call(*relayed)}))

    def _count(self, method):
        if self._requests_left is not None and method != "status":
            self._requests_left -= 1
            if self._requests_left < 0:
                os._exit(EXIT_STATUS)

    def _call(self, *request):
        if self._cluster is not None:
            return self._cluster.call(*request)
        with closing(Connection(*self._address)) as link:
            return link.call("relayed", *request)


if __name__ == "__main__":
    Node(**json.loads(sys.argv[1])).serve_forever()
