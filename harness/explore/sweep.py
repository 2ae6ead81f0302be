"""Choose the crash point and the kind of crash for the next episode. This module does no I/O.

There is no learning phase: a node is held at the first point that matches a pattern and is not skipped, even at a point
that no run has seen before. Points and kinds of crash are swept together, since a power failure may undo the very
operation that a kill would expose. An I/O error counts as a kind of crash here. Its point lies before the call
that fails. The outcomes of requests to helpers are counted like crashes too, but `explore.requests` chooses them.

Every point is tried once first. The sweep then returns to renames, deletions and truncations, and after that to the
other points and kinds of crash. Each return to a point aims at the `contexts` in which it was tried least.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from random import Random
from typing import Final, Literal, NamedTuple, get_args

from msgspec import Struct, field
from msgspec.structs import replace

from splitbrain.harness.agent.link_layer.names import BEFORE, READ_MARK
from splitbrain.harness.definition.profiles import ACTIONS, RECOVERY, SERVICE
from splitbrain.harness.environments.points import ContextsByPoint, format_exact_pattern
from splitbrain.harness.explore.contexts import Context, Contexts, PointName
from splitbrain.harness.explore.failover import Failovers
from splitbrain.harness.explore.pairs import Pairs
from splitbrain.harness.safety.untrusted import Count, Integer

Crash = Literal[
    "kill", "lose", "torn",
    "failed-syncs", "failed-sync", "retried-sync", "failed-writes", "failed-write", "full-disk", "refused-write",
    "lose-reply", "lose-request", "late", "error",
]  # fmt: skip
KILL: Final = "kill"
CRASHES: Final[tuple[Crash, ...]] = (KILL, "lose", "torn")
"""The kinds of crash, mildest first: each may lose whatever the kinds before it lose."""


class Error(NamedTuple):
    """An I/O error: the fault that causes it, the calls that it can hit, its rank, and how long it may last.

    The fault is written as an item of `--nemesis`. Errors with a lower rank are tried first.
    """

    item: str
    calls: tuple[str, ...]
    rank: int
    seconds: tuple[float, ...] = (0.5, 1)


_SYNCS = ("sync", "syncdir")
_NEED_SPACE = ("write", "create", "allocate")
ERRORS: Final[Mapping[Crash, Error]] = {
    "failed-syncs": Error("disk:fail-lose", _SYNCS, 0),
    "failed-writes": Error("disk:fail:call=write", ("write",), 0),
    "full-disk": Error("disk:full", _NEED_SPACE, 0),
    "failed-sync": Error("disk:fail-lose:times=1", _SYNCS, 1),
    # Syncs are slow, and the power fails after the second. A third would write the dropped page again.
    "retried-sync": Error("disk:fail-lose:times=1:delay=300ms", _SYNCS, 1, (0.7,)),
    "failed-write": Error("disk:fail:call=write:times=1", ("write",), 1),
    "refused-write": Error("disk:full:times=1", _NEED_SPACE, 1),
}
"""A lasting error is the surest to expose a program that ignores it. After a single one, the program can continue."""

FIRST_UPDATES: Final = "after the first updates"
"""The sweep counts this moment of the first start like a point."""

_RANKS: Mapping[Crash, Sequence[str]] = {
    KILL: ("after (rename|unlink|rmdir|truncate|link)", "after (create|mkdir)", "after (write|allocate)"),
    "lose": ("after syncdir", "after sync", "before sync"),
    "torn": ("before sync", "before sync", "after (write|rename)"),
}
"""The points at which each kind of crash most often leaves a state that no other crash leaves, best first.

