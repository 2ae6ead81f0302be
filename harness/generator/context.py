"""The context that is passed to a generator, and the answers that a generator may return."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from enum import Enum
from random import Random
from typing import Final, Literal, NamedTuple

from msgspec import Struct

from splitbrain.checkers.history import NEMESIS, Event, Key

Thread = int | Literal["nemesis"]
"""A thread of control: a client, by number, or the nemesis."""
Threads = tuple[Thread, ...]
"""Several threads, in a fixed order."""


class Template(NamedTuple):
    """An operation for a generator to invoke: its name `f`, its `key` and its argument `value`.

    The generator adds the process and the time.
    """

    f: str
    key: Key = None
    value: object = None


class Later(Struct, frozen=True):
    """The answer of a generator that has no operation before `time_ns`."""

    time_ns: int


class Pending(Enum):
    """A generator's answer that nothing is due until some event takes place."""

    PENDING = "pending"


PENDING: Final = Pending.PENDING
"""The answer of a generator that has no operation until another event occurs."""
Waiting = Later | Literal[Pending.PENDING]
"""The answers of a generator that has no operation yet."""
Answer = Event | Waiting
"""What a generator answers when asked for an operation: an invocation to perform now, or `Later` or PENDING."""

_NO_PROCESSES: Final[Mapping[Thread, int]] = {}


class Context(Struct, frozen=True):
    """The state of the test as a generator sees it. It is valid only during the call to which it is passed.

    - `time_ns` is the current time.
    - `workers` is the number of client threads.
    - `threads` are the threads that this generator may use, in a fixed order.
    - `busy` are the threads that have an operation in progress, and so cannot start another.
    - `random` is the only source of random numbers that the generator may use.
    - `streams` holds all sources of random numbers, by name. The clients and the nemesis have separate sources, so that
      the nemesis never changes the clients' random choices.
    - `processes` maps a thread to its current process number, if that differs from the thread's own number. A thread
      continues as a new process after each indeterminate operation.
    - `index` is the index that the next event will have in the history.
    """

    time_ns: int
    workers: int
    threads: Threads
    random: Random
    streams: Mapping[str, Random]
    busy: Collection[Thread] = ()
    processes: Mapping[Thread, int] = _NO_PROCESSES
    index: int = 0

    @property
    def free(self) -> Threads:
        """The threads of this context that have no operation in progress."""
        busy = self.busy
        return tuple([thread for thread in self.threads if thread not in busy])

    def only(self, threads: Threads, random: Random | None = None) -> Context:
        """Return a copy of the context that is restricted to `threads`, and uses `random` if that is given."""
        if threads is self.threads and random is None:
            return self
        # Written out, since `replace` is slow and this happens several times for each operation.
        return Context(
            self.time_ns,
            self.workers,
            threads,
            random or self.random,
            self.streams,
            self.busy,
            self.processes,
            self.index,
        )

    def invocation(self, thread: Thread, f: str, key: Key = None, value: object = None) -> Event:
        """Return the event that invokes the operation now, on that thread, which must be free."""
        return Event(
            index=self.index,
            time=self.time_ns,
            type="info" if thread == NEMESIS else "invoke",
            process=self.processes.get(thread, thread),
            f=f,
            key=key,
            value=value,
        )


def thread_of(event: Event, workers: int) -> Thread:
    """Return the thread on which an event occurred, given `workers`, the number of client threads.

    For a client, this is `event.process % workers`. With 5 workers, processes 2, 7 and 12 all belong to thread 2.
    """
    return NEMESIS if isinstance(event.process, str) else event.process % workers
