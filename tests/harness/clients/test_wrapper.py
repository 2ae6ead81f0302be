"""Clients that users write: what answers mean, where methods run, and what they cannot do to the harness."""

from __future__ import annotations

import asyncio
import re
import signal
import subprocess
import sys
import threading
import weakref
from contextlib import suppress

import pytest

from splitbrain.harness.clients.base import Definite, Indefinite
from splitbrain.harness.clients.threads import ClientLoop, ClientLoops, in_client_thread
from splitbrain.harness.clients.wrapper import UserClient
from splitbrain.harness.environments.local import namespaces
from splitbrain.harness.errors import EnvironmentFailure, UsageError
from support.processes.waiting import eventually

LONG_S = 60.0
"""More than anything takes, also on a busy machine."""

AT_ONCE_S = 0.01


class RefusedError(Exception):
    pass


class NamelessError(Exception):
    def __str__(self):
        raise RuntimeError("no name")


class Register:
    """A client that remembers by which threads it was called."""

    def __init__(self):
        self.threads = {threading.get_ident()}
        self.closed = threading.Event()

    def read(self, key):
        self.threads.add(threading.get_ident())
        return key

    async def write(self, key, value):
        await asyncio.sleep(0)
        return (key, value)

    def write_later(self, key, value):
        return self.write(key, value)

    def refuse(self):
        raise RefusedError("wrong\npassword")

    def fail(self):
        raise OSError("connection reset")

    async def cancel(self):
        raise asyncio.CancelledError

    def answer_strangely(self):
        return object()

    def fail_strangely(self):
        raise NamelessError

    def exit(self):
        raise SystemExit("no way")

    async def exit_later(self):
        raise SystemExit("no way")

    def end_iteration(self):
        return next(iter(()))

    def raise_definite(self):
        raise Definite("read only")

    def hang(self):
        self.closed.wait()

    async def hang_and_block(self):
        self.closed.wait()

    async def hang_politely(self):
        await asyncio.get_running_loop().create_future()

    def close(self):
        self.closed.set()


async def called(client, operation, *arguments):
    """What the call returns or raises, as text."""
    try:
        return await client.call(operation, *arguments)
    except (Definite, Indefinite, UsageError) as error:
        return f"{type(error).__name__}: {error}"


def outcome(operation, *arguments, limit_s=LONG_S):
    """The outcome of one call, and the client's object."""
    made: list[Register] = []

    async def main():
        client = UserClient(lambda: made.append(Register()) or made[0], LONG_S, (RefusedError,))
        await client.open()
        client.timeout_s = limit_s
        try:
            return await called(client, operation, *arguments)
        finally:
            client.close()

    return asyncio.run(main()), made[0]


# -- what answers mean -------------------------------------------------------------------------------------------------


class ConnectTimeoutError(TimeoutError):
    pass


@pytest.mark.parametrize("listed", [OSError, TimeoutError, Exception])
def test_a_timeout_is_definite_only_if_its_own_subclass_is_listed(listed):
    class TimingOut(Register):
        def receive(self):
            raise TimeoutError("no reply")

        def connect(self):
            raise ConnectTimeoutError("no connection")

    async def main(operation):
        client = UserClient(TimingOut, LONG_S, (listed, ConnectTimeoutError))
        await client.open()
        client.timeout_s = AT_ONCE_S if "hang" in operation else LONG_S
        try:
            return (await called(client, operation)).partition(":")[0]
        finally:
            client.close()

    outcomes = [asyncio.run(main(operation)) for operation in ("hang_politely", "receive", "connect")]
    assert outcomes == ["Indefinite", "Indefinite", "Definite"]


def test_overlapping_calls_of_one_client_each_time_out():
    async def main():
        client = UserClient(Register, LONG_S)
        await client.open()
        client.timeout_s = AT_ONCE_S
        calls = called(client, "hang_politely"), called(client, "hang_politely")
        return await asyncio.wait_for(asyncio.gather(*calls), LONG_S)

    assert asyncio.run(main()) == ["Indefinite: timed out"] * 2


