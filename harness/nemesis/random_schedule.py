"""Random schedules: when faults begin and end.

Each kind has its own pace, and the nemesis does one thing at a time. Not responsible for what a fault does, or for
carrying it out (`nemesis.operations`).
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from random import Random
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from splitbrain.checkers.history import NEMESIS, Event
from splitbrain.harness.generator import (
    After,
    Generator,
    Step,
    Synchronize,
    nemesis,
    operations,
    phases,
)
from splitbrain.harness.generator.context import PENDING, Answer, Context, Later, Template
from splitbrain.harness.nemesis import FAULTS
from splitbrain.harness.nemesis.record import (
    ONLY_IF_PROVED,
    OVERTIME,
    Begun,
    Continued,
    Skipped,
    is_proved,
    outcome_of,
    start_of,
    stop_of,
)
from splitbrain.harness.nemesis.specs import RecurringFault
from splitbrain.harness.nemesis.targets import LEADER_WORDS

PATIENCE_S: Final = 10.0
"""How much longer a fault without evidence may last, while other faults end and a leader is elected."""

_RETRY_NS = 500_000_000
"""How soon to try again to end such a fault."""

_CLOSING_S = 0.1
"""How long a fault at the end of a run lasts: nodes notice it, and have not elected a leader yet."""

_QUIET_S = 2.0
"""No fault begins in the last seconds of a run, since clients would hardly notice it."""


class Deadlines(Struct, frozen=True):
    """When the last fault may begin, when all faults end, and how much longer an unproved one may last."""

    last_begin_ns: int
    end_ns: int
    patience_ns: int

    @property
    def overtime_end_ns(self) -> int:
        """Until when a run waits for kinds that have not come: one unproved fault can hold them up for its patience."""
        return self.end_ns + min(2 * self.patience_ns, int(PATIENCE_S * 1e9))

    @staticmethod
    def of(begin_ns: int, seconds: float) -> Deadlines:
        """Return the deadlines of a run of that length. In a short run they are closer together."""
        quiet_s, patience_s = min(_QUIET_S, seconds / 10), min(PATIENCE_S, seconds / 2)
        last_begin_ns = begin_ns + int((seconds - quiet_s) * 1e9)
        return Deadlines(last_begin_ns, begin_ns + int(seconds * 1e9), int(patience_s * 1e9))


_NEVER_NS = 1 << 62
ENDLESS: Final = Deadlines(_NEVER_NS, _NEVER_NS, int(PATIENCE_S * 1e9))


# -- one kind of fault -------------------------------------------------------------------------------------------------


def draw(fault: RecurringFault, random: Random) -> dict[str, str | float]:
    """Return a request: the choices that the user made, and random ones, drawn by weight, for the rest."""
    drawn = {question: _word(fault, question, words, random) for question, words in fault.fault.choices.items()}
    return {**drawn, **fault.given}


def _word(fault: RecurringFault, question: str, words: Mapping[str, int], random: Random) -> str:
    possible = {
        word: weight
        for word, weight in words.items()
        if (question != "kind" or word in fault.kinds) and (fault.has_leader or word not in LEADER_WORDS)
    }
    return random.choices(list(possible), list(possible.values()))[0]


def _is_unproved(completion: Event) -> bool:
    """Return whether a fault was applied, but its evidence is incomplete."""
    outcome = outcome_of(completion)
    return isinstance(outcome, Begun) and not is_proved(outcome.evidence)


class Cycle(Struct, frozen=True):
    """One recurring kind of fault: in force for about `on_s`, then lifted for about `off_s`.

    Each duration is drawn between 0.5 and 1.5 times that. It begins when the previous operation has completed, so a
    partition that takes long to create still lasts as long.

    A fault without evidence stays in force beyond its end until there is some, or the deadline has passed.
    """

    fault: RecurringFault
    on_s: float
    off_s: float
    is_on: bool = False
    next_ns: int | None = 0
    """When the next operation is due; None while one is in progress."""
    unproved_until_ns: int | None = None
    has_begun: bool = False
    run: Deadlines = ENDLESS
    ended: int = 0

    @property
    def is_unproved(self) -> bool:
        """Whether the fault is in force without evidence."""
        return self.unproved_until_ns is not None

    def may_begin(self, time_ns: int) -> bool:
        """Return whether there is time left for another fault. The first one may begin after the end of the run."""
        last_begin_ns = self.run.last_begin_ns if self.has_begun else self.run.overtime_end_ns
        return self.next_ns is not None and max(self.next_ns, time_ns) < last_begin_ns

    def next(self, context: Context) -> tuple[Answer, Cycle]:
        if self.next_ns is None or not context.free:
            return PENDING, self
        if context.time_ns < self.next_ns:
            return Later(self.next_ns), self
        return context.invocation(NEMESIS, *self._template(context)), replace(self, next_ns=None)

    def _template(self, context: Context) -> Template:
        name = self.fault.fault.name
        if not self.is_on:
            aim = self.fault.fault.at_followers if self.fault.alternates and self.ended % 2 == 0 else {}
            return Template(start_of(name), value={**draw(self.fault, context.random), **aim, **self.fault.given})
        is_patient = self.unproved_until_ns is not None and context.time_ns < self.unproved_until_ns
        return Template(stop_of(name), value=ONLY_IF_PROVED if is_patient else None)

    def update(self, context: Context, event: Event) -> Cycle:
        # The nemesis is one thread: when it is free again, the operation that this cycle began is complete.
        if self.next_ns is not None or NEMESIS not in context.free:
            return self
        outcome = outcome_of(event)
        if isinstance(outcome, Continued):
            return replace(self, next_ns=context.time_ns + _RETRY_NS)
        mean_s = self.off_s if self.is_on else self.on_s
        next_ns = context.time_ns + int((0.5 + context.random.random()) * mean_s * 1e9)
        if self.is_on:
            return replace(self, is_on=False, next_ns=next_ns, unproved_until_ns=None, ended=self.ended + 1)
        if isinstance(outcome, Skipped):  # try again when the fault would have ended
            latest_ns = next_ns if self.has_begun else max(context.time_ns + _RETRY_NS, self.run.end_ns)
            return replace(self, next_ns=min(next_ns, latest_ns))
        next_ns = min(next_ns, max(context.time_ns, self.run.end_ns))
        until_ns = min(next_ns + self.run.patience_ns, self.run.overtime_end_ns) if _is_unproved(event) else None
        return replace(self, is_on=True, next_ns=next_ns, unproved_until_ns=until_ns, has_begun=True)


def _cycle(fault: RecurringFault) -> Cycle:
    on_intervals, off_intervals = fault.fault.pace
    period = (on_intervals + off_intervals) * fault.rarity
    return Cycle(fault, fault.interval_s * on_intervals, fault.interval_s * (period - on_intervals))


# -- all kinds ---------------------------------------------------------------------------------------------------------


class Interleaved(Struct, frozen=True):
    """The cycles of all kinds. The operation that has been due for longest comes first.

    The nemesis does one thing at a time, and may wait long for a leader. In random order, some faults would last far
    too long, and some kinds would never occur. No fault begins while another is unproved, since one more fault would
    only make evidence less likely.
    """

    cycles: tuple[Cycle, ...]
    first_s: tuple[float, ...] = ()
    """When each begins, counted from the first call of `next`; empty from then on."""
    limit_s: float | None = None
    """The length of the run, counted from the first call of `next`."""
    free_ns: int = 0
    """When the next operation may come. No two come at the same instant, so that their times tell their order."""

    def next(self, context: Context) -> Step | None:
        if not context.free:
            return PENDING, self
        if self.first_s:
            return self._begun(context.time_ns).next(context)
        if context.time_ns < self.free_ns:
            return Later(self.free_ns), self
        due = [cycle for cycle in self.cycles if cycle.is_on and cycle.next_ns is not None]
        if not any(cycle.is_unproved for cycle in self.cycles):
            due += [cycle for cycle in self.cycles if not cycle.is_on and cycle.may_begin(context.time_ns)]
        if not due:
            return (PENDING, self) if any(cycle.next_ns is None for cycle in self.cycles) else None
        first = min(due, key=_due_ns)
        answer, then = first.next(context)
        return answer, replace(self, cycles=tuple(then if cycle is first else cycle for cycle in self.cycles))

    def _begun(self, now_ns: int) -> Interleaved:
        run = ENDLESS if self.limit_s is None else Deadlines.of(now_ns, self.limit_s)
        starts = (now_ns + int(seconds * 1e9) for seconds in self.first_s)
        cycles = (replace(cycle, next_ns=at_ns, run=run) for cycle, at_ns in zip(self.cycles, starts, strict=True))
        return Interleaved(tuple(cycles))

    def update(self, context: Context, event: Event) -> Generator:
        cycles = tuple(cycle.update(context, event) for cycle in self.cycles)
        return replace(self, cycles=cycles, free_ns=context.time_ns + 1 if event.process == NEMESIS else self.free_ns)


def _due_ns(cycle: Cycle) -> int:
    assert cycle.next_ns is not None
    return cycle.next_ns


def generator(faults: Sequence[RecurringFault], limit_s: float | None = None) -> Generator:
    """Return the generator of all faults. Their first ones are spread over an interval.

    In a run of `limit_s` each kind comes first within the first half, and none again shortly before the end.
    """
    share, half_s = 1 / (len(faults) + 1), math.inf if limit_s is None else limit_s / 2
    first_s = tuple(min(fault.interval_s, half_s) * share * (position + 1) for position, fault in enumerate(faults))
    return Interleaved(tuple(map(_cycle, faults)), first_s, limit_s)


class UntilProved(Struct, frozen=True):
    """The generator for `seconds`, and then until there is evidence of every fault in force.

    Most faults show only while clients are at work. Kinds of faults that have not come yet are `missing`, and are
    waited for as well, within the patience of the run.
    """

    seconds: float
    generator: Generator
    missing: frozenset[str] = frozenset()
    unproved: frozenset[str] = frozenset()
    run: Deadlines | None = None
    needed_ns: int = 0
    """Until when clients were needed for a fault."""

    def next(self, context: Context) -> Step | None:
        run = Deadlines.of(context.time_ns, self.seconds) if self.run is None else self.run
        planned_ns = run.overtime_end_ns if self.missing else run.end_ns
        end_ns = _NEVER_NS if self.unproved else max(self.needed_ns, planned_ns)
        if context.time_ns >= end_ns:
            return overtime(end_ns - run.end_ns).next(context)
        if (step := self.generator.next(context)) is None:
            return None
        answer, generator = step
        if isinstance(answer, Later) and answer.time_ns > end_ns:
            answer = Later(end_ns)
        return answer, UntilProved(self.seconds, generator, self.missing, self.unproved, run, self.needed_ns)

    def update(self, context: Context, event: Event) -> Generator:
        generator = self.generator.update(context, event)
        needed_ns = context.time_ns + 1 if self.unproved else self.needed_ns
        then = UntilProved(self.seconds, generator, self.missing, self.unproved, self.run, needed_ns)
        return then._after(event, is_complete=NEMESIS in context.free) if event.process == NEMESIS else then

    def _after(self, event: Event, is_complete: bool) -> UntilProved:
        """Return the generator after an operation of the nemesis. Until it completes, the fault counts as unproved."""
        name = event.f.partition("-")[2]
        outcome = outcome_of(event) if is_complete else None
        if event.f == start_of(name):
            is_unproved = not is_complete or _is_unproved(event)
            has_come = is_complete and not isinstance(outcome, Skipped)
            return replace(
                self,
                unproved=self.unproved | {name} if is_unproved else self.unproved - {name},
                missing=self.missing - {name} if has_come else self.missing,
            )
        has_ended = is_complete and (not isinstance(outcome, Continued) or outcome.lifted)
        return replace(self, unproved=self.unproved - {name}) if has_ended else self


def overtime(overtime_ns: int) -> Generator:
    """Return the generator that notes how long clients have worked beyond the time limit, if at all, once they rest."""
    return Synchronize(nemesis(operations([Template(OVERTIME, value=overtime_ns)] if overtime_ns else [])))


def final_generator(faults: Sequence[RecurringFault]) -> Generator:
    """Return the generator that ends each kind of fault once, last those that need a majority for it.

    The order does not depend on who asked for the faults, so that a recorded schedule repeats its run.
    """
    kinds = [*FAULTS]
    in_order = sorted(faults, key=lambda fault: (fault.fault.needs_majority, kinds.index(fault.fault.name)))
    return operations(Template(stop_of(fault.fault.name)) for fault in in_order)


def lasting_generator(faults: Sequence[RecurringFault], random: Random) -> Generator:
    """Return the generator that begins each of the lasting faults."""
    return operations([Template(start_of(fault.fault.name), value=draw(fault, random)) for fault in faults])


def closing_generator(names: Sequence[str]) -> Generator:
    """Return the generator of what these faults do once more at the end of a run, all at the same time."""
    starts = operations(Template(start_of(name), value=FAULTS[name].closing) for name in names)
    return phases(starts, After(_CLOSING_S, operations(Template(stop_of(name)) for name in names)))
