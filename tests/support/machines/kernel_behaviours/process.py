"""Signals, clocks, randomness and fork."""

import os
import random
import secrets
import signal
import socket
import tempfile
import threading
import time
import uuid
from datetime import UTC, datetime
from pathlib import Path

from observe import LONG_S, SHORT_S, behaviour, cleanup, connected, in_thread, outcome, own, readable, soon, waits

# -- signals


def handle(handler):
    cleanup.callback(signal.signal, signal.SIGUSR1, signal.signal(signal.SIGUSR1, handler))


def send_signal():
    os.kill(os.getpid(), signal.SIGUSR1)


def interrupted(function, *arguments):
    """Make a blocking call while a signal's handler raises an exception."""
    armed, done = [], threading.Event()

    def raise_once(*_):
        if armed:
            raise armed.pop()

    def keep_signalling():  # a signal that comes just before the system call does not interrupt it
        while not done.wait(SHORT_S / 4):
            send_signal()

    handle(raise_once)
    join = in_thread(keep_signalling)
    try:
        armed.append(InterruptedError)
        return function(*arguments)
    finally:
        done.set()
        join()


@behaviour
def handler_runs_before_the_call_returns():
    seen = []
    handle(lambda number, _: seen.append(signal.Signals(number).name))
    signal.raise_signal(signal.SIGUSR1)
    seen.append("raised")
    send_signal()
    time.sleep(0.001)
    return seen


@behaviour
def handler_runs_in_the_main_thread():
    threads, handled = [], threading.Event()
    handle(lambda *_: (threads.append(threading.current_thread().name), handled.set()))
    in_thread(send_signal)()
    return handled.wait(LONG_S), threads


@behaviour
def handler_interrupts_blocking_calls():
    client, _ = connected()
    client.settimeout(LONG_S)
    return outcome(interrupted, time.sleep, LONG_S), outcome(interrupted, client.recv, 1)


@behaviour
def sleep_continues_after_a_handler():
    handled = []
    handle(lambda *_: handled.append(True))
    sent = soon(send_signal)
    slept = waits(time.sleep, SHORT_S)
    sent()
    time.sleep(0.001)
    return slept, handled


@behaviour
def signal_dispositions():
    handle(signal.SIG_IGN)
    send_signal()
    in_other_thread = in_thread(signal.signal, signal.SIGUSR1, signal.SIG_IGN)()
    uncatchable = outcome(signal.signal, signal.SIGKILL, signal.SIG_IGN)
    return signal.getsignal(signal.SIGUSR1).name, in_other_thread, uncatchable, os.kill(os.getpid(), 0)


@behaviour
def wakeup_descriptor():
    reader, writer = map(own, socket.socketpair())
    writer.setblocking(False)
    handle(lambda *_: None)
    cleanup.callback(signal.set_wakeup_fd, signal.set_wakeup_fd(writer.fileno()))
    send_signal()
    return readable(reader) and signal.Signals(reader.recv(1)[0]).name


# -- clocks


@behaviour
def sleep():
    return waits(time.sleep, SHORT_S), time.sleep(0), outcome(time.sleep, -1), outcome(time.sleep, "1")


@behaviour
def every_clock_advances():
    clocks = [time.time, time.monotonic, time.perf_counter, lambda: time.clock_gettime(time.CLOCK_MONOTONIC)]
    clocks += [lambda clock=clock: clock() / 1e9 for clock in (time.time_ns, time.monotonic_ns, time.perf_counter_ns)]
    starts = [clock() for clock in clocks]
    time.sleep(SHORT_S)
    return [clock() - start >= SHORT_S / 2 for clock, start in zip(clocks, starts, strict=True)]


@behaviour
def monotonic_across_threads():
    readings = [time.monotonic_ns(), in_thread(time.monotonic_ns)(), time.monotonic_ns()]
    return readings == sorted(readings), time.get_clock_info("monotonic").monotonic


@behaviour
def wall_clocks_agree():
    before = time.time()
    readings = [datetime.now().timestamp(), datetime.now(UTC).timestamp(), time.clock_gettime(time.CLOCK_REALTIME)]
    readings += [time.mktime(time.localtime()), int(time.strftime("%s"))]
    after = time.time()
    return [before - 2 <= reading <= after + 2 for reading in readings]  # some have whole seconds


# -- randomness


@behaviour
def random_bytes():
    def from_device(size):
        with open("/dev/urandom", "rb") as device:
            return device.read(size)

    sources = os.urandom, os.getrandom, secrets.token_bytes, from_device
    samples = [source(16) for source in sources for _ in range(3)]
    return [len(sample) for sample in samples], len(set(samples)), os.urandom(0), outcome(os.urandom, -1)


@behaviour
def random_generators():
    sources = uuid.uuid4, random.random, random.SystemRandom().random, lambda: random.Random().random()
    return [len({source() for _ in range(10)}) for source in sources], random.Random(1).random()


# -- fork


def run_child(function):
    """Fork a child that exits with the function's result. Return its pid, and the outcome of waiting for it."""
    if (pid := os.fork()) == 0:
        status = 99
        try:
            status = function()
        finally:
            os._exit(status)
    waited, status = os.waitpid(pid, 0)
    return pid, [waited == pid, os.waitstatus_to_exitcode(status)]


@behaviour
def forked_child_writes_a_snapshot():
    path, state = Path(own(tempfile.TemporaryDirectory(dir=".")), "snapshot"), ["inherited"]

    def write_snapshot():
        with open(path, "w") as file:
            file.write(state.pop())
            file.flush()
            os.fsync(file.fileno())
        return 0

    return run_child(write_snapshot)[1], path.read_text(), state


@behaviour
def other_threads_do_not_run_in_a_child():
    path, rounds = Path(own(tempfile.TemporaryDirectory(dir=".")), "log"), 10

    def take_locks():
        for _ in range(200):
            with threading.Lock():
                pass

    def write_when_set(event):
        event.wait(LONG_S)
        with path.open("a") as file:
            file.write(".")

    os.register_at_fork(after_in_child=take_locks)
    for _ in range(rounds):
        (writer := threading.Thread(target=write_when_set, args=[may_write := threading.Event()])).start()
        may_write.set()
        run_child(lambda: 0)
        writer.join()
    return len(path.read_text()) - rounds


@behaviour
def exit_status_of_a_child():
    parent = os.getpid()
    pid, waited = run_child(lambda: 3 if os.getppid() == parent != os.getpid() else 4)
    return waited, outcome(os.waitpid, pid, os.WNOHANG)


@behaviour
def child_leaves_connections_open():
    client, server = connected()
    _, waited = run_child(lambda: client.close() or 0)
    return waited, client.send(b"x"), server.recv(1)
