"""The recorder: whatever its clients do, the history says what they saw, and no more than is known."""

from __future__ import annotations

import asyncio
import os
import re
import shutil
import socket
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from splitbrain import Definite, HistoryError, Mismatch, Recorder, Versioned, assert_linearizable, check, models
from splitbrain.checkers import formats
from support import ROOT
from support.processes.ports import reserve_port

pytest_plugins = ["pytester"]

GUIDE = (ROOT / "docs" / "pytest.md").read_text()


def lines(recorder):
    return [str(one) for one in recorder.history]


@pytest.fixture
def recorder():
    return Recorder(definite=(ConnectionRefusedError,))


@pytest.fixture
def register(recorder):
    """A register in memory whose every call is recorded."""

    class Register:
        value = 0

        @recorder.record
        def write(self, value):
            self.value = value

        @recorder.record
        def read(self):
            return self.value

        @recorder.record
        def cas(self, old, new):
            if self.value != old:
                return Mismatch(self.value)
            self.value = new
            return True

    return Register()


# -- what is written down ----------------------------------------------------------------------------------------------


def test_calls_of_a_decorated_function_are_operations(recorder, register):
    register.write(1)
    assert (register.read(), register.cas(1, 2), register.cas(1, 3)) == (1, True, Mismatch(2))
    assert lines(recorder) == [
        "0: write 1 -> ok", "0: read -> 1", "0: cas [1, 2] -> ok", "0: cas [1, 3] -> mismatch, saw 2"
    ]  # fmt: skip
    assert_linearizable(recorder.history, "cas-register")


def test_a_key_is_a_key_and_the_rest_is_the_value(recorder):
    @recorder.record("enqueue")
    def put(key, value):
        return 7

    put("jobs", value=3)
    with recorder.operation("dequeue", key="jobs") as operation:
        operation.result = 3
    assert lines(recorder) == ["0: enqueue [jobs] 3 -> 7", "0: dequeue [jobs] -> 3"]


@pytest.mark.parametrize(
    ("f", "result", "line"),
    [
        ("read", None, "0: read -> null"),
        ("read", False, "0: read -> false"),
        ("read", Versioned(5, 2), "0: read -> 5 @2"),
        ("acquire", False, "0: acquire -> refused"),
        ("acquire", 33, "0: acquire -> 33"),
        ("add", True, "0: add null -> ok"),
    ],
)
def test_a_result_says_what_happened(recorder, f, result, line):
    with recorder.operation(f) as operation:
        operation.result = result
    assert lines(recorder) == [line]


@pytest.mark.parametrize(
    ("f", "error", "status", "text"),
    [
        ("write", OSError("reset\nby peer"), "info", r"OSError: reset\nby peer"),
        ("write", ConnectionRefusedError("refused"), "fail", "ConnectionRefusedError: refused"),
        ("write", Definite("read only"), "fail", "Definite: read only"),
        ("read", OSError("reset"), "fail", "OSError: reset"),
        ("write", KeyboardInterrupt(), "info", "KeyboardInterrupt: "),
    ],
)
def test_an_exception_proves_only_what_it_proves_and_is_passed_on(recorder, f, error, status, text):
    with pytest.raises(type(error)), recorder.operation(f, 1):
        raise error
    assert recorder.history.operations[0].status == status
    assert recorder._events[-1].error == text


def test_a_forgotten_result_is_no_read_of_null(recorder):
    with pytest.raises(HistoryError, match="operation read: set its `result`"), recorder.operation("read"):
        pass
    assert not recorder.history.operations[0].returned


# -- processes ---------------------------------------------------------------------------------------------------------


def test_a_process_ends_with_an_unknown_outcome(recorder):
    for error in (None, TimeoutError(), None):
        try:
            with recorder.operation("write", 1):
                if error is not None:
                    raise error
        except TimeoutError:
            pass
    assert [one.process for one in recorder.history] == [0, 0, 1]


def test_nested_calls_overlap(recorder):
    with recorder.operation("write", 1), recorder.operation("write", 2):
        pass
    with recorder.operation("write", 3):
        pass
    outer, inner, later = recorder.history
    assert outer.process != inner.process
    assert outer.call_rank < inner.call_rank < inner.return_rank < outer.return_rank < later.call_rank


def test_threads_keep_their_process(recorder, register):
    together = threading.Barrier(6, timeout=30)

    def work(number):
        for value in range(50):
            together.wait()
            register.write(value) if number % 2 else register.read()

    with ThreadPoolExecutor(6) as pool:
        list(pool.map(work, range(6)))
    history = recorder.history
    assert len(history) == 300
    assert {one.process for one in history} <= set(range(6))
    assert_linearizable(history, models.register(0))


