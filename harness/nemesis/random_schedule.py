"""Random schedules: generators that decide when faults start and stop.

Each type of fault has its own pace, and the nemesis performs one operation at a time. `nemesis.worker` executes the
operations.

A fault is *unproved* if it still has no evidence when it is due to end. Ending it then would make the run inconclusive,
so it stays active for longer, by at most `MAX_EXTENSION_S` or `MAX_ADAPTIVE_EXTENSION_S`. The clients continue past the
time limit while a fault is unproved, or while a type of fault has yet to be injected. This *overtime* is recorded as an
`overtime` operation in the history, and as `overtime_ns` in the schedule.

On real nodes the schedule is *adaptive*, because a busy machine makes every step slower by an unknown factor. Types
that have not been injected yet go first, and the run continues as long as they make progress. Simulated time does not
depend on the machine, and a seed must keep giving the same run, so there the limits are fixed.

A fault tests nothing if the cluster is already down. So on real nodes, and in the simulator with `--nemesis all`,
`run.actors` defers random faults once operations have been failing for 1.5 s (`checks.liveness.is_down`). Triggered
faults are never deferred.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Mapping, Sequence
from random import Random
from typing import Final

from msgspec import Struct, field
from msgspec.structs import replace

from splitbrain.checkers.history import NEMESIS, Event
from splitbrain.harness.generator import After, Generator, Step, Synchronize, nemesis, operations, phases
from splitbrain.harness.generator.context import PENDING, Answer, Context, Later, Template
from splitbrain.harness.nemesis import fault_type, sort_fault_names
from splitbrain.harness.nemesis.fault import HELPER, TRIGGERS
from splitbrain.harness.nemesis.history import (
    ONLY_IF_PROVED,
    OVERTIME,
    Begun,
    Continued,
    Skipped,
    is_proved,
    parse_outcome,
    start_operation,
    stop_operation,
)
from splitbrain.harness.nemesis.selection import RecurringFault
from splitbrain.harness.nemesis.targets import LEADER_OPTIONS, SOURCE

MAX_EXTENSION_S: Final = 10.0
"""How much longer a fault without evidence may stay active, giving other faults time to end and a leader to be elected.
"""

MAX_ADAPTIVE_EXTENSION_S: Final = 30.0
"""The same in an adaptive schedule."""

MAX_ADAPTIVE_OVERTIME_S: Final = 180.0
"""How far an adaptive schedule may exceed the time limit, even if it still makes progress."""

_RETRY_NS = 500_000_000
"""The delay between attempts to end a fault without evidence."""

CLOSING_S: Final = 0.1
"""How long a closing fault lasts: long enough for nodes to notice it, too short for them to elect a leader."""

LONG_FAULT_PERIOD: Final = 3
"""How often a fault lasts `RecurringFault.long_s`. An odd period reaches both turns of a fault that `alternates`."""

_QUIET_S = 2.0
"""No fault begins in the last seconds of a run, since clients would hardly notice it."""


class Deadlines(Struct, frozen=True):
    """The deadlines of a schedule.

    They say when the last fault may begin, when all faults end, and how much longer an unproved fault may last.
    """

    last_begin_ns: int
    end_ns: int
    extension_ns: int
    is_adaptive: bool = False

    @property
    def patience_ns(self) -> int:
        """How long a run waits after its time limit for a fault type that has not been injected yet."""
        return min(2 * self.extension_ns, int(MAX_EXTENSION_S * 1e9))

    @property
    def overtime_end_ns(self) -> int:
        """The time after which no fault begins or waits for evidence."""
        return self.end_ns + (int(MAX_ADAPTIVE_OVERTIME_S * 1e9) if self.is_adaptive else self.patience_ns)

    @staticmethod
    def for_run(begin_ns: int, seconds: float, is_adaptive: bool = False) -> Deadlines:
        """Return the deadlines of a run of that length. In a short run they are closer together."""
        extension_s = min(MAX_ADAPTIVE_EXTENSION_S, seconds) if is_adaptive else min(MAX_EXTENSION_S, seconds / 2)
        last_begin_ns = begin_ns + int((seconds - min(_QUIET_S, seconds / 10)) * 1e9)
        return Deadlines(last_begin_ns, begin_ns + int(seconds * 1e9), int(extension_s * 1e9), is_adaptive)


_NEVER_NS = 1 << 62
ENDLESS: Final = Deadlines(_NEVER_NS, _NEVER_NS, int(MAX_EXTENSION_S * 1e9))


# -- one kind of fault -------------------------------------------------------------------------------------------------


def random_request(fault: RecurringFault, random: Random) -> dict[str, str | float]:
    """Return a request with the user's options, and a weighted random option for every other choice.

    A fault with a trigger targets the node that caused it, unless the user chose a target. No target is drawn for a
    fault that aims at a helper.
    """
    chosen_options = {
        choice: _choose_option(fault, choice, options, random) for choice, options in fault.fault.choices.items()
    }
    aim = fault.fault.aim()
    at_source = {aim: SOURCE} if aim and fault.given.keys() & TRIGGERS else {}
    if aim and HELPER in fault.given:
        del chosen_options[aim]
        if fault.fault.find_conflict({**at_source, **fault.given}):  # it hits no node at all
            at_source = {}
    return {**chosen_options, **at_source, **fault.given}


def _choose_option(fault: RecurringFault, choice: str, options: Mapping[str, int], random: Random) -> str:
    """Return a weighted random option for `choice`, among those that the environment and the system support."""
    possible = {
        option: weight
        for option, weight in options.items()
        if (choice != "kind" or option in fault.kinds) and (fault.has_leader or option not in LEADER_OPTIONS)
    }
    weights = list(possible.values()) if any(possible.values()) else None  # the user may name an option of weight 0
    return random.choices(list(possible), weights)[0]


def _is_unproved(completion: Event) -> bool:
    """Return whether a fault was applied, but its evidence is incomplete."""
    outcome = parse_outcome(completion)
    return isinstance(outcome, Begun) and not is_proved(outcome.evidence)


class Cycle(Struct, frozen=True):
    """The generator of one recurring fault: active for about `on_s`, then inactive for about `off_s`.

    Each duration is a random 0.5 to 1.5 times its mean. It is measured from the completion of the previous operation,
    so a partition that is slow to create is not shortened.

    A fault without evidence stays active beyond its planned end, until there is evidence or `unproved_until_ns` passes.
    It then makes way for the first of its `alternatives`, which are faults of the same type with other options.
    """

    fault: RecurringFault
    on_s: float
    off_s: float
    alternatives: tuple[RecurringFault, ...] = ()
    is_on: bool = False
    next_ns: int | None = 0
    """When the next operation is due; None while one is in progress."""
    unproved_until_ns: int | None = None
    deadlines: Deadlines = ENDLESS
    ended_count: int = 0

    @property
    def has_begun(self) -> bool:
        """Whether the fault and each of its alternatives have been injected."""
        return self.ended_count + self.is_on > len(self.alternatives)

    @property
    def is_unproved(self) -> bool:
        """Whether the fault is active without evidence."""
        return self.unproved_until_ns is not None

    def can_begin(self, time_ns: int) -> bool:
        """Return whether there is time left for another fault. The first one may begin after the end of the run."""
        last_begin_ns = self.deadlines.last_begin_ns if self.has_begun else self.deadlines.overtime_end_ns
        return self.next_ns is not None and max(self.next_ns, time_ns) < last_begin_ns

    def next(self, context: Context) -> tuple[Answer, Cycle]:
        if self.next_ns is None or not context.free:
            return PENDING, self
        if context.time_ns < self.next_ns:
            return Later(self.next_ns), self
        return context.invocation(NEMESIS, *self._next_template(context)), replace(self, next_ns=None)

    def _next_template(self, context: Context) -> Template:
        """Return the next operation: a start with a random request if the fault is off, else a stop.

        If the fault `alternates`, every other start uses its follower choices. An unproved fault gets a stop with
        `ONLY_IF_PROVED` until its extension is over.
        """
        name = self.fault.fault.name
        if not self.is_on:
            alternates = self.fault.alternates and HELPER not in self.fault.given
            follower_options = self.fault.fault.follower_choices if alternates and self.ended_count % 2 == 0 else {}
            return Template(
                start_operation(name),
                value={**random_request(self.fault, context.random), **follower_options, **self.fault.given},
            )
        can_extend = self.unproved_until_ns is not None and context.time_ns < self.unproved_until_ns
        return Template(stop_operation(name), value=ONLY_IF_PROVED if can_extend else None)

    def update(self, context: Context, event: Event) -> Cycle:
        """When this cycle's operation completes, switch between on and off, and draw the time of the next one.

        A skipped start or a `Continued` stop is retried instead. An unproved start sets `unproved_until_ns`.
        """
        # The nemesis is one thread: when it is free again, the operation that this cycle began is complete.
        if self.next_ns is not None or NEMESIS not in context.free:
            return self
        outcome = parse_outcome(event)
        if isinstance(outcome, Continued):
            return replace(self, next_ns=context.time_ns + _RETRY_NS)
        mean_s = self.off_s if self.is_on else self.on_s
        next_ns = context.time_ns + int((0.5 + context.random.random()) * mean_s * 1e9)
        latest_ns = next_ns if self.has_begun else max(context.time_ns + _RETRY_NS, self.deadlines.end_ns)
        if self.is_on:
            following = build_cycle(*self.alternatives, self.fault)
            return replace(
                following, next_ns=min(next_ns, latest_ns), deadlines=self.deadlines, ended_count=self.ended_count + 1
            )
        if isinstance(outcome, Skipped):  # try again when the fault would have ended
            return replace(self, next_ns=min(next_ns, latest_ns))
        if self.ended_count % LONG_FAULT_PERIOD == 0:
            next_ns = max(next_ns, context.time_ns + int(self.fault.long_s * 1e9))
        next_ns = min(next_ns, max(context.time_ns, self.deadlines.end_ns))
        until_ns = (
            min(next_ns + self.deadlines.extension_ns, self.deadlines.overtime_end_ns) if _is_unproved(event) else None
        )
        return replace(self, is_on=True, next_ns=next_ns, unproved_until_ns=until_ns)


def build_cycle(fault: RecurringFault, *alternatives: RecurringFault) -> Cycle:
    """Return the cycle of a fault, with mean on and off times derived from its interval, pace and rarity."""
    on_intervals, off_intervals = fault.fault.pace
    period = (on_intervals + off_intervals) * fault.rarity
    return Cycle(fault, fault.interval_s * on_intervals, fault.interval_s * (period - on_intervals), alternatives)


# -- all kinds ---------------------------------------------------------------------------------------------------------


class Interleaved(Struct, frozen=True):
    """A generator that interleaves the cycles of all fault types, most overdue operation first.

    The nemesis performs one operation at a time, and may wait a long time for a leader. In random order, some faults
    would last far too long and some types would never occur. No fault starts while another is unproved, since an
    additional fault would only make evidence less likely.
    """

    cycles: tuple[Cycle, ...]
    first_s: tuple[float, ...] = ()
    """The start time of each cycle, relative to the first call of `next`. Empty after that call."""
    limit_s: float | None = None
    """The length of the run, counted from the first call of `next`."""
    free_ns: int = 0
    """The earliest time of the next operation. No two operations share a timestamp, so their times determine their
    order.
    """
    is_adaptive: bool = False

    def next(self, context: Context) -> Step | None:
        if not context.free:
            return PENDING, self
        if self.first_s:
            return self._start_cycles(context.time_ns).next(context)
        if context.time_ns < self.free_ns:
            return Later(self.free_ns), self
        due = [cycle for cycle in self.cycles if cycle.is_on and cycle.next_ns is not None]
        if not any(cycle.is_unproved for cycle in self.cycles):
            due += self._select_startable(context.time_ns)
        if not due:
            return (PENDING, self) if any(cycle.next_ns is None for cycle in self.cycles) else None
        first = min(due, key=_due_ns)
        answer, updated = first.next(context)
        return answer, replace(self, cycles=tuple(updated if cycle is first else cycle for cycle in self.cycles))

    def _select_startable(self, now_ns: int) -> list[Cycle]:
        """Return the cycles that may start a fault. If adaptive, none repeats while another's first fault is due."""
        startable = [cycle for cycle in self.cycles if not cycle.is_on and cycle.can_begin(now_ns)]
        waiting = [cycle for cycle in startable if not cycle.has_begun and _due_ns(cycle) <= now_ns]
        return waiting if self.is_adaptive and waiting else startable

    def _start_cycles(self, now_ns: int) -> Interleaved:
        """Return the generator with each cycle's first start and deadlines fixed relative to `now_ns`."""
        deadlines = ENDLESS if self.limit_s is None else Deadlines.for_run(now_ns, self.limit_s, self.is_adaptive)
        starts = (now_ns + int(seconds * 1e9) for seconds in self.first_s)
        cycles = (
            replace(cycle, next_ns=at_ns, deadlines=deadlines) for cycle, at_ns in zip(self.cycles, starts, strict=True)
        )
        return Interleaved(tuple(cycles), is_adaptive=self.is_adaptive)

    def update(self, context: Context, event: Event) -> Generator:
        cycles = tuple(cycle.update(context, event) for cycle in self.cycles)
        return replace(self, cycles=cycles, free_ns=context.time_ns + 1 if event.process == NEMESIS else self.free_ns)


