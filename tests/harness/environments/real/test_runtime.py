"""The runtime of environments with real nodes: mistakes end the run, signals cancel it, and everybody may tidy up."""

from __future__ import annotations

import asyncio
import os
import signal

import pytest

from splitbrain.harness.environments.real import runtime as asyncio_runtime
from splitbrain.harness.environments.real.runtime import AsyncioRuntime
from splitbrain.harness.errors import Interrupted

FOR_EVER_S = 60.0


@pytest.fixture
def runtime():
    return AsyncioRuntime()


def test_it_returns_what_main_returns(runtime):
    async def main():
        await runtime.sleep(0)
        return runtime.now_ns()

    assert runtime.run(main) > 0


def test_an_exception_of_a_task_ends_the_run_after_main_has_tidied_up(runtime):
    tidied = []

    async def broken():
        raise LookupError("a bug")

    async def main():
        runtime.spawn(broken())
        try:
            await runtime.sleep(FOR_EVER_S)
        finally:
            await runtime.sleep(0)
            tidied.append("main")

    with pytest.raises(LookupError, match="a bug"):
        runtime.run(main)
    assert tidied == ["main"]


def test_tasks_that_break_one_after_the_other_do_not_cut_short_the_tidying_up(runtime):
    """On a full disk each of several workers fails to record its operation."""
    tidied = []
    tidying = asyncio.Event()
    broken_tasks = asyncio.Queue()

    async def broken(number):
        if number:
            await tidying.wait()
        broken_tasks.put_nowait(asyncio.current_task())
        raise LookupError(f"task {number}")

    async def main():
        for number in range(3):
            runtime.spawn(broken(number))
        try:
            await runtime.sleep(FOR_EVER_S)
        finally:
            tidying.set()
            await asyncio.wait([await broken_tasks.get() for _ in range(3)])
            tidied.append("main")

    with pytest.raises(LookupError, match="task 0"):
        runtime.run(main)
    assert tidied == ["main"]


def test_what_breaks_after_a_signal_does_not_cut_short_the_tidying_up(runtime):
    tidied = []
    tidying = asyncio.Event()
    broken_tasks = asyncio.Queue()

    async def broken():
        await tidying.wait()
        broken_tasks.put_nowait(asyncio.current_task())
        raise LookupError("late")

    async def main():
        runtime.spawn(broken())
        os.kill(os.getpid(), signal.SIGINT)
        try:
            await runtime.sleep(FOR_EVER_S)
        finally:
            tidying.set()
            await asyncio.wait([await broken_tasks.get()])
            tidied.append("main")

    with pytest.raises(LookupError, match="late"):
        runtime.run(main)
    assert tidied == ["main"]


def test_a_teardown_that_fails_after_a_signal_is_still_an_interruption(runtime):
    async def main():
        os.kill(os.getpid(), signal.SIGINT)
        try:
            await runtime.sleep(FOR_EVER_S)
        finally:
            raise ConnectionResetError("the signal has ended the agent too")

    with pytest.raises(KeyboardInterrupt):
        runtime.run(main)


def test_an_exception_of_a_timer_ends_the_run(runtime):
    async def main():
        runtime.call_at(runtime.now_ns(), lambda: {}["missing"])
        await runtime.sleep(FOR_EVER_S)

    with pytest.raises(KeyError, match="missing"):
        runtime.run(main)


def test_tasks_that_are_left_are_cancelled(runtime):
    tidied = []

    async def patient():
        try:
            await runtime.sleep(FOR_EVER_S)
        finally:
            tidied.append("task")

    async def main():
        runtime.spawn(patient())
        await runtime.sleep(0)

    runtime.run(main)
    assert tidied == ["task"]


