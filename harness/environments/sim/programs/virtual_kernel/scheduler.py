"""Run the threads of a process as greenlets, in an order that the seed determines, and keep its virtual time."""

from __future__ import annotations

import gc
import sys
from _random import Random
from collections.abc import Callable
from heapq import heappop, heappush
from itertools import count
from typing import Any, Final, NoReturn

from . import channel as channel
from . import vdso
from .protocol import BOOT_NS, EPOCH_NS

MAIN_THREAD_ID: Final = 1
POLL_COST: Final = 20
"""A call that could have waited but did not counts as this many readings of the clock; see `count_busy_work`."""

_PREEMPTION_CHANCE: Final = 0.1
_BUSY_WORK_LIMIT: Final = 1000
_FIRST_NAP_NS = 1_000_000
_MAX_NAP_NS = 20_000_000
_STEPS_PER_COLLECTION = 128
_STEPS_PER_FULL_COLLECTION = 4096


class Thread:
    """A thread, with the state that CPython keeps for each real thread."""

    def __init__(self, ident: int) -> None:
        self.ident = ident
        self.greenlet: Any = None
        self.wait_number = 0
        """Identifies the current wait, so that the timers of earlier ones are ignored. It is 0 unless blocked."""
        self.busy_work = 0
        self.nap_ns = _FIRST_NAP_NS
        self.local_data: dict[int, tuple[dict[str, object], object]] = {}
        """Its attributes of each `threading.local`, with a weak reference to that."""
        self.exit_callbacks: list[Callable[[], object]] = []
        self.signal_handlers: list[Callable[[], object]] = []
        self.event_loop: Any = None
        self.generator_hooks: tuple[Any, ...] = (None, None)


main_thread = current = Thread(MAIN_THREAD_ID)
threads = {MAIN_THREAD_ID: main_thread}
_now_ns = BOOT_NS
wall_offset_ns = EPOCH_NS - BOOT_NS
clock_reads = [0, 0]
"""How often the wall clock and the monotonic clock were read in this step."""
input_handlers: dict[str, Callable[..., object]] = {}
idle_checks: list[Callable[[], None]] = []
"""They are called when all threads are blocked, and may wake some."""

_runnable: list[Thread] = []
_napping: list[Thread] = []
_timers: list[tuple[int, int, Thread]] = []
_thread_ids = count(MAIN_THREAD_ID + 1)
_wait_numbers = count(1)
_random = Random(0).random
_hub: Any = None
"""The greenlet that runs the steps."""
_greenlet_module: Any = None


def spawn(function: Callable[[], object], thread: Thread | None = None) -> Thread:
    """Start a thread."""
    channel.require_node()
    if channel.is_forked_child:
        channel.refuse("a forked process starts a thread")
    new = thread or Thread(next(_thread_ids))

    def run() -> None:
        try:
            function()
        finally:
            while new.local_data:
                new.local_data.popitem()[1][0].clear()
            for callback in new.exit_callbacks:
                callback()
            del threads[new.ident]

    new.greenlet = _greenlet_module.greenlet(run, _hub)
    threads[new.ident] = new
    _runnable.append(new)
    return new


def block(until_ns: int | None = None) -> None:
    """Let other threads run until `wake` is called or the time has come. It may return early, so callers loop."""
    channel.require_node()
    thread = current
    if not thread.signal_handlers:
        if channel.is_forked_child:
            channel.refuse("a forked process waits for something")
        if _greenlet_module.getcurrent() is _hub:
            channel.refuse("a finalizer waits for something")
        thread.busy_work = 0
        thread.nap_ns = _FIRST_NAP_NS
        thread.wait_number = next(_wait_numbers)
        if until_ns is not None:
            heappush(_timers, (until_ns, thread.wait_number, thread))
        _switch_to_hub()
    run_signal_handlers()


def run_signal_handlers() -> None:
    while current.signal_handlers:
        current.signal_handlers.pop(0)()


def wait_in(waiters: list[Thread], until_ns: int | None) -> None:
    """Block as one of the waiters for an event."""
    thread = current
    waiters.append(thread)
    try:
        block(until_ns)
    finally:
        waiters.remove(thread)


def wake(thread: Thread) -> None:
    if thread.wait_number:
        thread.wait_number = 0
        _runnable.append(thread)


