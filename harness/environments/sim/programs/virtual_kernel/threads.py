"""Replace `_thread`. The modules `threading`, `queue` and `concurrent.futures` run unchanged on top of it."""

from __future__ import annotations

import _thread
import functools
import sys
import weakref
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

from . import scheduler


class Lock:
    """A lock. Before it is acquired, another thread may get its turn."""

    __slots__ = ("__weakref__", "_is_held", "_waiters")
    may_preempt = True

    def __init__(self) -> None:
        self._is_held = False
        self._waiters: list[scheduler.Thread] = []

    def acquire(self, blocking: bool = True, timeout: float = -1) -> bool:
        if timeout != -1 and (timeout < 0 or not blocking):
            raise ValueError("timeout value must be positive" if blocking else "a non-blocking call has no timeout")
        if self.may_preempt:
            scheduler.preempt()
        if self._is_held:
            timeout_s = None if timeout == -1 else timeout
            deadline_ns = scheduler.compute_deadline(timeout_s if blocking else 0)
            if scheduler.has_passed(deadline_ns):
                scheduler.count_busy_work(scheduler.POLL_COST)
            while self._is_held:
                if scheduler.has_passed(deadline_ns):
                    return False
                scheduler.wait_in(self._waiters, deadline_ns)
        self._is_held = True
        return True

    def release(self) -> None:
        if not self._is_held:
            raise RuntimeError("release unlocked lock")
        self._is_held = False
        for thread in self._waiters:
            scheduler.wake(thread)

    def locked(self) -> bool:
        return self._is_held

    def __exit__(self, *exception: object) -> None:
        self.release()

    def _at_fork_reinit(self) -> None:
        self._is_held = False
        self._waiters = []

    __enter__ = acquire_lock = acquire
    release_lock = release
    locked_lock = locked


class RLock:
    """A reentrant lock, with the private methods that `threading.Condition` uses."""

    lock_type = Lock

    def __init__(self) -> None:
        self._lock = self.lock_type()
        self._owner = 0
        self._count = 0

    def acquire(self, blocking: bool = True, timeout: float = -1) -> bool:
        if not self._is_owned() and not self._lock.acquire(blocking, timeout):
            return False
        self._owner = scheduler.current.ident
        self._count += 1
        return True

    def release(self) -> None:
        if not self._is_owned():
            raise RuntimeError("cannot release un-acquired lock")
        self._count -= 1
        if not self._count:
            self._release_save()

    __enter__ = acquire

    def __exit__(self, *exception: object) -> None:
        self.release()

    def _is_owned(self) -> bool:
        return self._owner == scheduler.current.ident

    def _recursion_count(self) -> int:
        return self._count if self._is_owned() else 0

    def _release_save(self) -> tuple[int, int]:
        state = (self._owner, self._count)
        self._owner = 0
        self._count = 0
        self._lock.release()
        return state

    def _acquire_restore(self, state: tuple[int, int]) -> None:
        self._lock.acquire()
        self._owner, self._count = state

    def _at_fork_reinit(self) -> None:
        self._lock = self.lock_type()
        self._owner = 0
        self._count = 0


class QuietLock(Lock):
    """A lock that draws no random number, for code such as logging whose presence must not change the run."""

    __slots__ = ()
    may_preempt = False


class QuietRLock(RLock):
    lock_type = QuietLock


class Local:
    """Thread-local data. At each access, its `__dict__` is replaced by the dictionary of the running thread."""

    __slots__ = ("__dict__", "__weakref__", "_local_arguments")

    def __new__(cls, /, *arguments: object, **keywords: object) -> Local:
        if (arguments or keywords) and cls.__init__ is object.__init__:
            raise TypeError("Initialization arguments are not supported")
        local = object.__new__(cls)
        object.__setattr__(local, "_local_arguments", (arguments, keywords))
        _add_local_data(local)
        return local

    def __getattribute__(self, name: str) -> object:
        return object.__getattribute__(_select_local_data(self), name)

    def __setattr__(self, name: str, value: object) -> None:
        object.__setattr__(_select_local_data(self), name, value)

    def __delattr__(self, name: str) -> None:
        object.__delattr__(_select_local_data(self), name)