def test_methods_may_block_or_be_coroutines():
    result, client = outcome("read", 3)
    assert result == 3
    assert len(client.threads) == 1, "some libraries tie their objects to a thread"
    assert client.threads != {threading.get_ident()}
    assert client.closed.wait(LONG_S)
    assert outcome("write", 3, 4)[0] == (3, 4)
    assert outcome("write_later", 3, 4)[0] == (3, 4), "it has happened only once it was awaited"


@pytest.mark.parametrize(
    ("operation", "expected"),
    [
        ("refuse", r"Definite: RefusedError: wrong\\x0apassword"),
        ("raise_definite", "Definite: read only"),
        ("fail", "Indefinite: OSError: connection reset"),
        ("cancel", "Indefinite: CancelledError: raised by the client itself"),
        ("answer_strangely", "UnrecordableResult: returned a object that is no JSON value"),
        ("fail_strangely", "Indefinite: NamelessError: an error without a text"),
        ("exit", "Indefinite: RuntimeError: the client raised SystemExit: no way"),
        ("exit_later", "Indefinite: RuntimeError: the client raised SystemExit: no way"),
        ("end_iteration", "Indefinite: RuntimeError: the client raised StopIteration: "),
        ("cas", "UsageError: Register has no method `cas`.*"),
    ],
)
def test_only_what_the_system_declares_proves_that_nothing_happened(operation, expected):
    assert re.fullmatch(expected, outcome(operation)[0])


@pytest.mark.parametrize("operation", ["hang", "hang_and_block", "hang_politely"])
def test_a_call_that_hangs_is_given_up(operation):
    assert outcome(operation, limit_s=AT_ONCE_S)[0] == "Indefinite: timed out"


@pytest.mark.parametrize("operation", ["fail", "hang"])
def test_after_an_error_that_proves_nothing_the_next_call_gets_a_new_client(operation):
    made = []

    async def main():
        client = UserClient(lambda: made.append(Register()) or made[-1], LONG_S, (RefusedError,))
        await client.open()
        for definite in ("refuse", "read"):
            await called(client, definite, *([1] if definite == "read" else []))
        assert client.is_open
        client.timeout_s = AT_ONCE_S if operation == "hang" else LONG_S
        await called(client, operation)
        assert not client.is_open
        client.timeout_s = LONG_S
        assert await client.call("read", 1) == 1
        client.close()

    asyncio.run(main())
    assert len(made) == 2
    assert made[1].closed.wait(LONG_S)


def test_a_client_that_cannot_be_opened_did_nothing():
    def refuse():
        raise OSError("connection refused")

    with pytest.raises(Definite, match="connection refused"):
        asyncio.run(UserClient(refuse, LONG_S).open())


def test_a_client_may_be_made_by_a_coroutine():
    async def connect():
        return Register()

    assert asyncio.run(called(UserClient(connect, LONG_S), "read", 3)) == 3


# -- many calls at once ------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("operation", ["read", "write", "write_later"])
def test_each_of_many_concurrent_calls_gets_its_own_result(operation):
    async def call_repeatedly(client, key):
        for value in range(50):
            arguments = [(key, value)] if operation == "read" else [key, value]
            assert await client.call(operation, *arguments) == (key, value)
        client.close()

    async def main():
        loops = ClientLoops()
        await asyncio.gather(*(call_repeatedly(UserClient(Register, LONG_S, (), loops), key) for key in range(10)))
        await loops.finish(LONG_S)

    asyncio.run(main())


def test_blocking_calls_run_at_the_same_time():
    meeting = threading.Barrier(5)

    class Meeting:
        def meet(self):
            return meeting.wait(LONG_S)

    async def main():
        loops = ClientLoops()
        clients = [UserClient(Meeting, LONG_S, (), loops) for _ in range(5)]
        for _ in range(3):
            assert sorted(await asyncio.gather(*(client.call("meet") for client in clients))) == list(range(5))
        await loops.finish(LONG_S)

    asyncio.run(main())


