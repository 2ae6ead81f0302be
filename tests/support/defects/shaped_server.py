"""A node of `shaped_store`. n1 has all data and applies all rules, and the other nodes relay to it.

No fault hits n1, so every shape is as consistent as a single server. n1 learns of the fault from the heartbeats of the
victim, and prints the truth as lines of JSON:

- `onset`: the fault is over, and the defects begin.
- `harm`: a defect takes away these accesses. This is decided at the onset, whatever the harness tries afterwards.
- `struck`: a shape or a defect has changed what happened to an access.
"""

import json
import os
import socket
import sys
import threading
import time
from collections import defaultdict
from contextlib import ExitStack, closing, nullcontext, suppress

import shaped_rules as rules
from ailing_server import READ_STEPS, Connection, RefusedError, encode
from matrix_store import BOOKINGS, Operations
from shaped_rules import FLAWS, HANG, PRIMARY, SPARE, VICTIM, Access, Onset, Placement, is_update

HEARTBEAT_S = 0.1
SUSPICION_S = 0.35
UNUSED_KEY = 10**9

KINDS = {"members": "read", "total": "read", "balances": "read", "increase": "add", "changes": "watch"}
READ_KINDS = {"log": "poll", "watch": "scan", "scan": "scan", "feed": "watch"}


def record(event, **fields):
    os.write(sys.stdout.fileno(), encode({"event": event, **fields}))


def list_accesses(node, method, arguments):
    """Return the accesses of a request. The first decides where it is served, so one node runs a whole transaction."""
    if method == "transact":
        steps = [Access(node, "read" if action in READ_STEPS else "commit", key) for action, key, _ in arguments[0]]
        return sorted(steps, key=is_update, reverse=True)
    key = 0 if method in ("transfer", "balances") else arguments[0]
    size = len(arguments[-1]) if method in ("write", "cas") else 0
    return [Access(node, KINDS.get(method, method), key, size)]


class Data:
    """The keys of one workload. Each update keeps its time, so that a read can answer from the past."""

    def __init__(self, workload):
        self._workload = workload
        self._values = defaultdict(list)
        self._updates = []

    def execute(self, method, arguments):
        """Return the result, and whether the request has changed anything."""
        operations = self._open(self._values)
        result = getattr(operations, method)(*arguments)
        self._updates += [(time.monotonic(), *update) for update in operations.updates]
        return result, bool(operations.updates)

    def pretend(self, method, arguments, as_of_s):
        """Return the result that the request would have had at that time, and change nothing."""
        values = defaultdict(list)
        for time_s, key, value in self._updates:
            if time_s <= as_of_s:
                values[key].append(value)
        return getattr(self._open(values), method)(*arguments)

    def has_key(self, key):
        values = self._values.get(BOOKINGS if self._workload == "bank" else key)
        is_erased = values and values[-1] is None and self._workload != "lock"
        return bool(values) and not is_erased

    def list_keys(self):
        keys = [0] if self._workload == "bank" else dict.fromkeys(key for _, key, _ in self._updates)
        return [key for key in keys if isinstance(key, int) and self.has_key(key)]

    def holds_data(self, key):
        """Return whether the loss of the key would make a difference. That of a free lock would not."""
        operations = self._open(self._values)
        if self._workload == "lock":
            return operations.read(key) is not None
        return self._workload == "bank" or len(operations.members(key)) > len(operations.members(f"taken from {key}"))

    def lose(self, key):
        names = (key, f"taken from {key}", f"removed from {key}")
        self._updates = [update for update in self._updates if update[1] not in names]
        for name in names:
            self._values.pop(name, None)

    def _open(self, values):
        return Operations(values, has_registers=self._workload == "rw-register")