def _add_local_data(local: Local) -> None:
    """Give the running thread empty data, which is dropped when either the thread or the object is gone."""
    key = id(local)
    all_data = scheduler.current.local_data
    all_data[key] = {}, weakref.ref(local, lambda _: all_data.pop(key, None))
    object.__setattr__(local, "__dict__", all_data[key][0])


def _select_local_data(local: Local) -> Local:
    if (entry := scheduler.current.local_data.get(id(local))) is not None:
        object.__setattr__(local, "__dict__", entry[0])
    else:
        _add_local_data(local)
        arguments, keywords = object.__getattribute__(local, "_local_arguments")
        type(local).__init__(local, *arguments, **keywords)
    return local


class ThreadHandle:
    """What `threading` joins threads with from Python 3.13 on."""

    def __init__(self, ident: int = 0) -> None:
        self.ident = ident
        self._running = QuietLock()
        self._running.acquire()
        self._is_done = False

    def is_done(self) -> bool:
        return self._is_done

    def _set_done(self) -> None:
        if not self._is_done:
            self._is_done = True
            self._running.release()

    def join(self, timeout: float | None = None) -> None:
        if self._running.acquire(timeout=-1 if timeout is None or timeout < 0 else timeout):
            self._running.release()


_handles_to_join: dict[int, ThreadHandle] = {}


def _start_thread(function: Callable[..., object], arguments: Any = (), keywords: Any = None) -> int:
    def run() -> None:
        try:
            function(*arguments, **(keywords or {}))
        except SystemExit:  # as in CPython, it silently ends only this thread
            pass
        except BaseException as error:  # noqa: BLE001 - it ends only this thread
            sys.excepthook(type(error), error, error.__traceback__)

    return scheduler.spawn(run).ident


def _start_joinable_thread(
    function: Callable[[], object], handle: ThreadHandle | None = None, daemon: bool = True
) -> ThreadHandle:
    handle = handle or ThreadHandle()
    ident = handle.ident = _start_thread(function)
    scheduler.threads[ident].exit_callbacks += [handle._set_done, lambda: _handles_to_join.pop(ident, None)]
    if not daemon:
        _handles_to_join[ident] = handle
    return handle


def _join_all_threads() -> None:
    while _handles_to_join:
        _handles_to_join.popitem()[1].join()


def _create_exit_lock() -> Lock:
    """Return the lock with which `threading` joins the running thread before Python 3.13."""
    lock = Lock()
    scheduler.current.exit_callbacks.append(lambda: lock.release() if lock.locked() else None)
    return lock


def _get_ident() -> int:
    return scheduler.current.ident


def install() -> None:
    vars(_thread).update(
        allocate_lock=Lock,
        allocate=Lock,
        LockType=Lock,
        lock=Lock,
        RLock=RLock,
        _local=Local,
        start_new_thread=_start_thread,
        start_new=_start_thread,
        get_ident=_get_ident,
        get_native_id=_get_ident,
        _count=lambda: len(scheduler.threads) - 1,
        _set_sentinel=_create_exit_lock,
        start_joinable_thread=_start_joinable_thread,
        _ThreadHandle=ThreadHandle,
        _make_thread_handle=ThreadHandle,
        _get_main_thread_ident=lambda: scheduler.MAIN_THREAD_ID,
        _shutdown=_join_all_threads,
    )
    Lock.__module__ = RLock.__module__ = "_thread"  # trio checks it
    vars(functools)["RLock"] = RLock  # it was imported before this
    quiet = SimpleNamespace(allocate_lock=QuietLock, RLock=QuietRLock, get_ident=_get_ident)
    vars(sys.modules["_frozen_importlib"])["_thread"] = quiet
    vars(sys)["modules"]["_queue"] = None  # its queue blocks in C, and `queue` has a replacement in Python