def test_a_thread_that_hangs_holds_up_no_other_whatever_is_queued_for_it():
    begun, released = threading.Event(), threading.Event()

    class Stuck(Register):
        def hang(self):
            begun.set()
            released.wait()

    async def main():
        loops = ClientLoops()
        stuck, healthy = UserClient(Stuck, LONG_S, (), loops), UserClient(Register, LONG_S, (), loops)
        hanging = asyncio.create_task(stuck.call("hang"))
        assert await asyncio.to_thread(begun.wait, LONG_S)
        hanging.cancel()
        await asyncio.wait([hanging])
        stuck.timeout_s = AT_ONCE_S
        outcomes = await asyncio.gather(called(stuck, "read", 1), called(healthy, "read", 2))
        assert outcomes == ["Indefinite: timed out", 2]
        assert await healthy.call("read", 3) == 3
        released.set()
        await loops.finish(LONG_S)

    asyncio.run(main())


def test_each_call_has_its_own_deadline():
    async def main():
        loop, client = asyncio.get_running_loop(), UserClient(Register, LONG_S)
        await client.call("read", 1)
        now_s = loop.time()
        loop.time = lambda: now_s + LONG_S / 2
        call = asyncio.create_task(called(client, "hang"))
        await asyncio.sleep(0)
        loop.time = lambda: now_s + LONG_S + 1  # only the deadline of the first call has passed
        for _ in range(10):
            await asyncio.sleep(0)
        assert not call.done()
        loop.time = lambda: now_s + 2 * LONG_S
        assert await call == "Indefinite: timed out"

    asyncio.run(main())


def test_a_coroutine_that_is_given_up_is_cancelled():
    begun, cancelled = threading.Event(), threading.Event()

    class Patient:
        async def wait(self):
            begun.set()
            try:
                await asyncio.Event().wait()
            except asyncio.CancelledError:
                cancelled.set()
                raise

    async def main():
        loop = asyncio.get_running_loop()
        call = asyncio.create_task(called(UserClient(Patient, LONG_S), "wait"))
        assert await asyncio.to_thread(begun.wait, LONG_S)
        later_s = loop.time() + LONG_S + 1
        loop.time = lambda: later_s
        return await call

    assert asyncio.run(main()) == "Indefinite: timed out"
    assert cancelled.wait(LONG_S)


# -- where coroutines run ----------------------------------------------------------------------------------------------


class Sharing:
    """Clients that share what is tied to an event loop."""

    lock: asyncio.Lock
    meeting: threading.Barrier
    is_blocking: threading.Event

    async def loop(self):
        return id(asyncio.get_running_loop())

    async def take(self):
        async with self.lock:
            await asyncio.sleep(0)
        return "taken"

    async def meet(self):
        """Block until another client does the same."""
        return self.meeting.wait(LONG_S) >= 0

    async def hang(self):
        threading.Event().wait(AT_ONCE_S)
        self.is_blocking.set()
        threading.Event().wait(LONG_S)


def with_clients(count, main):
    """Run `main(loops, clients)`."""

    async def run():
        loops = ClientLoops()
        Sharing.lock, Sharing.meeting = asyncio.Lock(), threading.Barrier(count)
        Sharing.is_blocking = threading.Event()
        return await main(loops, [UserClient(Sharing, LONG_S, (), loops) for _ in range(count)])

    return asyncio.run(run())


async def hang(client):
    """Give a call up once it blocks its loop. A deadline might pass before a busy machine has begun it."""
    call = asyncio.create_task(client.call("hang"))
    assert await asyncio.to_thread(Sharing.is_blocking.wait, LONG_S)
    call.cancel()
    with suppress(asyncio.CancelledError):
        await call
    client.close()


def test_clients_share_a_loop_that_is_not_that_of_the_harness():
    async def main(loops, clients):
        assert await asyncio.gather(*(client.call("take") for client in clients)) == ["taken"] * 5
        return {await client.call("loop") for client in clients} | {id(asyncio.get_running_loop())}

    assert len(with_clients(5, main)) == 2