def preempt(chance: float = _PREEMPTION_CHANCE) -> None:
    """Let another thread run, with this probability."""
    if _runnable and not channel.is_forked_child and _random() < chance and _greenlet_module.getcurrent() is not _hub:
        _runnable.append(current)
        _switch_to_hub()


def _switch_to_hub() -> None:
    current.greenlet = _greenlet_module.getcurrent()  # the program may have greenlets of its own
    _hub.switch()


def count_busy_work(cost: int) -> None:
    """Make a thread sleep if it keeps polling or reading the clock, twice as long each time.

    Computing takes no virtual time, so whatever it waits for would otherwise never happen.
    """
    thread = current
    thread.busy_work += cost
    if thread.busy_work > _BUSY_WORK_LIMIT and _hub is not None and not channel.is_forked_child:
        nap_ns = thread.nap_ns
        wait_in(_napping, advance_clock() + nap_ns)
        thread.nap_ns = min(2 * nap_ns, _MAX_NAP_NS)


def advance_clock(by_ns: int = 0) -> int:
    """Return the monotonic time, after adding to it. Within a step, it also advances while C code waits for a sync."""
    global _now_ns
    _now_ns = max(_now_ns, vdso.get_monotonic_clock()) + by_ns
    return _now_ns


def compute_deadline(timeout_s: float | None) -> int | None:
    return None if timeout_s is None else advance_clock() + int(timeout_s * 1e9)


def has_passed(deadline_ns: int | None) -> bool:
    return deadline_ns is not None and advance_clock() >= deadline_ns


def run_steps(main: Callable[[], object], seed: int, greenlet_module: Any) -> NoReturn:
    """Start the main thread, and take a step whenever the harness asks for one."""
    global _hub, _random, _greenlet_module
    _hub = greenlet_module.getcurrent()
    _random = Random(seed).random
    _greenlet_module = greenlet_module
    channel.get_monotonic_ns = advance_clock
    spawn(main, main_thread)
    # Collections at fixed steps, unlike those of CPython, do not depend on how much a program allocates or prints.
    gc.set_threshold(0)
    for step in count(1):
        _begin_step(*channel.receive())
        if step % _STEPS_PER_COLLECTION == 0 and gc.isenabled():
            spawn(gc.collect if step % _STEPS_PER_FULL_COLLECTION == 0 else lambda: gc.collect(1))
        while _runnable:
            _run_until_all_are_blocked()
            for check in idle_checks:
                check()
        _end_step()
    raise AssertionError


def _begin_step(time_ns: int, offset_ns: int, inputs: list[tuple[Any, ...]]) -> None:
    global wall_offset_ns
    wall_offset_ns = offset_ns
    vdso.set_monotonic_clock(max(advance_clock(), time_ns))
    for kind, *arguments in inputs:
        input_handlers[kind](*arguments)
    if inputs:
        for thread in _napping:
            wake(thread)
    while _timers and _timers[0][0] <= time_ns:
        _, wait_number, thread = heappop(_timers)
        if thread.wait_number == wait_number:
            wake(thread)


def _run_until_all_are_blocked() -> None:
    global current
    while _runnable:
        thread = _runnable.pop(int(_random() * len(_runnable)))
        if thread is not current:
            _exchange_thread_state(current, thread)
            current = thread
        thread.greenlet.switch()
        if channel.is_forked_child:  # the thread that forked has ended
            channel.exit_process(0)


def _exchange_thread_state(old: Thread, new: Thread) -> None:
    """Exchange what asyncio keeps in the state of the one real thread."""
    from _asyncio import _get_running_loop, _set_running_loop

    old.event_loop = _get_running_loop()
    old.generator_hooks = sys.get_asyncgen_hooks()
    _set_running_loop(new.event_loop)
    sys.set_asyncgen_hooks(*new.generator_hooks)


def _end_step() -> None:
    if channel.get_real_pid() != channel.real_pid:
        channel.refuse("C code starts another process")
    while _timers and _timers[0][2].wait_number != _timers[0][1]:
        heappop(_timers)
    channel.send((advance_clock(), _timers[0][0] if _timers else None, *clock_reads, None))
    clock_reads[:] = 0, 0