Each pattern matches the beginning of a point, such as `after rename` in `after rename snapshot`. Its index is the
*rank* of the point.
"""
_LAST_RANK = 3
"""The rank of all other points."""

_ANY_POINT = "."

CRASH_TARGETS: Final = rf"^(?!{BEFORE} \S+: )(?!.*{re.escape(READ_MARK)}$)"
"""A pattern for the points that are worth a crash: file operations, and writes that a helper has carried out."""


class _Cost(NamedTuple):
    """The pair of a point and a kind of crash with the lowest cost is tried next.

    A point that has been tried, or has failed, is deferred until all other points were tried. The amount is its rank at
    first, and grows with each try.
    """

    is_deferred: bool
    amount: int


_FURTHER_CONTEXT = _Cost(is_deferred=True, amount=-2)
"""The cost of a kill at a rename, deletion or truncation in a new context, which is as good as a new point."""

_SECOND_KILL = _Cost(is_deferred=True, amount=-1)
"""The cost of a second kill at such a point. The first may have come while the file was empty, with nothing to lose."""

_REPEAT_COST = 1
"""In service, recovery and actions, a point that only others have hit loses a rank. Elsewhere it is a new state."""

_FAILURE_COST = 10
"""A point that has failed costs this much more, so that it is tried only every few sweeps."""

_PASSES_TO_FORGET: Mapping[Crash, int] = {**dict.fromkeys(get_args(Crash), 6), "torn": 10}
"""How many retries must pass before a failure counts as fixed.

A bug may not show every time, least of all after a torn write, and an episode may miss its point.
"""

_RUNS_TO_FORGET = 100
"""After so many runs in which a rule was not broken without a point, that bug is fixed, or too rare to mislead."""

_MAX_SEEN = 2000
"""How many points are remembered. A program whose file names all differ has no end of points."""

_FAILURES_PER_RANK = 3
"""A kind of crash that has failed at this many points probably fails anywhere, and loses a rank."""

_RECOVERY_ONLY_SHARE = 1 / 2
"""The share of repeated recoveries that aim at the best points that only a recovery has."""

_UNPAIRED_SHARE = 1 / 3
"""The share of the other recoveries that follow a crash at a random moment, instead of a crash at a point."""


class Aim(Struct, frozen=True):
    """The aim of an episode: this kind of crash, at the first point that matches the pattern and is not skipped."""

    crash: Crash
    pattern: str
    skipped: tuple[str, ...]
    draw: int
    """The seed of the episode's own random choices, so that a retry can repeat them."""
    is_guess: bool = False
    """Whether there may be no such point. The episode then gives up sooner."""
    learns_points: bool = False
    """Whether the nodes first serve undisturbed for a long time, to reveal rare points."""
    first: str | None = None
    """The point of an earlier crash of the same kind, which causes the recovery that this aim is for."""
    context: str | None = None
    """In a retry, the context in which the point failed."""
    first_context: str | None = None
    """In a retry, the context of the earlier crash."""
    skipped_contexts: ContextsByPoint = {}
    """The contexts that were tried more often than others of their point."""
    action: str | None = None
    """The operator's action that is to lead to the point; see `explore.actions`."""
    condition: str | None = None
    """In a retry, the condition of the episode that failed; see `explore.conditions`."""

    def matches(self, point: str) -> bool:
        return point not in self.skipped and re.search(self.pattern, point) is not None


class FailedPoint(Struct, frozen=True):
    """A crash after which a run failed. `seed` and `campaign` identify the latest such run.

    A run with stress settings or many keys may reach points that other runs cannot. `passes` counts the retries that
    have not failed. A failure that was stored without a `context` is retried in any context. `rules` are the rules that
    the run broke (`run.rounds.retries`).
    """

    profile: str
    point: PointName
    crash: Crash
    seed: Integer
    draw: Integer
    campaign: str | None = None
    is_stressed: bool = False
    passes: Count = 0
    first: PointName | None = None
    context: Context | None = None
    first_context: Context | None = None
    action: PointName | None = None
    has_many_keys: bool = False
    rules: tuple[str, ...] = ()
    condition: PointName | None = None

    def __str__(self) -> str:
        return f"{self.crash} at `{self.point}` in {name_sweep(self.profile, self.action)}"

    def is_repeated_by(self, crash: FailedPoint) -> bool:
        """Return whether a crash at the same point is a retry. Another call or another condition proves nothing."""
        return self.context in (None, crash.context) and self.condition == crash.condition

    @property
    def aim(self) -> Aim:
        aim = Aim(self.crash, format_exact_pattern(self.point), (), self.draw, context=self.context)
        aim = replace(aim, condition=self.condition)
        return replace(aim, first=self.first, first_context=self.first_context, action=self.action)