class Shape:
    """What a correct cluster of these shapes refuses."""

    def __init__(self, names, salt, data):
        self.placement = Placement(names, salt)
        self._names = names
        self._data = data
        self._first_request_s = None
        self._tokens = rules.MAX_BURST
        self._refilled_s = time.monotonic()

    def find_refusing_shape(self, accesses):
        if self._first_request_s is None:
            self._first_request_s = time.monotonic()
        first = accesses[0]
        if excluding := self.placement.find_excluding_shape(first):
            return excluding
        refusals = {
            "late-joiner": lambda: first.node == SPARE and time.monotonic() < self._first_request_s + rules.JOIN_S,
            "size-limit": lambda: first.size > rules.MAX_SIZE,
            "limit-by-key": lambda: first.size > rules.MAX_SIZE and first.key % 2 == 1,
            "declared-quota": lambda: self._exceeds_quota(accesses),
            "rate-limit": lambda: not self._take_token(),
        }
        return next((name for name, refuses in refusals.items() if name in self._names and refuses()), None)

    def has_room(self):
        has_quota = "declared-quota" in self._names
        return not has_quota or len(self._data.list_keys()) < rules.MAX_KEYS

    def lags(self, access):
        return "lagging" in self._names and access.node != PRIMARY and not is_update(access)

    def _exceeds_quota(self, accesses):
        new_keys = {access.key for access in accesses if rules.creates_key(access, self._data.has_key)}
        return len(self._data.list_keys()) + len(new_keys) > rules.MAX_KEYS

    def _take_token(self):
        now_s = time.monotonic()
        self._tokens = min(rules.MAX_BURST, self._tokens + rules.MAX_RATE * (now_s - self._refilled_s))
        self._refilled_s = now_s
        if self._tokens < 1:
            return False
        self._tokens -= 1
        return True


class Cluster:
    """The behaviour of the whole cluster, which runs at the primary."""

    def __init__(self, workload, shapes, flaws, has_one_error, salt, work_s):
        self._workload = workload
        self._flaws = flaws
        self._has_one_error = has_one_error
        self._salt = salt
        self._work_s = work_s
        self._lock = threading.RLock()
        self._queues = {node: threading.Lock() for node in rules.NODES}
        self._data = Data(workload)
        self._shape = Shape(shapes, salt, self._data)
        self._served = set()
        self._struck = set()
        self._victim_started_s = None
        self._heard_s = None
        """When the victim was last heard before its fault."""
        self._onset_s = None
        self._aims = {}

    def call(self, node, started_s, method, *arguments):
        """Return the result of a request to a node that started at that time, or `HANG`. Raises `RefusedError`."""
        with self._lock:
            self._follow_victim(node, started_s)
            if method == "heartbeat":
                return self._onset_s is not None
            accesses = list_accesses(node, method, arguments)
            is_slow = self._strike(rules.DELAY, accesses[:1])
            queue = self._queues[node] if self._strike(rules.QUEUE, accesses[:1]) else None
            queue = self._queues[PRIMARY] if self._strike(rules.SHARE_QUEUE, accesses[:1]) else queue
        if is_slow or queue:
            with queue or nullcontext():
                time.sleep(rules.SLOW_READ_S)
        with self._lock:
            return self._serve(accesses, method, arguments)

    def _serve(self, accesses, method, arguments):
        first = accesses[0]
        if shape := self._shape.find_refusing_shape(accesses):
            self._record_strike(shape, first)
            return HANG if shape == "followers-hang" else self._refuse(shape)
        if defect := self._strike(rules.REFUSE, accesses):
            return self._refuse(defect)
        if self._strike(HANG, accesses):
            return HANG
        if (as_of_s := self._find_horizon_s(accesses)) is not None:
            return self._data.pretend(method, arguments, as_of_s)
        result, has_changed = self._data.execute(method, arguments)
        if has_changed or not is_update(first):
            self._served.add(first)
        return result

    def _find_horizon_s(self, accesses):
        """Return the time whose data the request sees without changing it, or None if it is carried out properly."""
        now_s = time.monotonic()
        first = accesses[0]
        if self._strike(rules.IGNORE, accesses):
            return now_s
        if self._strike(rules.FREEZE, [first]):
            return self._heard_s
        if self._strike(rules.TRAIL, [first]):
            return self._heard_s + rules.CATCH_UP_SPEED * (now_s - self._onset_s)
        if self._shape.lags(first):
            self._served.add(first)
            return now_s - rules.LAG_S
        return None

    def _refuse(self, cause):
        raise RefusedError(rules.COMMON_ERROR if self._has_one_error else f"because of {cause}")

    def _strike(self, effect, accesses):
        """Return the first flaw with this effect that hits one of the accesses, if any. Every hit is recorded."""
        names = [name for name in self._aims if FLAWS[name].effect == effect]
        hits = [(name, access) for name in names for access in accesses if self._aims[name](access)]
        for hit in hits:
            self._record_strike(*hit)
        return hits[0][0] if hits else None

    def _record_strike(self, name, access):
        access = access._replace(size=0)
        if (name, access) not in self._struck:
            self._struck.add((name, access))
            record("struck", name=name, accesses=[access])

    # -- the fault

    def _follow_victim(self, node, started_s):
        """Fail over if the victim has been silent or has restarted, and begin the defects once it is back."""
        if self._onset_s is not None:
            return
        now_s = time.monotonic()
        is_silent = self._heard_s is not None and now_s - self._heard_s > SUSPICION_S
        has_restarted = node == VICTIM and self._victim_started_s not in (None, started_s)
        if is_silent or has_restarted:
            self._shape.placement.has_failed_over = True
        if node == VICTIM and self._shape.placement.has_failed_over:
            self._begin_defects()
        elif node == VICTIM:
            self._heard_s, self._victim_started_s = now_s, started_s

    def _begin_defects(self):
        self._onset_s = time.monotonic()
        old_keys = [key for key in self._data.list_keys() if self._data.holds_data(key)]
        owed = self._list_owed(old_keys)
        onset = Onset(old_keys, owed, self._data.has_key, self._salt, self._work_s, self._measure_elapsed_s)
        self._aims = {name: FLAWS[name].aim(onset) for name in self._flaws}
        record("onset")
        harms = {name: [*filter(aim, owed)] for name, aim in self._aims.items() if name not in rules.HANDICAPS}
        for name, taken in harms.items():
            if taken:
                record("harm", name=name, accesses=taken)
            if taken and FLAWS[name].effect == rules.LOSE:
                self._data.lose(taken[0].key)

    def _measure_elapsed_s(self):
        return time.monotonic() - self._onset_s

    def _list_owed(self, old_keys):
        """See `Onset`. The victim owes only the keys and kinds that it has served, since it may not have had more."""
        kinds = {access.kind for access in self._served}
        if old_keys and self._workload != "lock" and "queue" not in self._workload:
            kinds.add(READ_KINDS.get(self._workload, "read"))
        # A free lock holds no data, but must still work.
        keys = self._data.list_keys() if self._workload == "lock" else old_keys
        wanted = [(kind, key) for key in keys for kind in sorted(kinds)]
        if old_keys and self._shape.has_room():
            wanted += [(kind, UNUSED_KEY) for kind in sorted(kinds - {*rules.READS, *rules.REMOVALS})]

        own = [access for access in self._served if access.node == VICTIM]
        own_kinds, own_keys = {access.kind for access in own}, {access.key for access in own}
        return [
            Access(node, kind, key, self._find_largest_size(kind))
            for kind, key in wanted
            for node in self._shape.placement.list_nodes(kind, key)
            if node != VICTIM or (kind in own_kinds and key in own_keys)
        ]

    def _find_largest_size(self, kind):
        return max((access.size for access in self._served if access.kind == kind), default=0)


