"""Generate short random tests on few nodes from the faults of a failing test. This module does no I/O.

Most bugs need only one or two faults, and such a candidate costs about a fiftieth of a recorded run. Trying many of
them is therefore usually faster than reducing that run, and does not get stuck where every fault seems necessary.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from random import Random

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from splitbrain.harness.definition.builder import node_names
from splitbrain.harness.definition.test import Test
from splitbrain.harness.nemesis import fault_type
from splitbrain.harness.nemesis.explicit_schedule import FaultWindow
from splitbrain.harness.nemesis.fault import find_target
from splitbrain.harness.nemesis.faults.events import COMMON_EVENT
from splitbrain.harness.nemesis.targets import LEADER, LEADER_OPTIONS
from splitbrain.harness.shrink.variants import MS, clear_targets, is_closing, limit_ns, with_faults

MIN_NODES = 3
"""Two nodes would often suffice, but then any fault removes the majority, which makes the example less convincing."""

_FIRST_FAULT_NS = 100 * MS
_SIMPLE_CANDIDATES = 20
"""This many candidates come first that have at most one fault, three nodes, and the recorded settings."""

_LOW_THRESHOLDS = {"snapshot-entries": (2, 4), "segment-bytes": (200, 400)}
"""Settings with which a few operations trigger behaviour that otherwise takes hundreds."""

_MAX_PROGRAM_RATE = 100.0


def generate_candidate(test: Test, at_ns: int | None, number: int, random: Random) -> Test:
    """Return candidate `number` for a test whose violation occurred at `at_ns`. Later candidates are larger."""
    is_simple = number < _SIMPLE_CANDIDATES
    at_ns = limit_ns(test) if at_ns is None else min(at_ns, limit_ns(test))
    lasting = [fault for fault in test.schedule or () if fault.lasting]
    transient = [fault for fault in test.schedule or () if not fault.lasting and fault.begin_ns <= at_ns]
    if number < 2 or not transient:
        windows = []
        end_ns = 1000 * MS
    elif is_simple or random.random() < 0.5:
        windows = list(_sample_faults(transient, 1 if is_simple else random.choice((1, 2, 2, 3, 3)), random))
        end_ns = max(fault.end_ns or 0 for fault in windows) + random.choice((300, 1000)) * MS
    else:
        windows, end_ns = _excerpt_faults(transient, at_ns, random)
    nodes = min(len(test.nodes), MIN_NODES if is_simple else random.choice((3, 3, 3, 3, 4, 4, 5)))
    small = replace(
        test,
        seed=random.randrange(1, 100_000),
        nodes=node_names(nodes),
        preload=_choose_preload(test, random),
        operations=None,
        time_limit_s=end_ns / 1e9,
        concurrency=random.choice((2 * nodes, max(2 * nodes, test.concurrency))),
        rate=min(test.rate, random.choice((10.0, 30.0, 30.0, 100.0))) if windows else min(test.rate, 200.0),
        tuning=test.tuning if is_simple else _lower_thresholds(test.tuning, random),
    )
    if at_ns == limit_ns(test) and random.random() < 0.5:  # the violation occurred at the very end
        windows += [replace(fault, begin_ns=end_ns) for fault in test.schedule or () if is_closing(fault, at_ns)]
    return with_faults(small, clear_targets([*windows, *lasting]))


def generate_program_candidate(test: Test, at_ns: int | None, number: int, random: Random) -> Test:
    """Return candidate `number` for simulated programs. The first has no fault, and most others have one.

    Nothing is known about a program's timeouts and thresholds, so its settings and clients stay as recorded.
    """
    at_ns = limit_ns(test) if at_ns is None else min(at_ns, limit_ns(test))
    transient = [fault for fault in test.schedule or () if not fault.lasting and fault.begin_ns <= at_ns]
    is_simple = number < _SIMPLE_CANDIDATES or random.random() < 0.75
    if number == 0 or not transient:
        windows = []
        end_ns = min((1 + number) * 1000 * MS, limit_ns(test))
    elif is_simple:
        window = _move_to_start(_choose_suspect(transient, at_ns, number - 1, random), limit_ns(test), random)
        has_leader = test.system_class.has_leader
        windows = [_aim_at_leader(window) if has_leader and random.random() < 0.7 else window]
        end_ns = (window.end_ns or 0) + random.choice((700, 1000, 1500)) * MS
    else:
        windows, end_ns = _excerpt_faults(transient, at_ns, random)
    small = replace(
        test,
        seed=random.randrange(1, 100_000),
        nodes=node_names(MIN_NODES) if len(test.nodes) > MIN_NODES and number % 4 else test.nodes,
        preload=_choose_preload(test, random),
        operations=None,
        time_limit_s=end_ns / 1e9,
        rate=min(test.rate, random.choice((0.3, 1)) * _MAX_PROGRAM_RATE) if is_simple else test.rate,
    )
    lasting = [fault for fault in test.schedule or () if fault.lasting and number]
    return with_faults(small, clear_targets([*windows, *lasting]))


def _choose_preload(test: Test, random: Random) -> int | UnsetType:
    """Return the test's preload for only half of the candidates, since it is costly and the bug may not need it."""
    if test.preload and random.random() < 1 / 2:
        return UNSET
    return test.preload


