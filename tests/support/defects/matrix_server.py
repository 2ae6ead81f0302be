"""A node of a correct cluster, unless it is given a defect. Its argument is the JSON of the parameters of `Node`.

Every node relays to the first, which keeps the store outside `data`, where no fault destroys it. The files in `data`
only give the faults something to act on. The protocol is that of `ailing_server`.

The node logs what happens to it as `truth NODE EVENT TIME`, which is the ground truth for tests. The event `struck`
says that its defect has taken effect. `matrix_cells.DEFECTS` describes the defects.
"""

import json
import os
import resource
import signal
import socket
import sys
import threading
import time
from contextlib import closing, suppress
from functools import partial
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from socketserver import ThreadingTCPServer

from ailing_server import PRIMARY, Connection, Handler, RefusedError, sync
from matrix_store import FileStore, is_update

MUTE_NODE = "n3"
BEAT_S = 0.1
JOURNAL_S = 0.2
MAX_LONELY_BEATS = 5
LATE_CRASH_S = 1.3
UPDATE_S = 0.01
"""Updates take some time, since a run in which none overlap is inconclusive."""


def append_durably(path, content):
    with open(path, "ab", buffering=0) as file:
        file.write(content)
        os.fsync(file.fileno())


def measure_process_age_s():
    start_ticks = int(Path("/proc/self/stat").read_text().split()[21])  # `starttime` in proc(5)
    return time.clock_gettime(time.CLOCK_BOOTTIME) - start_ticks / os.sysconf("SC_CLK_TCK")


def report_to(helper):
    while True:
        with suppress(OSError, HTTPException), closing(HTTPConnection(helper)) as connection:
            connection.request("POST", "/reports", "1", {"Once": "yes"})
            connection.getresponse().read()
        time.sleep(BEAT_S)


def start_thread(target):
    threading.Thread(target=target, daemon=True).start()


class Node:
    """`shared` is a directory that all nodes reach, and that outlasts the clusters of a run. Two parameters need it:

    - `has_failover`: the store is there, so that each node serves without the first.
    - `clusters`: whether `all` clusters of the run have the defect, only the `first`, or only the `later` ones.
    """

    def __init__(
        self,
        name,
        addresses,
        port,
        defect,
        has_registers=False,
        is_poisoned=False,
        counts_from_launch=False,
        shared=None,
        has_failover=False,
        clusters="all",
        helpers=(),
    ):
        self._name = name
        self._addresses = addresses
        self._port = port
        self._is_poisoned = is_poisoned
        self._counts_from_launch = counts_from_launch
        self._shared = shared
        self._helpers = helpers
        self._refused_method = None
        self._thread = threading.local()  # each client has a thread, which ends if its link to the primary fails

        self._is_restarted = Path("store").exists()
        Path("store").touch()
        self._log("restarted" if self._is_restarted else "born")
        self._defect = defect if self._is_among(clusters) else "none"

        self._store = None
        if has_failover:
            self._store = FileStore(Path(shared, "store"), has_registers)
        elif name == PRIMARY:
            self._store = FileStore("store", has_registers)

    def _log(self, event):
        line = f"\ntruth {self._name} {event} {time.monotonic()}\n".encode()
        os.write(sys.stdout.fileno(), line)
        if self._shared:
            with Path(self._shared, "truth").open("ab") as file:
                file.write(line)

    def _is_among(self, clusters):
        if clusters == "all":
            return True
        births = Path(self._shared, "truth").read_text().count(f"{self._name} born")
        return clusters == ("first" if births == 1 else "later")

    def run(self):
        """Damaged data and disk errors end in an uncaught exception, which fails the run unless a fault excuses it."""
        self._load_identity()
        if self._is_restarted and self._defect == "late-crash":
            self._log("struck")  # already now, since a harness that does not watch the node ends it before the exit
            start_thread(self._exit_late)
        server = Server(("", self._port), Handler)
        server.node = self
        start_thread(server.serve_forever)
        start_thread(self._beat)  # in a thread of its own, since a node that waits for its disk is not down
        for helper in self._helpers:
            start_thread(partial(report_to, helper))
        while True:
            append_durably("data/journal", f"{time.time()}\n".encode())
            time.sleep(JOURNAL_S)

    def _load_identity(self):
        path = Path("data/identity")
        identity = self._name.encode() * 30
        if not path.exists():
            # The rename lets the node survive a crash at any point of its first start.
            draft = path.with_suffix(".new")
            draft.write_bytes(identity)
            sync(draft)
            draft.rename(path)
            sync(path.parent)
        if path.read_bytes() != identity:
            raise ValueError("the data is damaged")

    def _exit_late(self):
        # A slow start on a busy machine must not push the exit beyond the time for which the harness watches a node.
        elapsed_s = measure_process_age_s() if self._counts_from_launch else 0
        time.sleep(max(LATE_CRASH_S - elapsed_s, 0))
        self._log("exiting")
        os._exit(1)

    def _crash(self, signal_number):
        self._log("struck")
        self._log("exiting")
        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
        os.kill(os.getpid(), signal_number)

    def _beat(self):
        """Exchange heartbeats. Silence is counted in beats, so that a pause or a skewed clock does not look like it."""
        port = self._port + 2
        peers = [address for name, address in self._addresses.items() if name != self._name]
        link = socket.socket(type=socket.SOCK_DGRAM)
        link.bind(("", port))
        link.setblocking(False)
        has_met_peer = False
        lonely_beats = 0
        while True:
            self._log("beat")
            for address in peers:
                with suppress(OSError):
                    link.sendto(b"beat", (address, port))
            lonely_beats += 1
            with suppress(OSError):
                while link.recv(16):
                    has_met_peer = True
                    lonely_beats = 0
            if self._defect == "abort" and has_met_peer and lonely_beats > MAX_LONELY_BEATS:
                self._crash(signal.SIGABRT)
            time.sleep(BEAT_S)

    def serve(self, request, connected_s):
        method, *arguments = request
        if method == "relayed":
            return self._store.execute(*arguments)
        if method == "poison":
            self._is_poisoned = True
            return None

        if self._is_poisoned and self._defect == "crash":
            self._crash(signal.SIGSEGV)
        if self._is_refused(method, arguments):
            self._log("struck")
            raise RefusedError(self._defect)
        if is_update(method, arguments):
            time.sleep(UPDATE_S)
        is_lossy = self._is_poisoned and self._defect == "lost-update"
        result, is_lost = self._execute(method, arguments, is_lossy)
        if is_lost:
            self._log("struck")
        return result

    def _is_refused(self, method, arguments):
        match self._defect:
            case "mute":
                return self._name == MUTE_NODE
            case "deaf":
                return self._is_restarted
            case "refusal" if self._is_restarted and is_update(method, arguments):
                # The first kind of update that comes is refused from then on, which suits every workload.
                self._refused_method = self._refused_method or method
                return method == self._refused_method
        return False

    def _execute(self, *request):
        if self._store:
            return self._store.execute(*request)
        if not hasattr(self._thread, "primary"):
            self._thread.primary = Connection(self._addresses[PRIMARY], self._port)
        return self._thread.primary.call("relayed", *request)


class Server(ThreadingTCPServer):
    allow_reuse_address = True
    daemon_threads = True
    request_queue_size = 64


if __name__ == "__main__":
    Node(**json.loads(sys.argv[1])).run()
