"""Calls to a Docker Engine that is missing or hangs. These tests need no engine."""

from __future__ import annotations

import asyncio
import json
import socket
import threading
from collections.abc import Iterator
from hashlib import sha256
from pathlib import Path
from typing import NoReturn

import pytest

from splitbrain.harness.environments.docker import engine
from splitbrain.harness.environments.docker.engine import DockerEngine
from splitbrain.harness.errors import EnvironmentFailure


@pytest.fixture
def hanging(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Return an engine that accepts connections but never answers."""
    path = tmp_path / "engine.sock"
    with socket.socket(socket.AF_UNIX) as server:
        server.bind(str(path))
        server.listen()
        monkeypatch.setenv("DOCKER_HOST", f"unix://{path}")
        yield


@pytest.mark.integration
def test_a_call_that_hangs_fails_at_its_deadline(hanging: None) -> None:
    with pytest.raises(EnvironmentFailure, match=r"^docker: list: "):
        asyncio.run(DockerEngine().call("list", lambda client: client.containers.list(), deadline_s=0.5))


def test_the_engine_of_the_current_context_is_named(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with socket.socket() as closed:
        closed.bind(("127.0.0.9", 0))
        url = f"tcp://127.0.0.9:{closed.getsockname()[1]}"
        (meta := tmp_path / "contexts" / "meta" / sha256(b"other").hexdigest()).mkdir(parents=True)
        context = {"Name": "other", "Metadata": {}, "Endpoints": {"docker": {"Host": url, "SkipTLSVerify": False}}}
        (meta / "meta.json").write_text(json.dumps(context))
        (tmp_path / "config.json").write_text('{"currentContext": "other"}')
        monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
        for name in ("DOCKER_HOST", "DOCKER_CONTEXT"):
            monkeypatch.delenv(name, raising=False)
        assert engine.machine_address() == "127.0.0.9"
        assert url in str(engine.why_unavailable())


def test_a_call_that_never_returns_does_not_block_its_caller() -> None:
    released = threading.Event()

    class Stuck(DockerEngine):
        def _new_client(self, timeout_s: float) -> NoReturn:
            released.wait(30)
            raise OSError("released")

    with pytest.raises(EnvironmentFailure, match=r"^docker: work: no answer within 0 s$"):
        asyncio.run(Stuck().call("work", lambda client: None, deadline_s=0.05))
    released.set()


def test_a_cancelled_caller_waits_for_its_call() -> None:
    begun, released, ended = threading.Event(), threading.Event(), threading.Event()

    class Slow(DockerEngine):
        def _new_client(self, timeout_s: float) -> NoReturn:
            begun.set()
            released.wait(30)
            ended.set()
            raise OSError("late")

    async def main() -> None:
        call = asyncio.ensure_future(Slow().call("work", lambda client: None, deadline_s=30))
        await asyncio.to_thread(begun.wait, 30)
        call.cancel()
        await asyncio.sleep(0)
        assert not call.done()
        released.set()
        with pytest.raises(asyncio.CancelledError):
            await call
        assert ended.is_set()

    asyncio.run(main())


@pytest.mark.integration
def test_a_hanging_engine_is_reported_in_one_line(hanging: None, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(engine, "scale_to_load", lambda seconds: 1)
    reason = engine.why_unavailable()
    assert reason is not None
    assert reason.startswith("no Docker Engine answers at unix:")
    assert "\n" not in reason


def test_a_missing_engine_is_reported_in_one_line(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("DOCKER_HOST", f"unix://{tmp_path}/nothing.sock")
    reason = engine.why_unavailable()
    assert reason is not None
    assert "(No such file or directory): start an engine, or set DOCKER_HOST" in reason
    assert "\n" not in reason