def _due_ns(cycle: Cycle) -> int:
    assert cycle.next_ns is not None
    return cycle.next_ns


def fault_generator(
    faults: Sequence[RecurringFault], limit_s: float | None = None, is_adaptive: bool = False
) -> Generator:
    """Return the generator of all recurring faults. Their first injections are spread over one interval.

    With `limit_s`, each type is first due in the first half of the run, and none is repeated shortly before the end.
    """
    types = dict.fromkeys(fault.fault.name for fault in faults)
    cycles = tuple(build_cycle(*(fault for fault in faults if fault.fault.name == name)) for name in types)
    share = 1 / (len(cycles) + 1)
    half_s = math.inf if limit_s is None else limit_s / 2
    first_s = tuple(min(cycle.fault.interval_s, half_s) * share * turn for turn, cycle in enumerate(cycles, 1))
    return Interleaved(cycles, first_s, limit_s, is_adaptive=is_adaptive)


class UntilProved(Struct, frozen=True):
    """A generator that runs another for `seconds`, and then until there is evidence of every active fault.

    Most faults produce evidence only while clients are running. The run is also extended for the faults of each type
    that are still `missing`: by `Deadlines.patience_ns`, which starts again at `progress_ns` if adaptive.
    """

    seconds: float
    generator: Generator
    missing: Counter[str] = field(default_factory=Counter)
    unproved: frozenset[str] = frozenset()
    deadlines: Deadlines | None = None
    needed_ns: int = 0
    """The latest time at which clients were needed to prove a fault."""
    is_adaptive: bool = False
    progress_ns: int = 0
    """When a missing fault last had a reason to wait: another one began or ended, or the cluster was down."""

    def next(self, context: Context) -> Step | None:
        """Return the generator's answer until the extended time is up, and then record the overtime."""
        deadlines = self.deadlines or Deadlines.for_run(context.time_ns, self.seconds, self.is_adaptive)
        waited_out_ns = max(deadlines.end_ns, self.progress_ns) + deadlines.patience_ns
        planned_ns = min(waited_out_ns, deadlines.overtime_end_ns) if self.missing else deadlines.end_ns
        end_ns = _NEVER_NS if self.unproved else max(self.needed_ns, planned_ns)
        if context.time_ns >= end_ns:
            return overtime_generator(end_ns - deadlines.end_ns).next(context)
        if (step := self.generator.next(context)) is None:
            return None
        answer, generator = step
        if isinstance(answer, Later) and answer.time_ns > end_ns:
            answer = Later(end_ns)
        return answer, replace(self, generator=generator, deadlines=deadlines)

    def update(self, context: Context, event: Event) -> Generator:
        """Forward the event, track which faults are unproved, and extend the time while any is."""
        generator = self.generator.update(context, event)
        needed_ns = context.time_ns + 1 if self.unproved else self.needed_ns
        updated = replace(self, generator=generator, needed_ns=needed_ns)
        return updated._update_for_nemesis(context, event) if event.process == NEMESIS else updated

    def _update_for_nemesis(self, context: Context, event: Event) -> UntilProved:
        """Return the generator after an operation of the nemesis. Until it completes, the fault counts as unproved.

        A start that was not skipped removes one fault from `missing`.
        """
        name = event.f.partition("-")[2]
        is_complete = NEMESIS in context.free
        outcome = parse_outcome(event) if is_complete else None
        if event.f == start_operation(name):
            is_unproved = not is_complete or _is_unproved(event)
            was_injected = is_complete and not isinstance(outcome, Skipped)
            is_deferred = isinstance(outcome, Skipped) and outcome.is_deferred is True
            return replace(
                self,
                unproved=self.unproved | {name} if is_unproved else self.unproved - {name},
                missing=self.missing - Counter([name]) if was_injected else self.missing,
                progress_ns=context.time_ns if was_injected or is_deferred else self.progress_ns,
            )
        has_ended = is_complete and (not isinstance(outcome, Continued) or outcome.lifted)
        return replace(self, unproved=self.unproved - {name}, progress_ns=context.time_ns) if has_ended else self


