"""The server of `pinned_store`. The first node keeps a synced log, and the other nodes forward their requests to it."""

import json
import os
import socket
import sys
import threading
from collections import defaultdict
from contextlib import suppress

READS = ("read", "members")


class Store:
    def __init__(self, path):
        self._values = defaultdict(list)
        self._lock = threading.Lock()
        self._log = open(path, "a+")  # noqa: SIM115 - open for as long as the server runs
        self._log.seek(0)
        for line in self._log:
            self._apply(*json.loads(line))

    def execute(self, request):
        with self._lock:
            if request[0] not in READS:
                print(json.dumps(request), file=self._log, flush=True)
                os.fsync(self._log.fileno())
            return self._apply(*request)

    def _apply(self, method, key, value=None):
        values = self._values[key]
        if method == "read":
            return values[-1] if values else None
        if method == "members":
            return list(values)
        if method == "dequeue":
            return values.pop(0) if values else None
        if method == "remove":
            values[:] = [element for element in values if element != value]
        else:
            values.append(value)
        return None


def send(address, request):
    with socket.create_connection(address, 0.5) as connection:
        connection.sendall(json.dumps(request).encode() + b"\n")
        return json.loads(connection.makefile().readline())


def serve(connection, execute):
    with connection, suppress(OSError, ValueError):
        request = json.loads(connection.makefile().readline())
        connection.sendall(json.dumps(execute(request)).encode() + b"\n")


def main(address, port, primary, data):
    is_primary = address == primary
    execute = Store(f"{data}/log").execute if is_primary else lambda request: send((primary, int(port)), request)
    listener = socket.create_server((address, int(port)), backlog=64)
    while True:
        connection, _ = listener.accept()
        threading.Thread(target=serve, args=(connection, execute)).start()


if __name__ == "__main__":
    main(*sys.argv[1:])
