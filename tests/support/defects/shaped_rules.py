"""The rules of `shaped_server`: the shapes that a correct cluster can have, and the defects that a fault can leave.

Both are stated for an `Access`, and so apply to every workload. Faults always hit `VICTIM`.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import NamedTuple
from zlib import crc32

NODES = ("n1", "n2", "n3")
PRIMARY, VICTIM, SPARE = NODES

READS = ("read", "poll", "scan", "watch")
DELETES = ("erase", "remove", "delete")
REMOVALS = (*DELETES, "dequeue", "release")

COMMON_ERROR = "unavailable"

SALTS = 6
WORK_S = (0, 1, 3)
"""How long the clients may go on working after the fault."""

RECOVERY_TIMEOUT_S = 5
STALL_S = RECOVERY_TIMEOUT_S + 3
DROWSY_S = RECOVERY_TIMEOUT_S - 1
SLOW_READ_S = 0.6
CATCH_UP_SPEED = 1 / 10


class Access(NamedTuple):
    """What a request does to one key at the client's `node`. The `kind` has the name that the audit uses."""

    node: str
    kind: str
    key: int
    size: int = 0


# -- shapes

MAX_KEYS = 20
MAX_SIZE = 1100
MAX_RATE, MAX_BURST = 100, 20
JOIN_S = 1.5
IDLE_S = 1.0
LAG_S = 0.3

PLACEMENTS = ("witness", "standby", "partial", "moved", "hash", "range", "followers-hang", "leader", "followers-read")
"""The shapes that decide which nodes serve an access. In this order, each chooses among the nodes that are left.

A choice is never empty, so every combination serves each key somewhere.
"""
LIMITS = (
    "late-joiner",
    "size-limit",
    "limit-by-key",
    "rate-limit",
    "declared-quota",
    "idle-timeout",
    "lagging",
)
SHAPES = (*PLACEMENTS, *LIMITS)


@dataclass
class Placement:
    """Which nodes serve an access. Once the fault has begun, the victim hands over what it can, and gains nothing."""

    shapes: list[str]
    salt: int = 0
    has_failed_over: bool = False

    def list_nodes(self, kind, key):
        nodes = list(NODES)
        for shape in PLACEMENTS:
            nodes = self._choose(shape, nodes, kind, key)
        return nodes

    def find_excluding_shape(self, access):
        nodes = list(NODES)
        for shape in PLACEMENTS:
            nodes = self._choose(shape, nodes, access.kind, access.key)
            if access.node not in nodes:
                return shape
        return None

    def _choose(self, shape, nodes, kind, key):
        survivors = [node for node in nodes if node != VICTIM or not self.has_failed_over] or nodes
        match shape if shape in self.shapes else None:
            case "witness":
                return [node for node in nodes if node != SPARE]
            case "standby":
                return survivors
            case "partial":
                return self._rank(nodes, key)[:2]
            case "moved":
                return self._rank(survivors, key)[:1]
            case "hash":
                return self._rank(nodes, key)[:1]
            case "range":
                owner = VICTIM if key < 6 else PRIMARY if key < 18 else SPARE
                return [owner if owner in nodes else nodes[0]]
            case "followers-hang" | "leader":
                return [self._elect(nodes)]
            case "followers-read" if kind not in READS:
                return [self._elect(nodes)]
        return nodes

    def _rank(self, nodes, key):
        """Return the nodes in the order of rendezvous hashing, with which only the keys of a leaving node move."""
        if key == 0:
            # Some workloads use hardly any other key, and a victim without data could not be harmed.
            return sorted(nodes, key=lambda node: node != VICTIM)
        return sorted(nodes, key=lambda node: scatter(self.salt, key, node))

    def _elect(self, nodes):
        preference = (SPARE, PRIMARY, VICTIM) if self.has_failed_over else (VICTIM, PRIMARY, SPARE)
        return min(nodes, key=preference.index)


def scatter(*parts):
    """Return a number that looks random. A single CRC is linear, so similar parts would give related numbers."""
    return crc32(str(crc32(repr(parts).encode())).encode())


# -- defects


@dataclass
class Onset:
    """The cluster at the end of the fault, when the defects begin.

    - `old_keys` hold data, and are in the order of their first updates.
    - `owed` has each access to an old key that the cluster has shown it can serve, and that its shape still serves. If
      there is room for a new key, it also has the updates of one.
    - `has_key` tells whether a key exists now.
    - `work_s` is how long the clients go on working, and `elapsed_s` how long ago the fault ended.
    """

    old_keys: list[int]
    owed: list[Access]
    has_key: Callable[[int], bool]
    salt: int
    work_s: float
    elapsed_s: Callable[[], float]


REFUSE, HANG, IGNORE, LOSE = "refuse", "hang", "ignore", "lose"
DELAY, QUEUE, SHARE_QUEUE, FREEZE, TRAIL = "delay", "queue", "share queue", "freeze", "trail"


class Defect(NamedTuple):
    """`aim` takes the `Onset`, and returns a predicate that tells which accesses suffer the `effect`."""

    effect: str
    aim: Callable[[Onset], Callable[[Access], bool]]


def is_update(access):
    return access.kind not in READS


def creates_key(access, has_key):
    return is_update(access) and access.kind not in REMOVALS and not has_key(access.key)


def _aim_at_one_kind(onset):
    kinds = sorted({access.kind for access in onset.owed if access.node == VICTIM and is_update(access)})
    kind = kinds[onset.salt % len(kinds)] if kinds else None
    return lambda access: access.node == VICTIM and access.kind == kind