def test_clients_with_a_method_that_blocks_run_at_the_same_time():
    async def main(loops, clients):
        await hang(clients[0])
        assert loops.are_apart
        assert list(loops.blocking) == ["hang"]
        return await asyncio.gather(*(client.call("meet") for client in clients))

    assert with_clients(3, main) == [True] * 3


def test_clients_that_block_and_share_what_is_tied_to_a_loop_go_on_to_share_it():
    async def main(loops, clients):
        await clients[1].call("take")
        loops.are_apart = True
        await clients[0].open()
        loops.record_error(RuntimeError("<asyncio.locks.Lock object> is bound to a different event loop"))
        await asyncio.gather(*(client.call("take") for client in clients))
        await hang(clients[0])
        return loops.are_apart, list(loops.blocking)

    assert with_clients(3, main) == (False, ["hang"])


# -- how they end ------------------------------------------------------------------------------------------------------


def test_a_client_that_is_made_too_late_is_closed():
    begun, given_up, closed = threading.Event(), threading.Event(), threading.Event()

    class Late:
        def __init__(self):
            begun.set()
            given_up.wait(LONG_S)

        async def close(self):
            closed.set()

    while not begun.is_set():  # on a busy machine, the time may be over before its thread starts
        with pytest.raises(Definite, match="timed out"):
            asyncio.run(UserClient(Late, 0.05).open())
    given_up.set()
    assert closed.wait(LONG_S)


def test_a_client_that_fails_halfway_does_not_keep_its_connections():
    dropped = threading.Event()

    class Halfway:
        def __init__(self):
            weakref.finalize(self, dropped.set)
            raise ConnectionRefusedError

    with pytest.raises(Definite) as raised:
        asyncio.run(UserClient(Halfway, LONG_S).open())
    assert dropped.wait(LONG_S), raised


class Closing:
    def __init__(self, how):
        self.how = how
        self.closed = threading.Event()

    async def read(self):
        self.background = asyncio.create_task(self.go_on())

    async def go_on(self):
        while True:
            with suppress(asyncio.CancelledError):
                await asyncio.sleep(LONG_S)

    async def close(self):
        if self.how == "hangs":
            await asyncio.sleep(LONG_S)
        if self.how == "blocks":
            threading.Event().wait(LONG_S)
        await asyncio.sleep(0)
        self.closed.set()


@pytest.mark.parametrize(("how", "limit_s"), [("polite", LONG_S), ("hangs", AT_ONCE_S), ("blocks", AT_ONCE_S)])
def test_close_is_awaited_but_not_for_ever(how, limit_s):
    made = Closing(how)

    async def main():
        loops = ClientLoops()
        client = UserClient(lambda: made, LONG_S, (), loops)
        await client.call("read")
        client.close()
        await loops.finish(limit_s)

    asyncio.run(main())
    assert made.closed.is_set() == (how == "polite")


def test_nobody_waits_for_a_status_that_hangs():
    with pytest.raises(TimeoutError):
        asyncio.run(in_client_thread(threading.Event().wait, AT_ONCE_S))


# -- programming mistakes ----------------------------------------------------------------------------------------------


class Mistaken:
    def read(self):
        return self.conection.get()

    async def write(self, value):
        self.conection.put(value)

    def swap(self, one, other):
        return one


def calls_until_the_end(*calls):
    """The number of calls, given in turn, until the run is ended, and the reason."""

    async def main():
        client = UserClient(Mistaken, LONG_S)
        for number in range(1, 101):
            operation, *arguments = calls[number % len(calls)]
            try:
                await called(client, operation, *arguments)
            except EnvironmentFailure as failure:
                return number, str(failure)
        return None, ""

    return asyncio.run(main())