def test_a_thread_that_dies_leaves_an_unfinished_operation(recorder):
    def die():
        recorder.operation("write", 1).__enter__()

    thread = threading.Thread(target=die)
    thread.start()
    thread.join()
    with recorder.operation("write", 2):
        pass
    dead, alive = recorder.history
    assert not dead.returned
    assert alive.process != dead.process


def test_tasks_that_are_cancelled_may_have_done_it(recorder):
    @recorder.record
    async def write(value):
        await asyncio.sleep(0 if value else 60)

    async def main():
        stuck = asyncio.create_task(write(0))
        await asyncio.gather(*(write(value) for value in (1, 2, 3)))
        stuck.cancel()
        with pytest.raises(asyncio.CancelledError):
            await stuck

    asyncio.run(main())
    assert [(one.value, one.returned) for one in recorder.history] == [(0, False), (1, True), (2, True), (3, True)]
    assert len({one.process for one in recorder.history}) == 4


def test_a_generator_returns_what_it_yields(recorder):
    @recorder.record("read")
    def members():
        yield from (1, 2)

    @recorder.record("read")
    async def later():
        for item in (3, 4):
            yield item

    async def main():
        return [item async for item in later()]

    assert [*members(), *asyncio.run(main())] == [1, 2, 3, 4]
    next(given_up := members())
    given_up.close()
    assert [(one.status, one.result) for one in recorder.history] == [("ok", (1, 2)), ("ok", (3, 4)), ("fail", None)]


# -- what becomes of it ------------------------------------------------------------------------------------------------


def test_the_history_can_be_read_at_any_time(recorder, register):
    register.write(1)
    with recorder.operation("write", 2):
        before = recorder.history
    register.read()
    assert (len(before), before.operations[-1].returned, len(recorder.history)) == (2, False, 3)


def test_what_a_client_changes_later_is_recorded_as_it_was(recorder):
    members = {1}
    with recorder.operation("read") as operation:
        operation.result = [members]
    members.add(2)
    assert recorder.history.operations[0].result == (frozenset({1}),)


def test_a_saved_history_is_checked_alike(recorder, register, tmp_path):
    register.write(1)
    register.read()
    recorder.save(tmp_path / "history.jsonl.gz")
    assert [str(one) for one in formats.read(tmp_path / "history.jsonl.gz")] == lines(recorder)
    register.write(object())
    with pytest.raises(HistoryError, match="cannot be written as JSON"):
        recorder.save(tmp_path / "history.jsonl")


@pytest.mark.slow
def test_the_fixture_keeps_what_a_failed_test_saw(pytester, session):
    pytester.makepyfile(
        """
        from splitbrain import assert_linearizable

        def test_it(splitbrain_recorder):
            with splitbrain_recorder.operation("write", 1):
                pass
            with splitbrain_recorder.operation("read") as operation:
                operation.result = 2
            assert_linearizable(splitbrain_recorder.history, "register")

        def test_that(splitbrain_recorder):
            pass
        """
    )
    result = session("--splitbrain-store", "kept")
    result.assert_outcomes(failed=1, passed=1)
    result.stdout.fnmatch_lines(["history *", "to check it *splitbrain check *", "drawing *violation.svg"])
    assert [path.name for path in (pytester.path / "kept").iterdir()] == ["test_it"]
    kept = pytester.path / "kept" / "test_it"
    assert check(formats.read(kept / "history.jsonl"), "register").verdict == "invalid"
    assert "nothing had written 2" in (kept / "violation.svg").read_text()


@pytest.mark.slow
@pytest.mark.skipif(shutil.which("redis-server") is None, reason="redis-server is not installed")
def test_the_example_with_redis_works(tmp_path):
    pytest.importorskip("redis")
    (example,) = [text for text in re.findall(r"```python\n(.*?)```", GUIDE, re.DOTALL) if "import redis" in text]
    port = reserve_port()
    command = ["redis-server", "--port", str(port), "--save", "", "--dir", str(tmp_path)]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as server:
        try:
            deadline = time.monotonic() + 30
            while time.monotonic() < deadline:
                with socket.socket() as probe:
                    if probe.connect_ex(("127.0.0.1", port)) == 0:
                        break
            defined = {}
            exec(example.replace("Redis(", f"Redis(port={port}, "), defined)
            defined["test_redis_is_linearizable"](recorder := Recorder())
            assert len(recorder.history) == 2000
        finally:
            server.terminate()