def overtime_generator(overtime_ns: int) -> Generator:
    """Return a generator that waits for all threads and then records by how much the run exceeded its time limit, if at
    all.
    """
    return Synchronize(nemesis(operations([Template(OVERTIME, value=overtime_ns)] if overtime_ns else [])))


def final_generator(faults: Sequence[RecurringFault]) -> Generator:
    """Return a generator that stops each type of fault once. Faults that need a majority for their undo come last.

    The order does not depend on how the faults were requested, so that a recorded schedule reproduces its run.
    """
    kinds = sort_fault_names(fault.fault.name for fault in faults)
    in_order = sorted(faults, key=lambda fault: (fault.fault.needs_majority, kinds.index(fault.fault.name)))
    return operations(Template(stop_operation(fault.fault.name)) for fault in in_order)


def lasting_generator(faults: Sequence[RecurringFault], random: Random) -> Generator:
    """Return a generator that starts each of the persistent faults."""
    return operations(
        [Template(start_operation(fault.fault.name), value=random_request(fault, random)) for fault in faults]
    )


def closing_generator(names: Sequence[str]) -> Generator:
    """Return a generator that starts the `Fault.closing` requests of the named faults together, and then stops them."""
    starts = operations(Template(start_operation(name), value=fault_type(name).closing) for name in names)
    return phases(starts, After(CLOSING_S, operations(Template(stop_operation(name)) for name in names)))