@pytest.mark.parametrize(
    ("calls", "count", "line"),
    [
        ([("read",), ("write", 1)], 10, Mistaken.read.__code__.co_firstlineno + 1),
        ([("swap", 1)], 30, Mistaken.swap.__code__.co_firstlineno),
        ([("swap", 1), ("read",)], 59, Mistaken.read.__code__.co_firstlineno + 1),
        ([("swap", 1, 2), ("read",)], 59, Mistaken.read.__code__.co_firstlineno + 1),
        ([("swap", 1, 2), ("swap", 1)], None, None),
    ],
    ids=["same", "one method", "different", "another works", "sometimes"],
)
def test_a_run_whose_first_calls_all_end_in_the_same_mistake_ends(calls, count, line):
    found, reason = calls_until_the_end(*calls)
    assert found == count
    if count is not None:
        assert re.search(
            rf"the first {min(count, 30)} calls .*Error: .*\(.*test_wrapper.py:({line}|{line + 4})\)$",
            reason,
        )


# -- whole runs --------------------------------------------------------------------------------------------------------

STUBBORN = """
import asyncio, logging, pathlib, threading
from splitbrain import System

STATE = {}

class Stubborn(System):
    def command(self, node, nodes):
        return [node.python, "-m", "http.server", str(node.port)]

    def client(self, node, nodes):
        return Client()

class Client:
    task = None

    async def read(self, key):
        self.task = self.task or asyncio.create_task(self.go_on())
        await asyncio.sleep(0)
        return STATE.get(key)

    async def write(self, key, value):
        STATE[key] = value

    async def go_on(self):
        threading.Thread(target=threading.Event().wait).start()  # not a daemon
        while True:
            try:
                await asyncio.sleep(0.05)
                logging.error("lost the connection")
            except asyncio.CancelledError:
                pass

    async def close(self):
        pathlib.Path("closed").touch()
        await asyncio.Event().wait()
"""


@pytest.fixture
def stubborn(tmp_path):
    """A system whose clients do not end, in a file."""
    if (reason := namespaces.why_unavailable()) is not None:
        pytest.skip(reason)
    (tmp_path / "stubborn.py").write_text(STUBBORN)
    return tmp_path / "stubborn.py"


@pytest.mark.slow
def test_whatever_clients_leave_running_the_verdict_comes_last(stubborn):
    options = ["--env", "local", "--nodes", "1", "--nemesis", "none", "--time-limit", "1", "--seed", "1"]
    command = [sys.executable, "-m", "splitbrain", "run", "--system", stubborn.name, *options]
    done = subprocess.run(
        command, cwd=stubborn.parent, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=200
    )
    assert done.returncode == 0, done.stdout
    assert "lost the connection" in done.stdout
    assert done.stdout.splitlines()[-1].startswith("valid: ")
    assert (stubborn.parent / "closed").exists()


@pytest.mark.slow
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_signals_end_a_run_whose_clients_do_not_end(stubborn, number):
    options = ["--env", "local", "--nodes", "1", "--nemesis", "none", "--time-limit", "1000"]
    command = [sys.executable, "-m", "splitbrain", "run", "--system", stubborn.name, *options]
    with subprocess.Popen(command, cwd=stubborn.parent, stderr=subprocess.PIPE, text=True) as process:
        eventually("clients are at work", lambda: "lost the connection" in process.stderr.readline(), LONG_S, process)
        process.send_signal(number)
        _, said = process.communicate(timeout=LONG_S)
    assert process.returncode == 130
    assert said.endswith("splitbrain: interrupted; everything it started has been stopped\n")


@pytest.mark.parametrize("clean_up_hangs", [False, True])
def test_a_hanging_call_cleans_up_before_its_loop_is_closed(clean_up_hangs):
    has_begun = threading.Event()
    is_clean = threading.Event()
    never = asyncio.Event()

    async def hang():
        has_begun.set()
        try:
            await never.wait()
        finally:
            try:
                if clean_up_hangs:
                    await never.wait()
            finally:
                asyncio.get_running_loop().call_soon(is_clean.set)  # as closing a stream does

    loop = ClientLoop()
    loop.submit(hang)
    assert has_begun.wait(LONG_S)
    loop.end()
    assert is_clean.wait(LONG_S)