def name_sweep(profile: str, action: str | None) -> str:
    """Return the name under which crashes are counted. Each action is swept like a profile of its own."""
    return profile if action is None else f"{profile} ({action})"


class Sweep(Struct):
    """What is known about the points of one system.

    An *activity* is a profile together with whether stress settings are on and keys are preloaded, since all three
    decide which points occur.

    - `hits`: the number of crashes, by profile, point and kind.
    - `reachable`: the points of each activity. They are known once one of its episodes has run to its end.
    - `failures`: the crashes after which a run failed, and which do not count as fixed yet.
    - `seen`: the points of all finished runs.
    - `absent`: the points for which each activity has waited in vain.
    - `learned`: the activities that have served undisturbed to reveal their rare points (`Aim.learns_points`).
    - `without_point`: the rules that were broken without a crash point, and how many runs ago.
    - `pairs`: the actions that were called under conditions.
    - `failovers`: whether the system serves while a minority is absent.
    """

    format: Literal[1] = 1
    hits: dict[str, dict[PointName, dict[Crash, Count]]] = {}
    reachable: dict[str, list[PointName]] = {}
    failures: list[FailedPoint] = []
    seen: list[PointName] = []
    absent: dict[str, list[PointName]] = {}
    learned: list[str] = field(default_factory=list, name="surveyed")
    contexts: Contexts = field(default_factory=Contexts)
    without_point: dict[str, Count] = {}
    pairs: Pairs = field(default_factory=Pairs)
    failovers: Failovers = field(default_factory=Failovers)

    def choose(self, profile: str, activity: str, crashes: Sequence[Crash], random: Random) -> Aim:
        """Return the aim with the lowest cost among the reachable points, of which untried ones come first.

        Once all are tried, look for the points that runs have seen elsewhere, and that no episode has hit.
        """
        reachable = self.reachable.get(activity, [])
        if all(crash in ERRORS for crash in crashes):
            crashes = self._select_neglected_errors(profile, crashes, reachable or self.seen)
        costs = {
            (point, crash): self._compute_cost(profile, activity, point, crash)
            for crash in crashes
            for point in _list_targets(reachable, crash)
        }
        if not costs:
            return self._guess(profile, activity, crashes, random)

        lowest = min(costs.values())
        has_tried_all = lowest.is_deferred
        if has_tried_all and KILL in crashes:
            strays = self._list_strays(activity)
            if strays:
                others = sorted(self._list_known(KILL) - strays)
                return Aim(KILL, _ANY_POINT, tuple(others), random.getrandbits(32), is_guess=True)

        crash = random.choice([kind for (_, kind), cost in costs.items() if cost == lowest])
        # The cost of an untried point is about its rank, so an unknown point up to that rank is just as good.
        max_rank = _LAST_RANK if has_tried_all else lowest.amount
        aim = self._aim(profile, activity, crash, lowest, max_rank, random)

        # If earlier episodes have waited in vain for all the targets, this one should give up sooner.
        targets = {point for point, kind in costs if kind == crash and aim.matches(point)}
        is_guess = targets.issubset(self.absent.get(activity, ()))
        # When no known point is left, let the nodes serve for a long time once, to discover rare points.
        learns_points = profile == SERVICE and has_tried_all and activity not in self.learned
        aim = replace(aim, is_guess=is_guess, learns_points=learns_points)
        if profile == RECOVERY:
            is_repeat = lowest > _SECOND_KILL  # even the best points have had their second kill
            aim = self._plan_recovery(aim, random, is_repeat)
        # Several calls may share a point. Aim at those that were crashed least often.
        return self.skip_tried_contexts(profile, activity, aim)

    def skip_tried_contexts(self, profile: str, activity: str, aim: Aim) -> Aim:
        """Return the aim at those contexts of its points that have had its kind of crash least often."""
        points = filter(aim.matches, self.hits.get(profile, ()))
        skipped = {point: self.contexts.list_skipped(profile, activity, point, aim.crash) for point in points}
        return replace(aim, skipped_contexts=skipped)

    def _plan_recovery(self, aim: Aim, random: Random, is_repeat: bool) -> Aim:
        """Let most recoveries begin with a crash at a point of normal service.

        There are too many pairs of points to try each. So once the aim would only repeat an earlier crash, it is often
        replaced by a kill at one of the best points that only a recovery has.
        """
        service_points = self.hits.get(SERVICE, {})
        recovery_only = [point for point in self._list_survived(RECOVERY, KILL) if point not in service_points]
        best = [point for point in recovery_only if _rank(point, KILL) == 0]
        if is_repeat and best and random.random() < _RECOVERY_ONLY_SHARE:
            aim = Aim(KILL, format_exact_pattern(random.choice(best)), (), aim.draw)
        elif random.random() < _UNPAIRED_SHARE:
            return aim

        # The first crash must be harmless by itself, or the episode would only find a known bug again.
        first_points = self._list_survived(SERVICE, aim.crash)
        return replace(aim, first=random.choice(first_points)) if first_points else aim

    def choose_power_failure(self, profile: str, crashes: Sequence[Crash], random: Random) -> Aim | None:
        """Return the kind that was tried least at `FIRST_UPDATES`; None if one has failed there."""
        if not crashes or any(failure.point == FIRST_UPDATES for failure in self.failures):
            return None
        hits = self.hits.get(profile, {}).get(FIRST_UPDATES, {})
        least_tried = min(crashes, key=lambda crash: hits.get(crash, 0))
        return Aim(least_tried, FIRST_UPDATES, (), random.getrandbits(32))

    def _list_survived(self, profile: str, crash: Crash) -> list[str]:
        """Return the points at which the profile has tried this kind of crash, and nothing has failed."""
        failed = {failure.point for failure in self.failures}
        return [point for point, hits in self.hits.get(profile, {}).items() if crash in hits and point not in failed]

    def _select_neglected_errors(self, profile: str, errors: Sequence[Crash], points: Sequence[str]) -> Sequence[Crash]:
        """Return the errors whose calls have been made to fail least often. Syncs would otherwise rarely get a turn."""
        tries_by_calls = Counter[tuple[str, ...]]()
        for hits in self.hits.get(profile, {}).values():
            for error in hits.keys() & ERRORS:
                tries_by_calls[ERRORS[error].calls] += hits[error]
        possible = [error for error in errors if _list_targets(points, error)] or errors
        least_tried = min(possible, key=lambda error: tries_by_calls[ERRORS[error].calls])
        return [error for error in possible if ERRORS[error].calls == ERRORS[least_tried].calls]

    def _guess(self, profile: str, activity: str, crashes: Sequence[Crash], random: Random) -> Aim:
        """Return an aim for an activity without known points: the best rank that any earlier run has seen."""
        ranks = [(_rank(point, crash), crash) for crash in crashes for point in _list_targets(self.seen, crash)]
        max_rank, crash = min(ranks, key=lambda pair: pair[0], default=(0, crashes[0]))
        has_missed = activity in self.reachable
        if has_missed:  # an episode has run to its end without a suitable point, so take any
            max_rank = _LAST_RANK
        # The points of ordinary service come at once, and would keep an action from showing its own.
        repeat_cost = 0 if profile.startswith(ACTIONS) and not has_missed else _REPEAT_COST
        max_cost = _Cost(is_deferred=False, amount=max_rank + repeat_cost)
        aim = self._aim(profile, activity, crash, max_cost, max_rank, random)
        return replace(aim, is_guess=has_missed or profile in self.hits)

    def _aim(self, profile: str, activity: str, crash: Crash, max_cost: _Cost, max_rank: int, random: Random) -> Aim:
        """Return the aim at all points up to a rank, even unknown ones, except the known points that cost too much."""
        known = self._list_known(crash)
        skipped = [point for point in known if self._compute_cost(profile, activity, point, crash) > max_cost]
        return Aim(crash, _build_pattern(crash, max_rank), tuple(sorted(skipped)), random.getrandbits(32))

    def _list_known(self, crash: Crash) -> set[str]:
        """Return the targets for this kind of crash among all points that the sweep has heard of."""
        failed = {failure.point for failure in self.failures}
        points = failed.union(self.seen, *self.reachable.values(), *self.hits.values())
        return set(_list_targets(points, crash))

    def _list_strays(self, activity: str) -> set[str]:
        """Return the points that no episode has hit or come to, and for which this activity has not waited yet."""
        return {*self.seen}.difference(self.absent.get(activity, ()), *self.reachable.values(), *self.hits.values())

    def _compute_cost(self, profile: str, activity: str, point: str, crash: Crash) -> _Cost:
        hits = self.hits.get(profile, {}).get(point, {})
        tries = hits.get(crash, 0)
        rank = _rank(point, crash)
        has_failed = self._has_failed(point, crash, tries)
        # Each kind of I/O error takes its own path through the program, whereas any crash counts for all kinds.
        was_tried = tries > 0 if crash in ERRORS else bool(hits)
        has_new_context = was_tried and self.contexts.has_untried(profile, activity, point, crash)

        if was_tried and crash == KILL and rank == 0 and not has_failed:
            if has_new_context:
                return _FURTHER_CONTEXT
            if tries < 2:
                return _SECOND_KILL

        if has_new_context:  # the earlier tries were at other calls, and count as one at most
            amount = rank + min(tries, 1)
        elif crash == "torn":  # what it leaves is random, so it is worth more tries
            amount = rank + tries
        else:  # the same crash probably leaves the same state again
            amount = rank + 2 * tries
        failed_points = {failure.point for failure in self.failures if failure.crash == crash}
        amount += len(failed_points) // _FAILURES_PER_RANK
        is_hit_only_elsewhere = not hits and any(point in hit_points for hit_points in self.hits.values())
        if is_hit_only_elsewhere and profile.startswith((SERVICE, RECOVERY, ACTIONS)):
            amount += _REPEAT_COST
        if has_failed:  # a known failure ends the run, and would hide the points that are left
            amount += _FAILURE_COST
        return _Cost(was_tried or has_failed, amount)

    def _has_failed(self, point: str, crash: Crash, tries: int) -> bool:
        """Return whether this kind of crash, or a milder one, has failed at the point."""
        kinds = {crash} if crash in ERRORS else set(CRASHES[: CRASHES.index(crash) + 1])
        if crash == "torn" and tries == 1:  # a second try leaves something else, and may show another bug
            kinds.remove(crash)
        return any(failure.point == point and failure.crash in kinds for failure in self.failures)

    def note_hit(self, profile: str, activity: str, point: str, crash: Crash, passed: Collection[str]) -> None:
        """Count a crash at the point. `passed` has the other points that the nodes came to on the way."""
        hits = self.hits.setdefault(profile, {}).setdefault(point, {})
        hits[crash] = hits.get(crash, 0) + 1
        if activity in self.reachable:
            self.reachable[activity] = sorted({*self.reachable[activity], *passed})

    def note_miss(self, activity: str, passed: Collection[str], aim: Aim | None = None) -> None:
        """Note that an episode ran to its end. Points that it did not pass stay watched, but nothing waits for them."""
        if aim is not None and activity in self.reachable:
            missed = filter(aim.matches, self._list_known(aim.crash))
            self.absent[activity] = sorted({*self.absent.get(activity, ()), *missed})
        self.reachable[activity] = sorted(passed)

    def note_learned(self, activity: str, passed: Collection[str]) -> None:
        """Add the points of a long period of service. They are worth a full wait."""
        self.learned = sorted({*self.learned, activity})
        self.reachable[activity] = sorted({*self.reachable.get(activity, ()), *passed})
        self.absent[activity] = [point for point in self.absent.get(activity, ()) if point not in passed]

    def note_seen(self, points: Iterable[str]) -> None:
        """Add the points of a finished run."""
        self.seen = sorted({*self.seen, *_list_targets(points, KILL)})[:_MAX_SEEN]

    def note_outcome(self, crash: FailedPoint, has_failed: bool) -> None:
        """Remember that the run failed after this crash, or forget an earlier failure that keeps passing."""
        # The text names the profile, the point and the kind of crash, which together identify a failure.
        earlier = next((other for other in self.failures if str(other) == str(crash)), None)
        others = [other for other in self.failures if str(other) != str(crash)]
        if has_failed:
            self.failures = [*others, crash]
        elif earlier is not None and earlier.is_repeated_by(crash):
            passed = replace(earlier, passes=earlier.passes + 1)
            is_forgotten = passed.passes >= _PASSES_TO_FORGET[crash.crash]
            self.failures = others if is_forgotten else [*others, passed]

    def note_rules(self, crash: FailedPoint | None, rules: Iterable[str], without_point: Iterable[str]) -> None:
        """Remember the rules that a finished run has broken. `crash` is the one after which it failed, if any."""
        if crash is not None:
            self.note_outcome(replace(crash, rules=tuple(rules)), has_failed=True)
        recent = {rule: age + 1 for rule, age in self.without_point.items() if age < _RUNS_TO_FORGET}
        self.without_point = recent | dict.fromkeys(without_point, 0)

    def is_specific(self, failure: FailedPoint) -> bool:
        """Return whether its run broke a rule that was broken nowhere else, so that the point is the likely cause."""
        at_other_points = {rule for other in self.failures if other.point != failure.point for rule in other.rules}
        elsewhere = at_other_points.union(self.without_point)
        return not failure.rules or not elsewhere.issuperset(failure.rules)

    def forget_contexts(self, failure: FailedPoint) -> None:
        """Let the retries of the failure take any call at its points."""
        widened = replace(failure, context=None, first_context=None)
        self.failures = [widened if other == failure else other for other in self.failures]

    def merge(self, other: Sweep) -> None:
        """Add what a copy of this sweep has learned elsewhere. Both have the hits from before the copy."""
        for profile, points in other.hits.items():
            for point, counts in points.items():
                own = self.hits.setdefault(profile, {}).setdefault(point, {})
                own |= {crash: max(count, own.get(crash, 0)) for crash, count in counts.items()}
        self.reachable |= other.reachable
        self.absent |= other.absent
        self.without_point |= other.without_point
        self.contexts.merge(other.contexts)
        self.pairs.merge(other.pairs)
        self.failovers.merge(other.failovers)
        self.learned = sorted({*self.learned, *other.learned})
        self.note_seen(other.seen)
        for failure in other.failures:
            self.note_outcome(failure, has_failed=True)


