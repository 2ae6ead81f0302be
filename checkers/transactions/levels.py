"""The isolation levels, each defined by the cycles that it forbids (Adya, 1999), and the names of cycles.

`--isolation` accepts our levels, Elle's other names for them, and the rest of Elle's levels. The names, and which level
implies which, come from `elle.consistency-model`.
"""

from collections.abc import Callable, Sequence
from typing import NamedTuple

from splitbrain.checkers.models.model import ModelError
from splitbrain.checkers.transactions.kernels.dependencies import NONE, PROCESS, REALTIME, RW, WR, WW

WriteOrder = tuple[int, int]
"""Two steps that write one key, the earlier one first."""


class Link(NamedTuple):
    """An edge between two transactions, the steps that cause it, and the order of writes that it assumes, if any."""

    before: int
    after: int
    kind: int
    key: int = NONE
    before_step: int = NONE
    after_step: int = NONE
    assumed_order: WriteOrder | None = None


Cycle = Sequence[Link]
NO_READS, LATER_READS, ALL_READS = range(3)


class Level(NamedTuple):
    """An isolation level. It forbids cycles of dependencies up to `last_kind` (ww, wr, rw) and of `time` edges.

    With `snapshots`, it allows cycles that have two consecutive rw edges. `atomic_for` says which reads of a
    transaction must observe all writes of another, once it has observed one of them. With `keeps_rows`, a
    transaction never misses a row that it has inserted or selected, which ALL_READS implies.
    """

    name: str
    last_kind: int = RW
    time: int = NONE
    snapshots: bool = False
    atomic_for: int = ALL_READS
    keeps_rows: bool = False

    def implies(self, other: "Level") -> bool:
        """Return whether every history that satisfies this level also satisfies `other`."""
        allows_more = self.snapshots and not other.snapshots and other.last_kind == RW
        allows_more |= other.keeps_rows and not (self.keeps_rows or self.atomic_for == ALL_READS)
        forbids_as_much = self.last_kind >= other.last_kind and self.atomic_for >= other.atomic_for
        return forbids_as_much and self.time >= other.time and not allows_more

    def forbids(self, cycle: Cycle) -> bool:
        """Return whether a history with this dependency cycle violates the level."""
        if self.snapshots and _has_adjacent_rw(cycle) and not _is_lost_update(cycle):
            return False
        if sorted(link.kind for link in cycle) == [WR, RW]:  # a fractured read
            observing, missing = sorted(cycle, key=lambda link: link.kind)
            if observing.after_step < missing.before_step:
                return self.atomic_for >= LATER_READS or (self.keeps_rows and is_changed_read(cycle))
            return self.atomic_for == ALL_READS
        return all(link.kind <= max(self.last_kind, self.time) for link in cycle)


LEVELS = (
    STRICT_SERIALIZABLE := Level("strict-serializable", time=REALTIME),
    Level("strong-session-serializable", time=PROCESS),
    Level("serializable"),
    Level("strong-snapshot-isolation", time=REALTIME, snapshots=True),
    STRONG_SESSION_SNAPSHOT_ISOLATION := Level("strong-session-snapshot-isolation", time=PROCESS, snapshots=True),
    Level("snapshot-isolation", snapshots=True),
    READ_ATOMIC := Level("read-atomic", WR),
    MONOTONIC_ATOMIC_VIEW := Level("monotonic-atomic-view", WR, atomic_for=LATER_READS),
    READ_COMMITTED := Level("read-committed", WR, atomic_for=NO_READS),
    READ_UNCOMMITTED := Level("read-uncommitted", WW, atomic_for=NO_READS),
)
"""Each level precedes all levels that it implies."""

REPEATABLE_READ = Level("repeatable-read", WR, atomic_for=NO_READS, keeps_rows=True)
"""PL-2.99 for inserts and selects. It allows their rw edges, which are on predicates, unless the row had been read."""

ON_REQUEST = (STRONG_SESSION_SNAPSHOT_ISOLATION, READ_ATOMIC, MONOTONIC_ATOMIC_VIEW)
"""Levels that a result mentions only if the check is about them, since scripts compare the lists of levels in it."""

CYCLE_NAMES = ("G0", "G1c", "lost-update", "PMP", "G-single", "G-nonadjacent", "G2-item", "G2")
"""The most severe first."""


def classify_cycle(cycle: Cycle) -> str:
    """Return Elle's name of a cycle, without `-process` or `-realtime`."""
    kinds = [link.kind for link in cycle]
    if RW not in kinds:
        return "G1c" if WR in kinds else "G0"
    if _is_lost_update(cycle):
        return "lost-update"
    if kinds.count(RW) == 1:
        return "G-single"
    return "G2-item" if _has_adjacent_rw(cycle) else "G-nonadjacent"


def common_name(cycle: Cycle) -> str:
    """Return the informal name of a cycle, such as "write skew", or "" if it has none."""
    kinds = sorted(link.kind for link in cycle)
    name = classify_cycle(cycle)
    if kinds == [WR, RW]:
        return "non-repeatable read" if is_changed_read(cycle) else "read skew"
    if kinds == [WR, WR, RW, RW] and name == "G-nonadjacent":
        return "long fork"
    if kinds[-1] > RW:
        return "stale read" if name == "G-single" else ""
    if kinds[0] == RW:
        return "write skew"
    return {"G0": "write cycle", "G1c": "circular information flow"}.get(name, "")


