"""A node of `forwarding_store`. It has its own copy of the data, but by default forwards every request to the leader.

A file that all nodes append to stands in for consensus. Its entries are updates and changes of leader. The protocol is
that of `ailing_server`, and a defect likewise prints `struck: DEFECT` when it takes effect.
"""

import json
import os
import socket
import sys
import threading
import time
from contextlib import closing, suppress
from pathlib import Path
from socketserver import StreamRequestHandler, ThreadingTCPServer

from ailing_server import Connection, Operations, RefusedError, encode, report, sync, write_durably

DEFECTS = [  # each begins when the node restarts with data
    "none",
    "memory",  # the oldest key is missing until the next restart
    "disk",  # the oldest key is missing from the next restart on
    "no-start",  # the next start fails
    "lags",  # for `LAG_S` after the node has become the leader, the oldest key is missing
    "refuses-key",  # reads of the oldest key fail
    "late-keys",  # for `LATE_S`, reads of the oldest key and of every third old key after it fail
    "late-data",  # for `LATE_S`, the same keys are missing
    "refuses-all",  # as the leader, the node serves nothing
    "slow-reads",
    "slow-start",  # there is no leader for `SLOW_START_S`, and updates fail for twice as long
]
SETTINGS = {
    "defect": DEFECTS,
    "victim": ["n3", "n2", "n1", "all"],
    "witness": ["none", "n3"],
    "reads": ["forwarded", "local"],
    "shows": ["always", "as-follower", "until-promoted", "once-deposed"],
    "onset": ["1", "2"],
    "pace": ["fast", "slow"],
}
"""n1 leads at first. The `victim` has the defect, and the `witness` never leads.

`shows` limits damage to the oldest key to a role. `onset` is the number of the restart with which the defect begins.
With a slow `pace`, the reads of all nodes are slow from then on.
"""

ELECTION_S = 2.0
LAG_S = 1.0
LATE_S = 8.0
SLOW_READ_S = 0.2
SLOW_START_S = 5.0
_HEARTBEAT_S = 0.1
_LEAD = "lead"


