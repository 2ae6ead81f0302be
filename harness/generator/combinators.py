"""Generators: pure descriptions of which operations to perform, on which thread and when.

Generators never block, send messages or read a clock, so a schedule can be tested without a cluster. They follow
Jepsen's `jepsen.generator.pure`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from itertools import count
from random import Random
from typing import Final, Protocol

from msgspec import Struct
from msgspec.structs import replace

from splitbrain.checkers.history import NEMESIS, Event
from splitbrain.harness.generator.context import (
    PENDING,
    Answer,
    Context,
    Later,
    Template,
    Thread,
    Threads,
    Waiting,
    thread_of,
)

Step = tuple[Answer, "Generator"]
"""The result of `Generator.next`: the answer, and the generator to use afterwards."""


class Generator(Protocol):
    """An immutable value that decides which operation to invoke next, on which thread and when.

    splitbrain calls `next` to ask for an operation. A generator that has no operation ready has three choices:

    - Answer `Later(time_ns)`, to be asked again at that time.
    - Answer PENDING, to be asked again after the next invocation or completion. A generator must use PENDING if it
      waits for anything other than the clock.
    - Return None, to say that it is exhausted. splitbrain may ask again while operations are in flight, and the
      generator must then return None again.
    """

    def next(self, context: Context) -> Step | None:
        """Tell splitbrain what to do next, by returning a pair `(answer, generator)`. The returned generator replaces
        this generator. Return None if there are no more operations.

        There are three possible answers. `context.invocation(...)` starts an operation now. `Later` waits until a given
        time. PENDING waits for the next invocation or completion.
        """

    def update(self, context: Context, event: Event) -> Generator:
        """Return the generator to use after this invocation or completion.

        If the event changes nothing, return `self`, so that the generators that wrap this one need not be copied.
        """


Generators = tuple[Generator, ...]
"""The generators that a combinator, such as `Mix`, combines."""


class _Stateless(Struct, frozen=True):
    """A generator that does not depend on events."""

    def update(self: Generator, context: Context, event: Event) -> Generator:
        """Ignore the event, and return this generator."""
        return self


# -- sources -----------------------------------------------------------------------------------------------------------


class Exhausted(_Stateless, frozen=True):
    """A generator without any operations."""

    def next(self, context: Context) -> Step | None:
        return None


EXHAUSTED: Final = Exhausted()
"""A generator without any operations."""


class Once(_Stateless, frozen=True):
    """One operation, as soon as any thread is free."""

    template: Template

    def next(self, context: Context) -> Step | None:
        free = context.free
        if not free:
            return PENDING, self
        return context.invocation(context.random.choice(free), *self.template), EXHAUSTED


class Calls(_Stateless, frozen=True):
    """An endless generator that calls `function(random)` each time it needs an operation."""

    function: Callable[[Random], Template]

    def next(self, context: Context) -> Step | None:
        free = context.free
        if not free:
            return PENDING, self
        thread = context.random.choice(free)
        return context.invocation(thread, *self.function(context.random)), self


# -- order -------------------------------------------------------------------------------------------------------------


class Sequential(Struct, frozen=True):
    """One generator after the other: each begins when the previous generator is exhausted."""

    generators: tuple[Generator, ...]

    def next(self, context: Context) -> Step | None:
        if not self.generators:
            return None
        return _Sequence(self.generators[0], self.generators).next(context)

    def update(self, context: Context, event: Event) -> Generator:
        if not self.generators:
            return self
        return _Sequence(self.generators[0], self.generators).update(context, event)


class _Sequence(Struct, frozen=True):
    """A `Sequential` whose generator at `position` has become `current`.

    A step does not copy the generators that remain.
    """

    current: Generator
    generators: tuple[Generator, ...]
    position: int = 0

    def next(self, context: Context) -> Step | None:
        position = self.position
        step = self.current.next(context)
        while step is None:
            position += 1
            if position == len(self.generators):
                return None
            step = self.generators[position].next(context)
        answer, rest = step
        return answer, _Sequence(rest, self.generators, position)

    def update(self, context: Context, event: Event) -> Generator:
        return _Sequence(self.current.update(context, event), self.generators, self.position)


class Synchronize(_Stateless, frozen=True):
    """A generator that waits until all threads are free, then runs the given generator (Jepsen `synchronize`)."""

    generator: Generator

    def next(self, context: Context) -> Step | None:
        if len(context.free) < len(context.threads):
            return PENDING, self
        return self.generator.next(context)


def phases(*generators: Generator) -> Generator:
    """Return a generator that runs `generators` one after another (Jepsen `phases`).

    All threads finish the operations of one generator before the next generator begins.
    """
    return Sequential(tuple(Synchronize(generator) for generator in generators))


def operations(templates: Iterable[Template]) -> Generator:
    """Return a generator that invokes each of `templates` once, in order, on any free thread."""
    return _Operations(tuple(templates))


class _Operations(_Stateless, frozen=True):
    """The templates from `position` on."""

    templates: tuple[Template, ...]
    position: int = 0

    def next(self, context: Context) -> Step | None:
        if self.position == len(self.templates):
            return None
        free = context.free
        if not free:
            return PENDING, self
        invocation = context.invocation(context.random.choice(free), *self.templates[self.position])
        return invocation, _Operations(self.templates, self.position + 1)


class FlipFlop(Struct, frozen=True):
    """A generator that alternates between `now` and `then`, until either is exhausted (Jepsen `flip-flop`)."""

    now: Generator
    then: Generator

    def next(self, context: Context) -> Step | None:
        step = self.now.next(context)
        if step is None:
            return None
        answer, now = step
        return answer, FlipFlop(self.then, now) if isinstance(answer, Event) else FlipFlop(now, self.then)

    def update(self, context: Context, event: Event) -> Generator:
        return FlipFlop(self.now.update(context, event), self.then.update(context, event))


class Mix(Struct, frozen=True):
    """A generator that mixes several generators (Jepsen `mix`).

    It takes each operation from one of the generators, chosen at random with equal probability.
    """

    generators: tuple[Generator, ...]

    def next(self, context: Context) -> Step | None:
        generators = self.generators
        while generators:
            index = context.random.randrange(len(generators))
            before = generators[:index]
            after = generators[index + 1 :]
            step = generators[index].next(context)
            if step is not None:
                return step[0], Mix((*before, step[1], *after))
            generators = (*before, *after)
        return None

    def update(self, context: Context, event: Event) -> Generator:
        return Mix(tuple(generator.update(context, event) for generator in self.generators))


class AnyOf(Struct, frozen=True):
    """A generator that merges several generators (Jepsen `any`).

    It takes the next operation from whichever generator has an operation ready, at random if several are ready.
    """

    generators: tuple[Generator, ...]

    def next(self, context: Context) -> Step | None:
        result = _poll_generators(self.generators, context)
        return None if result is None else (result[0], AnyOf(result[1]))

    def update(self, context: Context, event: Event) -> Generator:
        return AnyOf(tuple([generator.update(context, event) for generator in self.generators]))


def _poll_generators(
    generators: Generators,
    context: Context,
    owners: Sequence[Threads] | None = None,
    renew: Callable[[], Generator] | None = None,
) -> tuple[Answer, Generators] | None:
    """Return the first invocation that is due, else the earliest `Later`, else PENDING, with the updated generators.

    Polling starts at a random generator, so that none can starve the others. With `owners`, each generator may use only
    its own threads. An exhausted generator is skipped or, with `renew`, replaced. Return None if all are exhausted.
    """
    updated = list(generators)
    size = len(generators)
    waiting: Waiting | None = None
    start = int(context.random.random() * size)
    for index in range(start - size, start):  # a negative index counts from the end
        own_context = context if owners is None else context.only(owners[index])
        step = updated[index].next(own_context)
        if step is None and renew is not None:
            step = renew().next(own_context)
            assert step is not None, "a new generator was exhausted"
        if step is None:
            updated[index] = EXHAUSTED
            continue
        answer, updated[index] = step
        if isinstance(answer, Event):
            return answer, tuple(updated)
        waiting = answer if waiting is None else _earlier_wait(waiting, answer)
    return None if waiting is None else (waiting, tuple(updated))


def _update_owner(generators: Generators, context: Context, event: Event, owners: Sequence[Threads]) -> Generators:
    """Pass the event to the generator that owns its thread, and return the updated tuple of generators."""
    thread = thread_of(event, context.workers)
    for index, threads in enumerate(owners):
        if thread in threads:
            updated = generators[index].update(context.only(threads), event)
            if updated is generators[index]:
                break
            return (*generators[:index], updated, *generators[index + 1 :])
    return generators


def _earlier_wait(first: Waiting, second: Waiting) -> Waiting:
    """Return the wait that ends sooner. Any `Later` is preferred to PENDING."""
    if first is PENDING or (second is not PENDING and second.time_ns < first.time_ns):
        return second
    return first


# -- amount and pace ---------------------------------------------------------------------------------------------------


class Limit(Struct, frozen=True):
    """A generator that takes at most `count` operations from another (Jepsen `limit`)."""

    count: int
    generator: Generator

    def next(self, context: Context) -> Step | None:
        step = self.generator.next(context) if self.count > 0 else None
        if step is None:
            return None
        return step[0], Limit(self.count - isinstance(step[0], Event), step[1])

    def update(self, context: Context, event: Event) -> Generator:
        updated = self.generator.update(context, event)
        return self if updated is self.generator else Limit(self.count, updated)


class TimeLimit(Struct, frozen=True):
    """A generator that runs another for `seconds`, measured from the first call of `next` (Jepsen `time-limit`).

    `end_ns` is internal state; do not pass it.
    """

    seconds: float
    generator: Generator
    end_ns: int | None = None

    def next(self, context: Context) -> Step | None:
        end_ns = context.time_ns + int(self.seconds * 1e9) if self.end_ns is None else self.end_ns
        step = self.generator.next(context) if context.time_ns < end_ns else None
        if step is None:
            return None
        answer, generator = step
        if isinstance(answer, Later) and answer.time_ns > end_ns:
            answer = Later(end_ns)
        return answer, TimeLimit(self.seconds, generator, end_ns)

    def update(self, context: Context, event: Event) -> Generator:
        updated = self.generator.update(context, event)
        return self if updated is self.generator else TimeLimit(self.seconds, updated, self.end_ns)


_UNTIL_POLL_NS = 250_000_000


class Until(Struct, frozen=True):
    """A generator that runs another until `is_over()` returns true. From then on, `is_over()` must always return true.

    Unlike other generators, `Until` is not pure, because it depends on outside state.
    """

    is_over: Callable[[], bool]
    generator: Generator

    def next(self, context: Context) -> Step | None:
        step = None if self.is_over() else self.generator.next(context)
        if step is None:
            return None
        answer, generator = step
        if isinstance(answer, Later):
            answer = Later(min(answer.time_ns, context.time_ns + _UNTIL_POLL_NS))
        return answer, Until(self.is_over, generator)

    def update(self, context: Context, event: Event) -> Generator:
        return Until(self.is_over, self.generator.update(context, event))


class After(Struct, frozen=True):
    """A generator that waits for `seconds` from the first call of `next`, like Jepsen's `sleep`, and then runs another.

    `start_ns` is internal state; do not pass it.
    """

    seconds: float
    generator: Generator
    start_ns: int | None = None

    def next(self, context: Context) -> Step | None:
        start_ns = context.time_ns + int(self.seconds * 1e9) if self.start_ns is None else self.start_ns
        if context.time_ns < start_ns:
            return Later(start_ns), replace(self, start_ns=start_ns)
        return self.generator.next(context)

    def update(self, context: Context, event: Event) -> Generator:
        return replace(self, generator=self.generator.update(context, event))


class Stagger(Struct, frozen=True):
    """A generator that spaces operations `seconds` apart on average, across all threads (Jepsen `stagger`).

    Each gap is uniformly distributed between `least * seconds` and `(2 - least) * seconds`. So `least=0` behaves like
    Jepsen's `stagger`, and `least=1` gives equal gaps, like Jepsen's `delay`.

    `together` is the fraction of operations that follow the previous operation without a gap, to create contention. The
    other gaps grow to keep the average gap at `seconds`.

    `next_ns` is internal state; do not pass it.
    """

    seconds: float
    generator: Generator
    least: float = 0.0
    next_ns: int = 0
    together: float = 0.0

    def next(self, context: Context) -> Step | None:
        if context.time_ns < self.next_ns:
            return Later(self.next_ns), self
        step = self.generator.next(context)
        if step is None:
            return None
        next_ns = self.next_ns
        if isinstance(step[0], Event):
            gap = self.least + 2 * (1 - self.least) * context.random.random()
            if self.together:
                gap = 0.0 if context.random.random() < self.together else gap / (1 - self.together)
            next_ns = max(next_ns, context.time_ns - _CATCH_UP_NS) + int(gap * self.seconds * 1e9)
        return step[0], Stagger(self.seconds, step[1], self.least, next_ns, self.together)

    def update(self, context: Context, event: Event) -> Generator:
        updated = self.generator.update(context, event)
        if updated is self.generator:
            return self
        return Stagger(self.seconds, updated, self.least, self.next_ns, self.together)


_CATCH_UP_NS: Final = 20_000_000
"""How far `Stagger` may fall behind and still catch up. Without catching up, late timers would lower the rate; without
a limit, every outage would end in a burst.
"""


# -- threads -----------------------------------------------------------------------------------------------------------


class OnThreads(Struct, frozen=True):
    """A generator that runs `generator` only on the threads for which `choose(thread)` is true.

    `stream` names the generator's source of random numbers in `Context.streams`, such as "clients".

    `generator` receives only the events of the chosen threads. When it asks to wait, by answering PENDING or `Later`,
    `OnThreads` stops calling its `next`. The calls resume when a chosen thread has an event, or when the time in
    `Later` arrives. Events on other threads do not end the wait, because an extra call to `next` could use up random
    numbers and so change the generator's later choices.

    `chosen` and `waiting` are internal state; do not pass them.
    """

    stream: str
    choose: Callable[[Thread], bool]
    generator: Generator
    chosen: Threads = ()
    waiting: Waiting | None = None

    def next(self, context: Context) -> Step | None:
        if self.waiting is PENDING or (self.waiting is not None and context.time_ns < self.waiting.time_ns):
            return self.waiting, self
        chosen = self.chosen or tuple(filter(self.choose, context.threads))
        step = self.generator.next(context.only(chosen, context.streams[self.stream]))
        if step is None:
            return None
        answer, generator = step
        waiting = None if isinstance(answer, Event) else answer
        return answer, OnThreads(self.stream, self.choose, generator, chosen, waiting)

    def update(self, context: Context, event: Event) -> Generator:
        if thread_of(event, context.workers) not in self.chosen:
            return self
        own_context = context.only(self.chosen, context.streams[self.stream])
        updated = self.generator.update(own_context, event)
        if updated is self.generator and self.waiting is None:
            return self
        return OnThreads(self.stream, self.choose, updated, self.chosen)


def clients(generator: Generator) -> Generator:
    """Return a generator that runs `generator` on the client threads only (Jepsen `clients`)."""
    return OnThreads("clients", lambda thread: thread != NEMESIS, generator)


def nemesis(generator: Generator) -> Generator:
    """Return a generator that runs `generator` on the nemesis thread only (Jepsen `nemesis`)."""
    return OnThreads(NEMESIS, lambda thread: thread == NEMESIS, generator)


class Divided(Struct, frozen=True):
    """A generator that runs several generators at the same time: `generators[i]` runs on the threads `owners[i]`."""

    owners: tuple[Threads, ...]
    generators: Generators

    def next(self, context: Context) -> Step | None:
        result = _poll_generators(self.generators, context, self.owners)
        return None if result is None else (result[0], Divided(self.owners, result[1]))

    def update(self, context: Context, event: Event) -> Generator:
        return Divided(self.owners, _update_owner(self.generators, context, event, self.owners))


class Reserve(_Stateless, frozen=True):
    """A generator that runs `reserved` on the first `count` threads, and `others` on the rest (Jepsen `reserve`)."""

    count: int
    reserved: Generator
    others: Generator

    def next(self, context: Context) -> Step | None:
        first = context.threads[: self.count]
        rest = context.threads[self.count :]
        return Divided((first, rest), (self.reserved, self.others)).next(context)


class EachProcess(Struct, frozen=True):
    """A generator that gives each process its own copy of another, and runs them concurrently (Jepsen `each-process`).

    After an indeterminate (`info`) operation, the thread continues as a new process, with a new copy.
    """

    generator: Generator
    copies: Generators = ()
    """Internal state: each thread's copy of the generator. Empty until `next` is first called."""

    def next(self, context: Context) -> Step | None:
        owners = tuple([(thread,) for thread in context.threads])
        result = _poll_generators(self.copies or (self.generator,) * len(owners), context, owners)
        if result is not None:
            return result[0], EachProcess(self.generator, result[1])
        # A process that is still busy may yet be retired, and then a new one begins.
        return None if len(context.free) == len(context.threads) else (PENDING, self)

    def update(self, context: Context, event: Event) -> Generator:
        if not self.copies:
            return self
        owners = [(thread,) for thread in context.threads]
        copies = _update_owner(self.copies, context, event, owners)
        if event.type == "info" and event.process != NEMESIS:
            index = context.threads.index(thread_of(event, context.workers))
            copies = (*copies[:index], self.generator, *copies[index + 1 :])
        return EachProcess(self.generator, copies)