def _choose_suspect(recorded: Sequence[FaultWindow], at_ns: int, turn: int, random: Random) -> FaultWindow:
    """Return a recorded fault, preferring those that end close to the violation and that stop nodes or cut links.

    There are too few attempts to leave everything to chance, so each type of fault first gets one turn.
    """

    def weigh(fault: FaultWindow) -> float:
        return (4 if _stops_nodes(fault) else 1) / (1 + max(at_ns - (fault.end_ns or at_ns), 0) / 1e9)

    ranked = sorted(recorded, key=weigh, reverse=True)
    names = list(dict.fromkeys(fault.fault for fault in ranked))
    if turn < len(names):
        return next(fault for fault in ranked if fault.fault == names[turn])
    return random.choices(ranked, list(map(weigh, ranked)))[0]


def _move_to_start(window: FaultWindow, recorded_limit_ns: int, random: Random) -> FaultWindow:
    """Return the fault at a time soon after the start, for as long as recorded, or for a short or a long time.

    Alone, a fault may have to outlast a timeout that overlapping faults outlasted together.
    """
    recorded_ns = max((window.end_ns or recorded_limit_ns) - window.begin_ns, MS)
    lengths_ns = recorded_ns, random.randint(600, 3000) * MS, random.randint(3000, 5000) * MS
    begin_ns = random.randint(300, 1200) * MS
    return replace(window, begin_ns=begin_ns, end_ns=begin_ns + random.choices(lengths_ns, (3, 2, 5))[0])


def _aim_at_leader(window: FaultWindow) -> FaultWindow:
    """Return the fault with the leader as its target, unless it hits all nodes. A random target may have been that."""
    fault = fault_type(window.fault)
    aim = fault.aim() or ""
    may_aim = LEADER in fault.choices.get(aim, ()) and find_target(fault, window.asked) != "all"
    return replace(window, asked={**window.asked, aim: LEADER}) if may_aim else window


def _sample_faults(recorded: Sequence[FaultWindow], count: int, random: Random) -> Iterator[FaultWindow]:
    """Yield `count` random recorded faults at new times, preferring late faults and those that depose a leader.

    A third of the time, they are all the same fault.
    """
    weights = [
        (5 if _deposes_leader(fault) else 1) / (len(recorded) - index + 3) for index, fault in enumerate(recorded)
    ]
    sampled = random.choices(recorded, weights, k=count)
    if random.random() < 1 / 3:
        sampled = sampled[:1] * count
    if fault_type(sampled[0].fault).is_triggered:  # no rare trigger event can occur before the first fault
        sampled[0] = replace(sampled[0], asked={**sampled[0].asked, "record": COMMON_EVENT})
    begin_ns = _FIRST_FAULT_NS
    free_ns = dict[str, int]()
    for window in sampled:
        begin_ns = max(begin_ns, free_ns.get(window.fault, 0))
        end_ns = begin_ns + random.randint(600, 2500) * MS
        yield replace(window, begin_ns=begin_ns, end_ns=end_ns)
        free_ns[window.fault] = end_ns + random.randint(1, 300) * MS
        begin_ns = random.randint(begin_ns, end_ns)


def _deposes_leader(window: FaultWindow) -> bool:
    """Return whether the fault is aimed at a leader, and partitions it or controls its process."""
    return _stops_nodes(window) and not LEADER_OPTIONS.isdisjoint(window.asked.values())


def _stops_nodes(window: FaultWindow) -> bool:
    return window.fault == "partition" or fault_type(window.fault).holds_nodes


def _excerpt_faults(recorded: Sequence[FaultWindow], at_ns: int, random: Random) -> tuple[list[FaultWindow], int]:
    """Return most faults of the last seconds before the violation, shifted to the start, and the new time limit."""
    since_ns = max(recorded[0].begin_ns, min(recorded[-1].begin_ns, at_ns - random.randint(1500, 7000) * MS))
    shift_ns = since_ns - _FIRST_FAULT_NS
    windows = [
        replace(
            fault, begin_ns=max(fault.begin_ns, since_ns) - shift_ns, end_ns=fault.end_ns and fault.end_ns - shift_ns
        )
        for fault in recorded
        if (fault.end_ns is None or fault.end_ns > since_ns) and random.random() < 0.85
    ]
    return windows, at_ns - shift_ns + 700 * MS


def _lower_thresholds(tuning: str | None, random: Random) -> str | None:
    """Return the tuning with a random subset of `_LOW_THRESHOLDS` applied."""
    settings = dict(part.split("=") for part in tuning.replace("_", "-").split(",")) if tuning else {}
    for name, values in _LOW_THRESHOLDS.items():
        if random.random() < (0.75 if name in settings else 0.2):
            settings[name] = str(min(random.choice(values), int(settings.get(name, max(values)))))
    return ",".join(map("=".join, settings.items())) or None
