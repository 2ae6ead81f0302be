"""A node of `ailing_store`. n1 keeps all data, and the other nodes relay to it.

A request is a line of JSON, `[method, *arguments]`, and its reply is `{"result": ...}` or `{"error": ...}`. Whenever a
setting changes what a client gets, the node prints `struck: SETTING`, so that a test can tell that it was not vacuous.
"""

import json
import math
import os
import socket
import sys
import threading
import time
from contextlib import closing, suppress
from pathlib import Path
from socketserver import StreamRequestHandler, ThreadingTCPServer

ROLES = [  # which node serves what; all are correct
    "equal",
    "followers-refuse",
    "followers-hang",
    "followers-read",  # they serve reads and watches, but refuse updates
    "moving-leader",  # each node leads in turn, and the last one stays; followers refuse
    "shards",  # a node refuses a key unless `key % nodes` is its index
    "witness",  # the last node refuses everything
]

AILMENTS = [
    "none",
    # Errors:
    "deaf",  # for every operation
    "read-only",
    "warms-up",  # read-only for `DELAY_S`
    "old-connections",  # those that were opened within `DELAY_S` stay read-only
    "no-cas",
    "no-scans",
    "no-watches",
    "unreadable-key",  # for reads of the second key that has data; a verdict could name the first by chance
    "unreadable-keys",  # and of the next nine
    "old-locks",  # for `acquire` of some keys that have data
    # Exits, with `EXIT_STATUS`:
    "wears-out",  # after `MAX_REQUESTS`
    "exits-on-update",
    # Answers that are no successes:
    "aborts",
    "aborts-overlaps",  # of transactions that overlap in time, none commits; n1 only
    "denies-deletes",
    "expires-watches",
    # Reads:
    "slow-reads",
    "lags",  # by `DELAY_S`
    "frozen",  # they show nothing that came after the node's start
    "lacks-key",  # the second key that has data is empty
    "lacks-keys",  # and so are the next two
    # Storage, at n1:
    "empty",
    "ignores-write-errors",
    "careless-cas",  # on an absent key, it succeeds whatever it expects
]

ONSETS = [  # when a node gets the ailment
    "restart",
    "always",
    "lost-identity",  # once it restarts without the last file of its first start, which it never syncs
]

SETTINGS = {
    "roles": ROLES,
    "ailment": AILMENTS,
    "onset": ONSETS,
    "transactions": ["lists", "registers"],  # a step that reads does not say which it expects
    "isolation": ["strict-serializable", "serializable"],
}

PRIMARY = "n1"
READS = ("read", "members", "total", "poll", "scan", "changes")
READ_STEPS = ("r", "select")

DELAY_S = 2.0
"""How long a passing ailment lasts, and how far a lagging node is behind."""
EXIT_STATUS = 7
MAX_REQUESTS = 8
TERM_S = 0.6
SLOW_READ_S = 0.5
TRANSACTION_S = 0.03


class RefusedError(Exception):
    """The request had no effect."""


class Connection:
    def __init__(self, address, port):
        self._socket = socket.create_connection((address, port))
        self._replies = self._socket.makefile("rb")

    def call(self, *request):
        self._socket.sendall(encode(request))
        line = self._replies.readline()
        if not line:
            raise ConnectionError("the node hung up")
        reply = json.loads(line)
        if "error" in reply:
            raise RefusedError(reply["error"])
        return reply["result"]

    def close(self):
        with suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)
        self._replies.close()
        self._socket.close()


def encode(message):
    return json.dumps(message).encode() + b"\n"


def report(setting):
    os.write(sys.stdout.fileno(), f"struck: {setting}\n".encode())


def refuse(setting):
    report(setting)
    raise RefusedError(f"because of {setting}")


def is_update(method, arguments):
    if method == "transact":
        return any(action not in READ_STEPS for action, _, _ in arguments[0])
    return method not in READS


def list_keys(method, arguments):
    if method == "transact":
        return [key for _, key, _ in arguments[0]]
    return arguments[:1]


def sync(path):
    descriptor = os.open(path, os.O_RDONLY)
    os.fsync(descriptor)
    os.close(descriptor)


def write_durably(path, text):
    path.write_text(text)
    for part in (path, path.parent, path.parent.parent):
        sync(part)