class PerKey(Struct, frozen=True):
    """A generator that divides the threads into groups of `group_size`, each of which works on its own key.

    `make(key)` returns the generator for a key. That generator must put the key in its operations, as in
    `Template("read", key)`. When the generator is exhausted, its group of threads moves to the next unused key. This
    corresponds to Jepsen's `independent/concurrent-generator`.

    `groups`, `generators` and `next_key` are internal state; do not pass them.
    """

    group_size: int
    make: Callable[[int], Generator]
    groups: tuple[Threads, ...] = ()
    generators: Generators = ()
    next_key: int = 0

    def next(self, context: Context) -> Step | None:
        if not self.groups:
            return self._assign_groups(context.threads).next(context)
        keys = count(self.next_key)
        result = _poll_generators(self.generators, context, self.groups, renew=lambda: self.make(next(keys)))
        assert result is not None, "there is always another key"
        return result[0], PerKey(self.group_size, self.make, self.groups, result[1], next(keys))

    def _assign_groups(self, threads: Threads) -> PerKey:
        """Return a copy with the threads split into groups of `group_size`, each with the generator of its own key."""
        starts = range(0, len(threads), self.group_size)
        groups = tuple(threads[start : start + self.group_size] for start in starts)
        generators = tuple(self.make(key) for key in range(len(groups)))
        return replace(self, groups=groups, generators=generators, next_key=len(groups))

    def update(self, context: Context, event: Event) -> Generator:
        generators = _update_owner(self.generators, context, event, self.groups)
        if generators is self.generators:
            return self
        return PerKey(self.group_size, self.make, self.groups, generators, self.next_key)