class Node:
    def __init__(self, configuration):
        self._name = configuration["name"]
        self._port = configuration["port"]
        self._addresses = configuration["addresses"]
        self._may_lead = self._name != configuration["witness"]
        self._reads_locally = configuration["reads"] == "local"
        self._shows = configuration["shows"]
        self._log = os.open(configuration["log"], os.O_CREAT | os.O_RDWR | os.O_APPEND)
        self._offset = 0
        self._values = {}
        self._leader = "n1"
        self._leads_since_s = 0.0
        self._lock = threading.Lock()
        self._catch_up()
        self._has_led = self._leader == self._name  # since this start
        self._oldest_key = next(iter(self._values), None)
        self._late_keys = list(self._values)[::3]
        self._restarts = self._count_restarts(Path(configuration["data"])) - int(configuration["onset"]) + 1
        is_victim = configuration["victim"] in (self._name, "all") and self._restarts > 0
        self._defect = configuration["defect"] if is_victim else "none"
        if self._defect == "no-start" and self._restarts > 1:
            report(self._defect)
            sys.exit(1)
        self._is_slow = self._defect == "slow-reads" or (configuration["pace"] == "slow" and self._restarts > 0)
        self._delay_s = SLOW_START_S if self._defect == "slow-start" else 0
        self._started_s = time.monotonic()

    def _count_restarts(self, data):
        data.mkdir(parents=True, exist_ok=True)
        if self._values:
            write_durably(data / f"restart-{len(list(data.glob('restart-*')))}", "")
        self._beats = os.open(data / "beats", os.O_CREAT | os.O_WRONLY | os.O_APPEND)
        sync(data)
        return len(list(data.glob("restart-*")))

    def _catch_up(self, *entry):
        with self._lock:
            if entry:
                os.write(self._log, encode(entry))
            complete, newline, _ = os.pread(self._log, 1 << 24, self._offset).rpartition(b"\n")
            self._offset += len(complete + newline)
            for key, value in map(json.loads, complete.splitlines()):
                if key == _LEAD:
                    self._leader = value
                    self._leads_since_s = time.monotonic()
                else:
                    self._values.setdefault(key, []).append(value)

    def serve(self, method, *arguments):
        if method == _LEAD and self._may_lead:
            self._has_led = True
            self._catch_up(_LEAD, self._name)
        self._catch_up()
        uptime_s = time.monotonic() - self._started_s
        if method == "status" and uptime_s < self._delay_s:
            return None
        if method in (_LEAD, "status"):
            return self._leader
        is_update = method in ("write", "add")
        if self._leader != self._name and (is_update or not self._reads_locally):
            return self._ask_leader(method, *arguments)
        if self._defect == "refuses-all" or (is_update and uptime_s < 2 * self._delay_s):
            self._refuse()
        if is_update:
            return self._catch_up(*arguments)
        values = {} if self._hides(*arguments) else self._values
        return getattr(Operations(values, has_registers=False), method)(*arguments)

    def _hides(self, key):
        """Return whether a read of the key finds nothing. Raises `RefusedError`."""
        if self._is_slow:
            time.sleep(SLOW_READ_S)
        is_late = key in self._late_keys and time.monotonic() < self._started_s + LATE_S
        if is_late and self._defect == "late-keys":
            self._refuse()
        if is_late and self._defect == "late-data":
            report(self._defect)
            return True
        if key != self._oldest_key or not self._is_in_harmed_role():
            return False
        if self._defect == "refuses-key":
            self._refuse()
        is_hidden = {
            "memory": self._restarts == 1,
            "disk": self._restarts > 1,
            "lags": time.monotonic() < self._leads_since_s + LAG_S,
        }.get(self._defect, False)
        if is_hidden:
            report(self._defect)
        return is_hidden

    def _is_in_harmed_role(self):
        is_follower = self._leader != self._name
        return {
            "always": True,
            "as-follower": is_follower,
            "until-promoted": not self._has_led,
            "once-deposed": is_follower and self._has_led,
        }[self._shows]

    def _refuse(self):
        report(self._defect)
        raise RefusedError(f"because of {self._defect}")

    def _ask_leader(self, *request):
        with closing(Connection(self._addresses[self._leader], self._port)) as connection:
            return connection.call(*request)

    def watch_leader(self):
        """Take over from a leader that has been silent for long. The node after it in the ring is the first to."""
        names = list(self._addresses)
        time.sleep(self._delay_s)
        heard_s = time.monotonic()
        while True:
            time.sleep(_HEARTBEAT_S)
            os.write(self._beats, b".")  # something for a power failure to lose
            leader = self.serve("status")
            with suppress(OSError, ValueError):
                self._ask_leader("status")
                heard_s = time.monotonic()
            distance = (names.index(self._name) - names.index(leader)) % len(names)
            if time.monotonic() - heard_s > ELECTION_S * distance and self.serve("status") == leader != self._name:
                self.serve(_LEAD)


class Handler(StreamRequestHandler):
    def handle(self):
        with suppress(OSError, ValueError):
            for line in self.rfile:
                try:
                    reply = {"result": self.server.node.serve(*json.loads(line))}
                except RefusedError as error:
                    reply = {"error": str(error)}
                self.wfile.write(encode(reply))


class Server(ThreadingTCPServer):
    allow_reuse_address = daemon_threads = True
    request_queue_size = 64


def main():
    socket.setdefaulttimeout(0.5)
    configuration = json.loads(sys.argv[1])
    node = Node(configuration)
    server = Server(("", configuration["port"]), Handler)
    server.node = node
    threading.Thread(target=node.watch_leader, daemon=True).start()
    server.serve_forever()


if __name__ == "__main__":
    main()