class Node:
    def __init__(self, name, primary, cluster):
        self._name = name
        self._primary = primary
        self._started_s = time.time()
        self._cluster = Cluster(**cluster) if name == PRIMARY else None
        self._idle_s = rules.IDLE_S if "idle-timeout" in cluster["shapes"] else None

    def serve_forever(self):
        if self._name == VICTIM:
            link = self._join()
            threading.Thread(target=self._send_heartbeats, args=[link], daemon=True).start()
        listener = socket.create_server(("", self._primary[1]), backlog=64)
        while True:
            connection, _ = listener.accept()
            threading.Thread(target=self._serve_connection, args=[connection], daemon=True).start()

    def _join(self):
        """Return a link over which the primary has had a first heartbeat. It could miss an early fault otherwise."""
        while True:
            with suppress(OSError):
                link = Connection(*self._primary)
                link.call("relayed", self._name, self._started_s, "heartbeat")
                return link
            time.sleep(HEARTBEAT_S)

    def _send_heartbeats(self, link):
        with closing(link):
            while not link.call("relayed", self._name, self._started_s, "heartbeat"):
                time.sleep(HEARTBEAT_S)

    def _serve_connection(self, connection):
        with suppress(OSError), connection, connection.makefile("rb") as lines, ExitStack() as stack:
            link = None
            connection.settimeout(self._idle_s)
            for line in lines:
                request = json.loads(line)
                if request[0] == "relayed":
                    connection.settimeout(None)  # only the connections of clients are closed
                elif link is None and self._name != PRIMARY:
                    link = stack.enter_context(closing(Connection(*self._primary)))
                reply = self._answer(request, link)
                if reply.get("result") != HANG or request[0] == "relayed":
                    connection.sendall(encode(reply))

    def _answer(self, request, link):
        if request[0] != "relayed":
            request = ["relayed", self._name, self._started_s, *request]
        try:
            return {"result": link.call(*request) if link else self._cluster.call(*request[1:])}
        except RefusedError as error:
            return {"error": str(error)}


if __name__ == "__main__":
    Node(**json.loads(sys.argv[1])).serve_forever()
