"""Threads, and the ways in which they wait for each other."""

import contextvars
import queue
import threading
import time
from concurrent import futures

from observe import LONG_S, SHORT_S, behaviour, cleanup, in_thread, outcome, own, soon, waits


@behaviour
def lock_states():
    lock = threading.Lock()
    held = lock.acquire(), lock.locked(), lock.acquire(blocking=False), waits(lock.acquire, timeout=SHORT_S)
    soon(lock.release)
    return held, lock.acquire(timeout=LONG_S), lock.release(), lock.locked()


@behaviour
def lock_errors():
    lock = threading.Lock()
    return outcome(lock.release), outcome(lock.acquire, False, 1), outcome(lock.acquire, timeout=-2)


@behaviour
def lock_excludes():
    lock, counter = threading.Lock(), [0]

    def count():
        for _ in range(5):
            with lock:
                before = counter[0]
                time.sleep(0.0001)
                counter[0] = before + 1

    for join in [in_thread(count) for _ in range(4)]:
        join()
    return counter


@behaviour
def reentrant_lock():
    lock = threading.RLock()
    with lock:
        with lock:
            foreign_release = in_thread(lock.release)()
        still_held = in_thread(lock.acquire, False)()
    return foreign_release, still_held, outcome(lock.release), in_thread(lock.acquire, False)()


@behaviour
def condition_releases_a_nested_lock():
    condition, items = threading.Condition(), []

    def produce():
        with condition:
            items.append("item")
            condition.notify_all()

    with condition, condition:
        soon(produce)
        return condition.wait_for(lambda: items, LONG_S)


@behaviour
def condition_timeout_and_errors():
    condition = threading.Condition(threading.Lock())
    with condition:
        timed_out = waits(condition.wait, SHORT_S)
    return timed_out, outcome(condition.wait, 0), outcome(condition.notify)


@behaviour
def event_wakes_all():
    event = threading.Event()
    waiters = [in_thread(event.wait, LONG_S) for _ in range(3)]
    timed_out = waits(event.wait, SHORT_S)
    event.set()
    return timed_out, [woken() for woken in waiters]


@behaviour
def semaphore():
    permits = threading.BoundedSemaphore(2)
    too_many, taken = outcome(permits.release), [permits.acquire(blocking=False) for _ in range(3)]
    soon(permits.release)
    return too_many, taken, permits.acquire(timeout=LONG_S)


@behaviour
def barrier():
    meeting = threading.Barrier(3)
    positions = sorted(join() for join in [in_thread(meeting.wait, LONG_S) for _ in range(3)])
    return positions, waits(meeting.wait, SHORT_S), meeting.broken


@behaviour
def timers():
    fired = []
    kept, cancelled = threading.Timer(SHORT_S, fired.append, ["kept"]), threading.Timer(LONG_S, fired.append, ["no"])
    cancelled.start()
    timing = waits(lambda: (kept.start(), kept.join(LONG_S)))
    cancelled.cancel()
    cancelled.join(LONG_S)
    return timing, fired


@behaviour
def thread_local():
    class Local(threading.local):
        def __init__(self):
            self.value = "initial"

    def replace():
        before, local.value = local.value, "other"
        return before, local.value

    local = Local()
    local.value = "main"
    return in_thread(replace)(), in_thread(replace)(), local.value


@behaviour
def thread_local_ends_with_its_thread():
    local, freed = threading.local(), threading.Event()

    class Resource:
        def __del__(self):
            freed.set()

    in_thread(lambda: setattr(local, "resource", Resource()))()
    return freed.wait(LONG_S)


@behaviour
def join_with_timeout():
    finish = threading.Event()
    thread = threading.Thread(target=finish.wait, args=[LONG_S])
    thread.start()
    running = waits(thread.join, SHORT_S), thread.is_alive(), thread in threading.enumerate()
    finish.set()
    thread.join()
    return running, thread.is_alive(), thread in threading.enumerate()


@behaviour
def thread_errors():
    thread = threading.Thread()
    not_started = outcome(thread.join)
    thread.start()
    thread.join(LONG_S)
    started = outcome(thread.start), outcome(setattr, thread, "daemon", True)
    return not_started, started, outcome(threading.current_thread().join)


@behaviour
def identity_and_daemon_flag():
    def identify():
        current = threading.current_thread()
        is_main = current is threading.main_thread(), threading.get_ident() == main_ident
        return is_main, current.ident == threading.get_ident(), current.daemon, threading.Thread().daemon

    main_ident = threading.get_ident()
    return identify(), in_thread(identify)()


@behaviour
def excepthook():
    seen = []
    cleanup.callback(setattr, threading, "excepthook", threading.excepthook)
    threading.excepthook = lambda failure: seen.append([failure.exc_type.__name__, failure.thread.name])
    thread = threading.Thread(target=int, args=["text"], name="failing")
    thread.start()
    thread.join(LONG_S)
    return seen


@behaviour
def bounded_queue():
    items = queue.Queue(1)
    empty = outcome(items.get_nowait)
    items.put(0)
    full = waits(items.put, 1, timeout=SHORT_S)
    consumed = in_thread(lambda: [(items.get(timeout=LONG_S), items.task_done())[0] for _ in range(4)])
    for item in (1, 2, 3):
        items.put(item, timeout=LONG_S)
    items.join()
    return empty, full, consumed(), outcome(items.task_done)


@behaviour
def simple_queue():
    items = queue.SimpleQueue()
    empty = outcome(items.get_nowait), waits(items.get, timeout=SHORT_S)
    soon(items.put, "item")
    return empty, items.get(), items.empty()


@behaviour
def executor_results():
    with futures.ThreadPoolExecutor(3) as pool:
        mapped = list(pool.map(abs, range(-5, 0), timeout=LONG_S))
        completed = futures.as_completed([pool.submit(abs, number) for number in range(4)], LONG_S)
        results = sorted(future.result() for future in completed)
        failed = outcome(pool.submit(int, "text").result, LONG_S)
    return mapped, results, failed, outcome(pool.submit, int)


@behaviour
def executor_timeout_and_cancellation():
    pool, finish = own(futures.ThreadPoolExecutor(1)), threading.Event()
    running, queued = pool.submit(finish.wait, LONG_S), pool.submit(int)
    seen = waits(running.result, SHORT_S), queued.cancel(), outcome(queued.result)
    finish.set()
    return seen, running.result(LONG_S)


@behaviour
def context_variables():
    variable = contextvars.ContextVar("variable", default="default")
    variable.set("main")
    copied = in_thread(contextvars.copy_context().run, variable.get)()
    in_thread(variable.set, "other")()
    return in_thread(variable.get)(), copied, variable.get()
