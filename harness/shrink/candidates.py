"""Sketches: short tests on few nodes, made up from the faults of a failing one. Pure.

Most bugs need one or two faults, and a sketch costs a fiftieth of a recorded run. So trying many of them usually ends
sooner than taking that run apart, and it does not get stuck where every fault seems to be needed.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from random import Random

from msgspec.structs import replace

from splitbrain.harness.nemesis import FAULTS
from splitbrain.harness.nemesis.explicit_schedule import FaultWindow
from splitbrain.harness.nemesis.faults.events import COMMON
from splitbrain.harness.nemesis.targets import LEADER_WORDS
from splitbrain.harness.shrink.edits import MS, aimed_anew, is_closing, limit_ns, rebuilt
from splitbrain.harness.test import Test, node_names

LEAST_NODES = 3
"""Two would often do, but then any fault costs the majority, and the story is harder to believe."""

_FIRST_FAULT_NS = 100 * MS
_PLAIN = 20
"""So many come first that have at most one fault, three nodes, and the recorded settings."""

_SOONER = {"snapshot-entries": (2, 4), "segment-bytes": (200, 400)}
"""Settings with which a few operations reach what otherwise takes hundreds."""


def sketch(test: Test, at_ns: int | None, number: int, random: Random) -> Test:
    """Return sketch `number` of a test whose violation showed at that time. Later ones are larger."""
    is_plain = number < _PLAIN
    at_ns = limit_ns(test) if at_ns is None else min(at_ns, limit_ns(test))
    lasting = [one for one in test.schedule or () if one.lasting]
    passing = [one for one in test.schedule or () if not one.lasting and one.begin_ns <= at_ns]
    if number < 2 or not passing:
        windows, end_ns = [], 1000 * MS
    elif is_plain or random.random() < 0.5:
        windows = list(_arranged(passing, 1 if is_plain else random.choice((1, 2, 2, 3, 3)), random))
        end_ns = max(one.end_ns or 0 for one in windows) + random.choice((300, 1000)) * MS
    else:
        windows, end_ns = _excerpt(passing, at_ns, random)
    nodes = min(len(test.nodes), LEAST_NODES if is_plain else random.choice((3, 3, 3, 3, 4, 4, 5)))
    small = replace(
        test,
        seed=random.randrange(1, 100_000),
        nodes=node_names(nodes),
        operations=None,
        time_limit_s=end_ns / 1e9,
        concurrency=random.choice((2 * nodes, max(2 * nodes, test.concurrency))),
        rate=min(test.rate, random.choice((10.0, 30.0, 30.0, 100.0))) if windows else min(test.rate, 200.0),
        tuning=test.tuning if is_plain else _sooner(test.tuning, random),
    )
    if at_ns == limit_ns(test) and random.random() < 0.5:  # it showed at the very end
        windows += [replace(one, begin_ns=end_ns) for one in test.schedule or () if is_closing(one, at_ns)]
    return rebuilt(small, aimed_anew([*windows, *lasting]))


def _arranged(recorded: Sequence[FaultWindow], count: int, random: Random) -> Iterator[FaultWindow]:
    """Yield so many of the faults at new times; most often those that came last, and those that unseat a leader."""
    weights = [(5 if _unseats(one) else 1) / (len(recorded) - place + 3) for place, one in enumerate(recorded)]
    chosen = random.choices(recorded, weights, k=count)
    if random.random() < 1 / 3:
        chosen = chosen[:1] * count
    if FAULTS[chosen[0].fault].is_triggered:  # it would wait in vain: nothing rare happens before the first fault
        chosen[0] = replace(chosen[0], asked={**chosen[0].asked, "record": COMMON})
    begin_ns, free_ns = _FIRST_FAULT_NS, dict[str, int]()
    for window in chosen:
        begin_ns = max(begin_ns, free_ns.get(window.fault, 0))
        end_ns = begin_ns + random.randint(600, 2500) * MS
        yield replace(window, begin_ns=begin_ns, end_ns=end_ns)
        free_ns[window.fault] = end_ns + random.randint(1, 300) * MS
        begin_ns = random.randint(begin_ns, end_ns)


def _unseats(window: FaultWindow) -> bool:
    stops = window.fault == "partition" or FAULTS[window.fault].holds_nodes
    return stops and not LEADER_WORDS.isdisjoint(window.asked.values())


def _excerpt(recorded: Sequence[FaultWindow], at_ns: int, random: Random) -> tuple[list[FaultWindow], int]:
    """Return most faults of the last seconds before the violation, moved to the start, and how long they take."""
    since_ns = max(recorded[0].begin_ns, min(recorded[-1].begin_ns, at_ns - random.randint(1500, 7000) * MS))
    by_ns = since_ns - _FIRST_FAULT_NS
    windows = [
        replace(one, begin_ns=max(one.begin_ns, since_ns) - by_ns, end_ns=one.end_ns and one.end_ns - by_ns)
        for one in recorded
        if (one.end_ns is None or one.end_ns > since_ns) and random.random() < 0.85
    ]
    return windows, at_ns - by_ns + 700 * MS


def _sooner(tuning: str | None, random: Random) -> str | None:
    settings = dict(part.split("=") for part in tuning.replace("_", "-").split(",")) if tuning else {}
    for name, values in _SOONER.items():
        if random.random() < (0.75 if name in settings else 0.2):
            settings[name] = str(min(random.choice(values), int(settings.get(name, max(values)))))
    return ",".join(map("=".join, settings.items())) or None