class Operations:
    """The methods of all workloads, on a mapping from each key to the list of values that it was given."""

    def __init__(self, values, has_registers):
        self._values = values
        self._has_registers = has_registers
        self.updates = []

    def members(self, key):
        return list(self._values.get(key, ()))

    def read(self, key):
        values = self.members(key)
        return values[-1] if values else None

    def total(self, key):
        return sum(self.members(key))

    def poll(self, key, offset):
        return list(enumerate(self.members(key)))[offset:]

    def append(self, key, value):
        offset = len(self.members(key))
        self._values[key].append(value)
        self.updates.append([key, value])
        return offset

    def write(self, key, value):
        self.append(key, value)

    add = increase = write

    def cas(self, key, old, new):
        if self.read(key) != old:
            return False
        self.write(key, new)
        return True

    def acquire(self, key, owner):
        return self.cas(key, None, owner)

    def release(self, key, owner):
        return self.cas(key, owner, None)

    def put(self, key, name, value):
        return self.append(key, [name, value]) + 1

    def delete(self, key, name):
        names = [item[0] for item in self.scan(key)["items"]]
        if name not in names:
            return False
        return self.put(key, name, None)

    def changes(self, key, after):
        return {"events": [[offset + 1, *change] for offset, change in self.poll(key, after)]}

    def scan(self, key):
        events = self.changes(key, 0)["events"]
        latest = {name: [name, value, revision] for revision, name, value in events}
        items = [item for item in latest.values() if item[1] is not None]
        return {"revision": len(events), "items": items}

    def transact(self, steps):
        return [[action, key, self._perform_step(action, key, value)] for action, key, value in steps]

    def _perform_step(self, action, key, value):
        if action not in READ_STEPS:
            self.write(key, value)
            return value
        return self.read(key) if self._has_registers else self.members(key)


class Database:
    """The primary's data, in a synced log. Each update keeps its time, so that a node can answer from the past."""

    def __init__(self, path, ailment, has_registers):
        self._ailment = ailment
        self._has_registers = has_registers
        self._lock = threading.Lock()
        self._versions = {}
        self._overlaps = {}
        """For the thread of each open transaction, whether another transaction has overlapped it."""
        self._log = os.open(path, os.O_CREAT | os.O_WRONLY | os.O_APPEND)
        sync(path.parent)

        content = path.read_bytes()
        if content and ailment == "empty":
            report(ailment)
            content = b""
        for line in content.splitlines():
            self._apply(*json.loads(line))

    def execute(self, method, arguments, as_of_s):
        if self._ailment == "aborts-overlaps" and self._is_overlapped():
            report(self._ailment)
            return False
        with self._lock:
            if method == "keys":
                return sorted(key for key in self._versions if self._list_values(key, as_of_s))
            values = {key: self._list_values(key, as_of_s) for key in list_keys(method, arguments)}
            if self._ailment == "careless-cas" and method == "cas":
                key, old, new = arguments
                if old is not None and not values[key]:
                    report(self._ailment)
                    arguments = [key, None, new]
            operations = Operations(values, self._has_registers)
            result = getattr(operations, method)(*arguments)
            if operations.updates:
                self._commit(operations.updates)
            return result

    def _list_values(self, key, as_of_s):
        return [value for time_s, value in self._versions.get(key, ()) if time_s <= as_of_s]

    def _is_overlapped(self):
        thread = threading.get_ident()
        with self._lock:
            self._overlaps[thread] = False
            if len(self._overlaps) > 1:
                self._overlaps = dict.fromkeys(self._overlaps, True)
        time.sleep(TRANSACTION_S)
        with self._lock:
            return self._overlaps.pop(thread)

    def _commit(self, updates):
        time_s = time.time()
        try:
            os.write(self._log, encode([time_s, updates]))
        except OSError:
            if self._ailment != "ignores-write-errors":
                refuse("write-error")
            report(self._ailment)
        os.fsync(self._log)
        self._apply(time_s, updates)

    def _apply(self, time_s, updates):
        for key, value in updates:
            self._versions.setdefault(key, []).append((time_s, value))


