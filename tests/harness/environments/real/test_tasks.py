"""Concurrent calls, blocking calls and programs, all with deadlines."""

from __future__ import annotations

import asyncio
import gc
import threading
from pathlib import Path

import pytest

from splitbrain.harness.environments.real.tasks import gather_all, run_in_thread, run_program
from splitbrain.harness.errors import EnvironmentFailure
from support.processes.waiting import eventually


def alive(pid: int) -> bool:
    return Path(f"/proc/{pid}").exists()


def test_all_calls_finish_before_a_failure_is_raised() -> None:
    finished: list[str] = []

    async def call(name: str, seconds: float, fails: bool) -> str:
        await asyncio.sleep(seconds)
        finished.append(name)
        if fails:
            raise EnvironmentFailure(name)
        return name

    async def main() -> None:
        assert await gather_all([call("a", 0, False), call("b", 0, False)]) == ["a", "b"]
        with pytest.raises(EnvironmentFailure, match=r"^quick$"):
            await gather_all([call("quick", 0, True), call("slow", 0.05, False)])

    asyncio.run(main())
    assert finished == ["a", "b", "quick", "slow"]


def test_a_blocking_call_returns_its_result_or_raises_its_exception() -> None:
    assert asyncio.run(run_in_thread("test", lambda: 7, 30)) == 7
    with pytest.raises(ZeroDivisionError):
        asyncio.run(run_in_thread("test", lambda: 1 // 0, 30))


def test_a_blocking_call_that_fails_after_its_deadline_logs_nothing(caplog: pytest.LogCaptureFixture) -> None:
    late = threading.Event()
    gc.collect()  # other tests leave tasks behind, about which asyncio complains when they are collected
    caplog.clear()

    def fail() -> None:
        late.wait(30)
        raise OSError("nobody waits for this any more")

    async def main() -> None:
        with pytest.raises(TimeoutError):
            await run_in_thread("fails late", fail, 0.05)
        (caller,) = (thread for thread in threading.enumerate() if thread.name == "fails late")
        late.set()
        await asyncio.to_thread(caller.join, 30)
        assert not caller.is_alive()
        await asyncio.sleep(0)
        gc.collect()

    asyncio.run(main())
    assert [record.getMessage() for record in caplog.records] == []


def test_a_program_gets_its_input_and_returns_its_output() -> None:
    assert asyncio.run(run_program("sh", "-c", "cat; echo error >&2", stdin="input\n", deadline_s=30)) == "input\nerror"


def test_a_failed_program_is_reported_with_its_last_line() -> None:
    with pytest.raises(EnvironmentFailure, match=r"^sh failed: the reason$"):
        asyncio.run(run_program("sh", "-c", "echo chatter; echo the reason; exit 3", deadline_s=30))


def test_a_missing_program_is_a_failure() -> None:
    with pytest.raises(EnvironmentFailure, match=r"^cannot run no-such-program: "):
        asyncio.run(run_program("no-such-program", deadline_s=30))


@pytest.mark.integration
def test_a_missed_deadline_kills_the_program_and_its_children(tmp_path: Path) -> None:
    script = f"sleep 600 & echo $! >{tmp_path}/child; wait"
    with pytest.raises(EnvironmentFailure, match=r"^sh did not finish within 1 s$"):
        asyncio.run(run_program("sh", "-c", script, deadline_s=1))
    child = int((tmp_path / "child").read_text())
    eventually("its new parent has reaped it", lambda: not alive(child), 30)