def test_a_call_that_returns_an_awaitable_has_not_returned_yet(recorder):
    """As those of asynchronous clients do, without being coroutines themselves."""
    register = {"x": 0}

    async def set_later(value):
        await asyncio.sleep(0)
        register["x"] = value
        return True

    write = recorder.record("write")(lambda value: set_later(value))
    read = recorder.record("read")(lambda: register["x"])

    async def main():
        writing = asyncio.create_task(write(5))
        await asyncio.sleep(0)
        assert read() == 0
        assert await writing is True

    asyncio.run(main())
    assert check(recorder.history, models.register(0)).verdict == "valid"


def test_a_token_of_one_is_not_taken_for_true(recorder):
    for owner in ("a", "b"):
        with recorder.operation("acquire", owner) as acquire:
            acquire.result = 1
    assert check(recorder.history, models.get("fenced-lock")).verdict == "invalid"


def test_a_read_may_find_false():
    recorder = Recorder(reads={"exists"})
    recorder.record("exists")(lambda: False)()
    (exists,) = recorder.history
    assert (exists.status, str(exists.result)) == ("ok", "false")


def test_what_is_written_by_default_is_recorded(recorder):
    recorder.record("write")(lambda value="x": None)()
    (write,) = recorder.history
    assert write.value == "x"


def test_functions_without_named_parameters_are_recorded_too(recorder):
    lock = threading.Lock()
    recorder.record("acquire")(lock.acquire)()

    @recorder.record
    def write(*args, **options):
        return None

    write(1, key="x")
    acquire, written = recorder.history
    assert (acquire.f, acquire.value) == ("acquire", None)
    assert (written.value, written.key) == (1, "x")


def test_a_block_that_is_entered_again_needs_a_new_result(recorder):
    operation = recorder.operation("read")
    with operation:
        operation.result = 1
    with pytest.raises(HistoryError, match="set its `result`"), operation:
        pass


def test_a_forked_process_is_refused_rather_than_forgotten(recorder, monkeypatch):
    pid = os.getpid()
    monkeypatch.setattr("os.getpid", lambda: pid + 1)
    with pytest.raises(RuntimeError, match="one process"), recorder.operation("write", 1):
        pass


def test_a_text_that_is_no_unicode_is_one_line_and_no_crash(recorder, tmp_path):
    with recorder.operation("write", "\ud800") as operation:
        operation.result = None
    with pytest.raises(HistoryError, match="cannot be written as JSON"):
        recorder.save(tmp_path / "history.jsonl")


@pytest.mark.parametrize(
    ("replies", "verdict"), [((1, 1), "invalid"), ((1, 2), "valid"), ((None, None), "valid"), ((True, 1), "invalid")]
)
def test_a_reply_that_equals_the_argument_is_a_reply(replies, verdict, tmp_path):
    recorder = Recorder()
    for reply in replies:
        with recorder.operation("add", 1) as operation:
            operation.result = reply
    saved, array = tmp_path / "history.jsonl", tmp_path / "history.json"
    recorder.save(saved)
    array.write_text(f"[{','.join(reversed(saved.read_text().splitlines()))}]")
    for history in (recorder.history, formats.read(saved), formats.read(array)):
        assert check(history, "counter").verdict == verdict


@pytest.mark.parametrize(("start", "amount", "clients"), [(0, 1, 2), (0, 1, 6), (0, 5, 3), (7, 1, 2)])
def test_concurrent_additions_that_all_report_the_same_total_are_lost_updates(start, amount, clients):
    recorder, barrier = Recorder(), threading.Barrier(clients, timeout=60)

    @recorder.record
    def add(number):
        barrier.wait()
        return start + number

    with ThreadPoolExecutor(clients) as pool:
        list(pool.map(add, [amount] * clients))
    assert check(recorder.history, models.counter(start)).verdict == "invalid"


@pytest.mark.parametrize(
    ("model", "names"),
    [("register", ["write"]), ("set", ["add"]), ("queue", ["enqueue"]), ("lock", ["acquire", "release"])],
)
def test_other_updates_may_return_their_argument(model, names):
    recorder = Recorder()
    for value in (3, 2):
        for name in names:
            recorder.record(name)(lambda argument: argument)(value)
    assert check(recorder.history, model).verdict == "valid"


@pytest.mark.parametrize(("error", "status"), [(ConnectionRefusedError, "fail"), (TimeoutError, "info")])
def test_a_timeout_is_indeterminate_although_its_base_class_is_listed(error, status):
    recorder = Recorder(definite=(OSError,))
    with pytest.raises(error), recorder.operation("write", 1):
        raise error
    assert [op.status for op in recorder.history] == [status]