def _list_targets(points: Iterable[str], crash: Crash) -> list[str]:
    """Return where this kind of crash can hit a node that comes to these points.

    An error must come before a call that it can fail. So a node that passes `after write log` has `before write log`.
    """
    if crash not in ERRORS:
        return [point for point in points if re.match(CRASH_TARGETS, point)]
    operations = dict.fromkeys(point.partition(" ")[2] for point in points)  # such as `write log`
    return [f"before {operation}" for operation in operations if operation.partition(" ")[0] in ERRORS[crash].calls]


def _build_pattern(crash: Crash, max_rank: int) -> str:
    """Return a pattern for the points up to a rank, such as `^(after syncdir|after sync) `."""
    if crash in ERRORS:
        beginnings = [f"before {call}" for call in ERRORS[crash].calls]
    elif max_rank >= _LAST_RANK:
        return _ANY_POINT
    else:
        beginnings = list(dict.fromkeys(_RANKS[crash][: max_rank + 1]))
    return f"^({'|'.join(beginnings)}) "


def _rank(point: str, crash: Crash) -> int:
    """Return how promising this kind of crash is at the point. The best rank is 0."""
    if crash in ERRORS:
        return ERRORS[crash].rank
    for rank, beginning in enumerate(_RANKS[crash]):
        if re.match(f"{beginning} ", point):
            return rank
    return _LAST_RANK