def is_changed_read(cycle: Cycle) -> bool:
    """Return whether the cycle is that of two reads of one key in a transaction, of which only one sees a write."""
    return sorted(link.kind for link in cycle) == [WR, RW] and cycle[0].key == cycle[1].key


def _has_adjacent_rw(cycle: Cycle) -> bool:
    """Return whether the cycle has two consecutive rw edges, counting the last and the first as consecutive."""
    return any(link.kind == cycle[index - 1].kind == RW for index, link in enumerate(cycle))


def _is_lost_update(cycle: Cycle) -> bool:
    """Return whether the cycle is a ww and an rw edge, or two rw edges, on one key.

    In the second case both transactions write the key, so in either order a ww edge runs parallel to one of the rw
    edges.
    """
    return sorted(link.kind for link in cycle) in ([WW, RW], [RW, RW]) and cycle[0].key == cycle[1].key


_SYNONYMS = {
    "strong-serializable": "strict-serializable",
    "PL-SS": "strict-serializable",
    "conflict-serializable": "serializable",
    "PL-3": "serializable",
    "repeatable-read": "serializable",  # they differ only in reads by predicate; see `parse_level`
    "PL-2.99": "serializable",
    "PL-SI": "snapshot-isolation",
    "PL-2": "read-committed",
    "PL-1": "read-uncommitted",
}
_BETWEEN = {  # Elle's other levels, by the weakest of ours that implies them and the strongest that they imply
    ("strict-serializable", None): (
        "linearizable sequential causal writes-follow-reads PRAM monotonic-reads monotonic-writes read-your-writes "
        "session-serializable 1SR"
    ),
    ("serializable", None): "view-serializable",
    ("serializable", "read-committed"): "update-serializable PL-3U",
    ("strong-snapshot-isolation", "read-committed"): "strong-read-committed strong-PL-2",
    ("strong-snapshot-isolation", "read-uncommitted"): "strong-read-uncommitted strong-PL-1",
    ("strong-session-snapshot-isolation", "read-committed"): "strong-session-read-committed strong-session-PL-2",
    ("strong-session-snapshot-isolation", "read-uncommitted"): "strong-session-read-uncommitted strong-session-PL-1",
    ("snapshot-isolation", "read-atomic"): "parallel-snapshot-isolation prefix causal-cerone update-atomic ROLA",
    ("snapshot-isolation", "read-committed"): (
        "forward-consistent-view PL-FCV consistent-view PL-2+ cursor-stability PL-CS monotonic-view PL-2L "
        "monotonic-snapshot-read PL-MSR"
    ),
}
_BY_NAME = {level.name: level for level in LEVELS}


class RequestedLevel(NamedTuple):
    """The level that a check is about. It holds if `sufficient` holds, and is violated if `necessary` is.

    For one of `LEVELS`, both are that level. `name` is for data, and `title` for people.
    """

    name: str
    title: str
    sufficient: Level
    necessary: Level | None

    @property
    def levels(self) -> list[Level]:
        """The levels to decide and report, the strongest first."""
        levels = [level for level in LEVELS if level not in ON_REQUEST or level in (self.sufficient, self.necessary)]
        if self.sufficient is REPEATABLE_READ:
            levels.insert(levels.index(READ_COMMITTED), REPEATABLE_READ)
        return levels

    def list_ruled_out(self, is_violated: Callable[[Level], bool]) -> list[str]:
        """Return the names of the violated `levels`, and this level's name if that follows."""
        violated = [level for level in self.levels if is_violated(level)]
        names = [level.name for level in violated]
        return [*names, self.name] if self.necessary in violated and self.name not in names else names


def respects_real_time(name: str | None) -> bool:
    """Return whether, at this level, a transaction must see all that have completed before it. Raises ModelError."""
    level = parse_level(name).necessary
    return level is not None and level.time == REALTIME


def parse_level(name: str | None, has_predicates: bool = False) -> RequestedLevel:
    """Return the level with this name, by default the strongest. Raises ModelError if there is none."""
    name = STRICT_SERIALIZABLE.name if name is None else name
    if has_predicates and name in (REPEATABLE_READ.name, "PL-2.99"):
        return RequestedLevel(REPEATABLE_READ.name, name, REPEATABLE_READ, REPEATABLE_READ)
    if level := _BY_NAME.get(_SYNONYMS.get(name, name)):
        title = name if name == level.name else f"{name} (checked as {level.name})"
        return RequestedLevel(level.name, title, level, level)
    for (stronger, weaker), names in _BETWEEN.items():
        if name in names.split():
            return RequestedLevel(name, name, _BY_NAME[stronger], _BY_NAME[weaker] if weaker else None)
    raise ModelError(f"no isolation level named {name!r}; there are {', '.join(_BY_NAME)}, and Elle's other names")