def test_nothing_is_begun_once_main_has_ended(runtime):
    """Timers went on ringing while what was left was cancelled, and what they began nobody ended."""
    begun = []

    async def slow_to_end():
        try:
            await runtime.sleep(FOR_EVER_S)
        finally:
            await runtime.sleep(0.05)

    def begin():
        begun.append(runtime.now_ns())
        runtime.spawn(slow_to_end())
        runtime.call_at(runtime.now_ns() + 1_000_000, begin)

    async def main():
        begin()
        await runtime.sleep(0.01)
        assert begun
        begun.clear()

    runtime.run(main)
    assert begun == []


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP])
def test_a_signal_in_the_middle_of_the_teardown_does_not_cut_it_short(runtime, number):
    """Nor does anything that was spawned work against it."""
    torn_down = []

    async def meddle():
        while True:
            await runtime.sleep(0)
            torn_down.append("meddled")

    async def main():
        runtime.spawn(meddle())
        await runtime._begin_teardown()
        torn_down.clear()
        for step in range(3):
            os.kill(os.getpid(), number)
            await runtime.sleep(0.01)
            torn_down.append(step)

    with pytest.raises(KeyboardInterrupt):
        runtime.run(main)
    assert torn_down == [0, 1, 2]


def test_a_second_ctrl_c_does_not_wait_for_a_teardown_that_hangs(runtime, monkeypatch):
    monkeypatch.setattr(asyncio_runtime, "_GRACE_S", 0.05)
    began = []

    async def main():
        try:
            await runtime.sleep(FOR_EVER_S)
        finally:
            began.append("teardown")
            await runtime._begin_teardown()
            os.kill(os.getpid(), signal.SIGINT)
            await runtime.sleep(FOR_EVER_S)

    async def interrupt():
        os.kill(os.getpid(), signal.SIGINT)

    async def both():
        runtime.spawn(interrupt())
        await main()

    with pytest.raises(Interrupted, match="cut short: `splitbrain heal` removes what is left"):
        runtime.run(both)
    assert began == ["teardown"]


def test_a_second_sigterm_is_no_impatience(runtime, monkeypatch):
    """Whoever stops a service sends one to each of its processes, and then the harness sends one to its runs."""
    monkeypatch.setattr(asyncio_runtime, "_GRACE_S", 0.0)
    torn_down = []

    async def main():
        await runtime._begin_teardown()
        for _ in range(3):
            os.kill(os.getpid(), signal.SIGTERM)
            await runtime.sleep(0.01)
        torn_down.append("whole")

    with pytest.raises(KeyboardInterrupt):
        runtime.run(main)
    assert torn_down == ["whole"]


def test_a_hangup_that_nohup_ignores_stays_ignored(runtime):
    async def main():
        os.kill(os.getpid(), signal.SIGHUP)
        await runtime.sleep(0)
        return "went on"

    before = signal.signal(signal.SIGHUP, signal.SIG_IGN)
    try:
        assert runtime.run(main) == "went on"
        assert signal.getsignal(signal.SIGHUP) is signal.SIG_IGN
    finally:
        signal.signal(signal.SIGHUP, before)


def test_what_was_asked_of_all_nodes_may_end_after_whoever_asked(runtime):
    async def slow(node):
        try:
            await runtime.sleep(FOR_EVER_S)
        finally:
            return node  # noqa: B012 - as a blocking call does, which ends before it lets itself be cancelled

    async def interrupt():
        os.kill(os.getpid(), signal.SIGINT)

    async def main():
        runtime.spawn(interrupt())
        await runtime.on_all(["n1"], slow)

    with pytest.raises(KeyboardInterrupt):
        runtime.run(main)


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT], ids=["SIGTERM", "SIGINT"])
def test_a_signal_cancels_main_once_and_lets_it_tidy_up_whatever_follows(runtime, number):
    tidied = []

    async def main():
        os.kill(os.getpid(), number)
        try:
            await runtime.sleep(FOR_EVER_S)
        finally:
            os.kill(os.getpid(), number)
            await runtime.sleep(0.01)
            tidied.append("main")

    with pytest.raises(KeyboardInterrupt, match=signal.Signals(number).name):
        runtime.run(main)
    assert tidied == ["main"]


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT], ids=["SIGTERM", "SIGINT"])
def test_what_signals_meant_before_they_mean_again(runtime, number):
    def handler(number, frame):
        raise AssertionError

    before = signal.signal(number, handler)
    try:
        runtime.run(lambda: asyncio.sleep(0))
        assert signal.getsignal(number) is handler
    finally:
        signal.signal(number, before)