class Node:
    def __init__(self, name, addresses, port, data, roles, ailment, onset, transactions):
        self._name = name
        self._names = list(addresses)
        self._primary = (addresses[PRIMARY], port)
        self._roles = roles
        self._started_s = time.time()
        self._request_count = 0

        directory = Path(data)
        directory.mkdir(exist_ok=True)
        is_ailing = self._set_up(directory, onset)
        self._ailment = ailment if is_ailing else "none"
        self._born_s = float((directory / "born").read_text())
        if name == PRIMARY:
            self._database = Database(directory / "log", self._ailment, transactions == "registers")

    def _set_up(self, directory, onset):
        """Create the files of a first start, and return whether the ailment has set in."""
        born = directory / "born"
        identity = directory / "identity"
        if not born.exists():
            write_durably(born, str(self._started_s))
            identity.write_text(self._name)  # never synced
            return onset == "always"
        if onset == "lost-identity":
            return not identity.exists() or identity.read_text() != self._name
        return True

    def serve(self, request, connected_s):
        method, *arguments = request
        if method == "status":
            term = self._find_term()
            return {"term": term, "leader": self._find_leader(term)}
        if method == "relayed":
            return self._database.execute(*arguments)

        self._exit_if_due(method, arguments)
        self._enforce_role(method, arguments)
        if self._is_refused(method, arguments, connected_s):
            refuse(self._ailment)
        match self._ailment, method:
            case ("aborts", "transact") | ("denies-deletes", "delete"):
                report(self._ailment)
                return False
            case "expires-watches", "changes":
                report(self._ailment)
                return {"events": [], "expired": arguments[1] + 10**6}
        if is_update(method, arguments):
            return self._execute(method, arguments)
        return self._read(method, arguments)

    def _exit_if_due(self, method, arguments):
        self._request_count += 1
        is_due = {"wears-out": self._request_count > MAX_REQUESTS, "exits-on-update": is_update(method, arguments)}
        if is_due.get(self._ailment):
            report(self._ailment)
            os._exit(EXIT_STATUS)

    def _find_term(self):
        if self._roles != "moving-leader":
            return 1
        age_s = time.time() - self._born_s
        return min(1 + int(age_s / TERM_S), len(self._names))

    def _find_leader(self, term):
        return self._names[term - 1]

    def _enforce_role(self, method, arguments):
        is_follower = self._name != self._find_leader(self._find_term())
        match self._roles:
            case "followers-refuse" | "moving-leader" if is_follower:
                refuse(self._roles)
            case "followers-read" if is_follower and is_update(method, arguments):
                refuse(self._roles)
            case "followers-hang" if is_follower:
                report(self._roles)
                threading.Event().wait()
            case "witness" if self._name == self._names[-1]:
                refuse(self._roles)
            case "shards":
                owners = {self._names[key % len(self._names)] for key in list_keys(method, arguments)}
                if owners != {self._name}:
                    refuse(self._roles)

    def _is_refused(self, method, arguments, connected_s):
        updates = is_update(method, arguments)
        ready_s = self._started_s + DELAY_S
        refusals = {
            "deaf": True,
            "read-only": updates,
            "warms-up": updates and time.time() < ready_s,
            "old-connections": updates and connected_s < ready_s,
            "no-cas": method == "cas",
            "no-scans": method == "scan",
            "no-watches": method == "changes",
        }
        if self._ailment == "old-locks" and method == "acquire":
            return self._has_old_key(list_keys(method, arguments), count=3)
        return refusals.get(self._ailment, False)

    def _read(self, method, arguments):
        if self._ailment == "slow-reads":
            report(self._ailment)
            time.sleep(SLOW_READ_S)
        keys = list_keys(method, arguments)
        if self._ailment == "unreadable-key" and self._has_old_key(keys, count=1):
            refuse(self._ailment)
        if self._ailment == "unreadable-keys" and self._has_old_key(keys, count=10):
            refuse(self._ailment)
        current = self._execute(method, arguments)
        horizon_s = self._find_horizon_s(keys)
        if horizon_s is None:
            return current
        stale = self._execute(method, arguments, horizon_s)
        if stale != current:
            report(self._ailment)
        return stale

    def _find_horizon_s(self, keys):
        """Return the time after which this node has seen no update of these keys, or None if it is up to date."""
        match self._ailment:
            case "lags":
                return max(self._started_s, time.time() - DELAY_S)
            case "frozen":
                return self._started_s
            case "lacks-key" if self._has_old_key(keys, count=1):
                return 0
            case "lacks-keys" if self._has_old_key(keys, count=3):
                return 0
        return None

    def _has_old_key(self, keys, count):
        stored = self._execute("keys", [], self._started_s)
        return any(key in keys for key in stored[1 : 1 + count])

    def _execute(self, method, arguments, as_of_s=math.inf):
        if self._name == PRIMARY:
            return self._database.execute(method, arguments, as_of_s)
        with closing(Connection(*self._primary)) as connection:
            return connection.call("relayed", method, arguments, as_of_s)


class Handler(StreamRequestHandler):
    def handle(self):
        connected_s = time.time()
        with suppress(OSError):
            for line in self.rfile:
                try:
                    reply = {"result": self.server.node.serve(json.loads(line), connected_s)}
                except RefusedError as error:
                    reply = {"error": str(error)}
                self.wfile.write(encode(reply))


class Server(ThreadingTCPServer):
    allow_reuse_address = True
    daemon_threads = True
    request_queue_size = 64

    def __init__(self, configuration):
        self.node = Node(**configuration)
        address = configuration["addresses"][configuration["name"]]
        super().__init__((address, configuration["port"]), Handler)


if __name__ == "__main__":
    Server(json.loads(sys.argv[1])).serve_forever()