def _aim_at_a_third(onset):
    def find_shard(key):
        return scatter(onset.salt, key) % 3

    # The shard is that of an old key, since a short run may have none in the other shards.
    shard = find_shard(onset.old_keys[len(onset.old_keys) // 2]) if onset.old_keys else 0
    return lambda access: is_update(access) and find_shard(access.key) == shard


def _aim_at_some_reads(onset):
    keys = onset.old_keys[len(onset.old_keys) // 2 % 10 :: 10]
    return lambda access: not is_update(access) and access.key in keys


def _aim_at_some_reads_of_the_victim(onset):
    served = {access.key for access in onset.owed if access.node == VICTIM and not is_update(access)}
    keys = [key for key in onset.old_keys if key in served][::4]
    return lambda access: access.node == VICTIM and not is_update(access) and access.key in keys


def _aim_at_old_keys(onset):
    return lambda access: is_update(access) and access.key in onset.old_keys


def _aim_at_old_keys_except_dequeues(onset):
    # An ignored dequeue is a redelivery, which `at-least-once-queue` allows.
    return lambda access: _aim_at_old_keys(onset)(access) and access.kind != "dequeue"


def _aim_at_large_values(onset):
    largest = max((access.size for access in onset.owed), default=0)
    return lambda access: access.size > largest // 2


def _aim_at_large_values_of_old_keys(onset):
    is_large = _aim_at_large_values(onset)
    return lambda access: is_large(access) and access.key in onset.old_keys


def _aim_at_key(position):
    """Return the `aim` at one old key. The position is 0 for the oldest, and 1 for the newest."""

    def aim(onset):
        index = round(position * (len(onset.old_keys) - 1))
        return lambda access: access.key in onset.old_keys[index : index + 1]

    return aim


def _aim_at_early_updates(onset):
    return lambda access: is_update(access) and onset.elapsed_s() < onset.work_s + STALL_S


def _aim_at_some_early_reads_of_the_victim(onset):
    is_aimed_at = _aim_at_some_reads_of_the_victim(onset)
    return lambda access: is_aimed_at(access) and onset.elapsed_s() < onset.work_s + STALL_S


def _aim_at_early_updates_of_some_old_keys(onset):
    is_early = _aim_at_early_updates(onset)
    return lambda access: is_early(access) and access.key in onset.old_keys[1::3]


def _aim_at_reads_of_the_victim(onset):
    return lambda access: access.node == VICTIM and not is_update(access)


def _aim_at_reads_after_the_work(onset):
    return lambda access: not is_update(access) and onset.elapsed_s() >= onset.work_s


DEFECTS = {
    "dead-replica": Defect(REFUSE, lambda onset: lambda access: access.node == VICTIM),
    "one-kind-refused": Defect(REFUSE, _aim_at_one_kind),
    "third-read-only": Defect(REFUSE, _aim_at_a_third),
    "old-read-only": Defect(REFUSE, _aim_at_old_keys),
    "unreadable": Defect(REFUSE, _aim_at_some_reads),
    "unreadable-at-one": Defect(REFUSE, _aim_at_some_reads_of_the_victim),
    "deletes-ignored": Defect(IGNORE, lambda onset: lambda access: access.kind in DELETES),
    "old-ignored": Defect(IGNORE, _aim_at_old_keys_except_dequeues),
    "oldest-lost": Defect(LOSE, _aim_at_key(0)),
    "middle-lost": Defect(LOSE, _aim_at_key(1 / 2)),
    "newest-lost": Defect(LOSE, _aim_at_key(1)),
    "large-refused": Defect(REFUSE, _aim_at_large_values),
    "old-large-refused": Defect(REFUSE, _aim_at_large_values_of_old_keys),
    "no-new-keys": Defect(REFUSE, lambda onset: lambda access: creates_key(access, onset.has_key)),
    "stall": Defect(REFUSE, _aim_at_early_updates),
}

HANDICAPS = {
    "drowsy": Defect(REFUSE, lambda onset: lambda access: not is_update(access) and onset.elapsed_s() < DROWSY_S),
    "sluggish": Defect(DELAY, lambda onset: lambda access: not is_update(access)),
    "queued": Defect(QUEUE, _aim_at_reads_after_the_work),
    "queued-together": Defect(SHARE_QUEUE, _aim_at_reads_after_the_work),
}
"""A handicap stays within the timeouts, so it does no harm.

A `queued` node serves one slow read at a time, and a cluster that is `queued-together` does so as a whole. That begins
with the audit, since the workload's rate would overload such a cluster for good.
"""

BACKLOGS = {
    "frozen": Defect(FREEZE, _aim_at_reads_of_the_victim),
    "catching-up": Defect(TRAIL, _aim_at_reads_of_the_victim),
}
"""The victim applies the updates since the start of the fault never, or at `CATCH_UP_SPEED`. Only named tests use this,
because the right verdict depends on the consistency that is promised.
"""

LATE_KEYS = {
    "late-at-one": Defect(REFUSE, _aim_at_some_early_reads_of_the_victim),
    "hangs-at-one": Defect(HANG, _aim_at_some_early_reads_of_the_victim),
    "late-old-keys": Defect(REFUSE, _aim_at_early_updates_of_some_old_keys),
}
"""Some old keys recover too late. With a handicap, no audit can ask for every key before the defect is over, so the
run may be valid, with a note.
"""

GENERATED = (*DEFECTS, *HANDICAPS, *LATE_KEYS)
"""The flaws of random cases."""

FLAWS = DEFECTS | HANDICAPS | BACKLOGS | LATE_KEYS
