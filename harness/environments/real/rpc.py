"""An RPC client for one node's agent: matches replies to requests, enforces deadlines, and reconnects.

Channels block (pipes, the Docker SDK's sockets, paramiko's channels), so each has a reader thread and a writer thread.
Both are daemon threads, because a hung channel must not keep the harness from exiting.
"""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import Awaitable, Callable
from queue import SimpleQueue
from typing import Protocol, TypeVar

import msgspec

from splitbrain.harness.agent.deadline import Deadline, ignore_load, read_load, scale_to_load
from splitbrain.harness.environments.base import Node
from splitbrain.harness.environments.real.tasks import wait_for_result
from splitbrain.harness.errors import EnvironmentFailure

V = TypeVar("V")

_DEADLINE_S = 15.0
"""How long an agent may be silent. One that works on a request is not; see `agent.heartbeat`."""

_INITIAL_BACKOFF_S = 0.5
_RETRY_PERIOD_S = 20.0
"""After this time no new attempt to reach an agent begins, though the last one may take longer."""

_COOLDOWN_S = 30.0
"""How long requests to a lost agent fail immediately. Afterwards they get one attempt, because each may hang."""


class Channel(Protocol):
    """A byte stream to an agent and back. All methods block, and raise OSError when the channel is lost."""

    def send(self, data: bytes) -> None:
        """Send all of the data."""

    def receive(self) -> bytes:
        """Return some bytes; an empty result means the end of the stream."""

    def close(self) -> None:
        """Close the channel, which ends a `receive` in another thread. Safe to call twice."""


Connect = Callable[[], Awaitable[Channel]]


class _Reply(msgspec.Struct):
    id: int
    ok: object = None
    error: str | None = None


class AgentCall(Protocol):
    """A function that sends a request to a node's agent, and returns the reply. It raises `EnvironmentFailure`."""

    def __call__(self, node: Node, verb: str, **arguments: object) -> Awaitable[object]: ...


class AgentLink:
    """A link that sends requests to one agent. If the channel is lost, the next request opens a new channel."""

    def __init__(self, node: Node, connect: Connect, attempts: int) -> None:
        self._node = node
        self._connect = connect
        self._attempts = attempts
        self._cooldown_until_s = 0.0
        self._loss_message = ""
        self._session: _Session | None = None
        self._lock = asyncio.Lock()

    async def call(self, verb: str, arguments: dict[str, object], deadline_s: float = _DEADLINE_S) -> object:
        """Return the agent's reply. Raises `EnvironmentFailure` on an error reply, a timeout or an unreachable agent.

        A request whose reply was lost with the channel is retried, which is safe because every verb is idempotent. A
        timeout closes the channel. Once the retries are exhausted, calls fail immediately for `_COOLDOWN_S`.
        """
        began_s = time.monotonic()
        if began_s < self._cooldown_until_s:
            raise EnvironmentFailure(self._loss_message)
        attempts = 1 if self._loss_message else self._attempts
        for attempt in range(attempts):
            session = None
            try:
                session = await self._ensure_session()
                reply = await session.call(verb, arguments, deadline_s)
            except TimeoutError as error:
                self._discard(session)  # this agent may be hung, so the next request starts a new one
                raise EnvironmentFailure(f"{self._node}: {verb}: {error}") from error
            except (OSError, EnvironmentFailure) as error:
                self._discard(session)
                if attempt == attempts - 1 or time.monotonic() - began_s >= scale_to_load(_RETRY_PERIOD_S):
                    raise self._record_loss(error) from error
                await asyncio.sleep(_INITIAL_BACKOFF_S * 2**attempt)
                continue
            self._loss_message = ""
            if reply.error is not None:
                raise EnvironmentFailure(f"{self._node}: {verb}: {reply.error}")
            return reply.ok
        raise AssertionError("unreachable")

    def _record_loss(self, error: Exception) -> EnvironmentFailure:
        """Start the cooldown, and return the failure that every request gets until it ends."""
        self._loss_message = f"{self._node}: its agent cannot be reached: {error}"
        self._cooldown_until_s = time.monotonic() + _COOLDOWN_S
        return EnvironmentFailure(self._loss_message)

    async def _ensure_session(self) -> _Session:
        """Return the current session, connecting first if there is none or it was lost."""
        async with self._lock:
            if self._session is None or self._session.is_lost:
                self._session = _Session(await self._connect(), asyncio.get_running_loop())
            return self._session

    def _discard(self, session: _Session | None) -> None:
        """Close this session, which a concurrent request may already have replaced."""
        if session is not None:
            session.close()
            self._session = None if self._session is session else self._session

    def close(self) -> None:
        """Close the channel, which ends the agent."""
        self._discard(self._session)


class _Session:
    """One channel with its two threads and the requests that wait for replies on it."""

    def __init__(self, channel: Channel, loop: asyncio.AbstractEventLoop) -> None:
        self.is_lost = False
        self._channel = channel
        self._loop = loop
        self._pending: dict[int, asyncio.Future[_Reply]] = {}
        self._deadlines: set[Deadline] = set()
        self._has_spoken = False
        self._next_id = 0
        self._outgoing: SimpleQueue[bytes | None] = SimpleQueue()
        for target in (self._read_replies, self._write_requests):
            threading.Thread(target=target, name="agent", daemon=True).start()

    async def call(self, verb: str, arguments: dict[str, object], deadline_s: float) -> _Reply:
        """Return the reply. Raises TimeoutError, and OSError when the channel is lost."""
        if self.is_lost:
            raise ConnectionResetError("the channel was lost")
        self._next_id += 1
        request_id = self._next_id
        future: asyncio.Future[_Reply] = self._loop.create_future()
        self._pending[request_id] = future
        self._outgoing.put(msgspec.json.encode({**arguments, "id": request_id, "verb": verb}) + b"\n")
        # An agent has no heartbeat until it has started.
        deadline = Deadline(deadline_s, ignore_load if self._has_spoken else read_load)
        self._deadlines.add(deadline)
        try:
            return await wait_for_result(future, deadline)
        except TimeoutError as error:
            raise TimeoutError(f"no answer within {deadline.missed_s:.0f} s") from error
        finally:
            future.cancel()
            self._deadlines.remove(deadline)
            self._pending.pop(request_id, None)

    def close(self) -> None:
        self._outgoing.put(None)
        self._channel.close()

    def _write_requests(self) -> None:
        """Send queued requests until the session is closed or fails. Runs in its own thread."""
        try:
            while (data := self._outgoing.get()) is not None:
                self._channel.send(data)
        except OSError as error:
            self._call_in_loop(self._fail, error)

    def _read_replies(self) -> None:
        """Pass each reply to the event loop until the channel ends, then fail the session. Runs in its own thread."""
        buffer = bytearray()
        decode = msgspec.json.Decoder(_Reply).decode
        try:
            while data := self._channel.receive():
                self._note_sign_of_life()
                buffer += data
                if b"\n" in data:  # a long reply arrives in many parts, and must not be searched again for each
                    *lines, buffer = buffer.split(b"\n")
                    for line in lines:
                        self._call_in_loop(self._deliver, decode(line))
        except (OSError, msgspec.MsgspecError) as error:
            self._call_in_loop(self._fail, OSError(str(error)))
            return
        reason = buffer.decode(errors="replace").strip() or "the agent has exited"
        self._call_in_loop(self._fail, ConnectionResetError(reason))

    def _note_sign_of_life(self) -> None:
        """Renew the deadlines of all requests: the agent takes them in turn, so each has come closer to its reply."""
        self._has_spoken = True
        for deadline in self._deadlines.copy():  # the event loop's thread changes the set
            deadline.renew()

    def _call_in_loop(self, callback: Callable[[V], None], value: V) -> None:
        """Schedule `callback(value)` on the event loop from another thread. A closed loop marks the session lost."""
        try:
            self._loop.call_soon_threadsafe(callback, value)
        except RuntimeError:  # the loop is closed, so no request is waiting
            self.is_lost = True

    def _deliver(self, reply: _Reply) -> None:
        """Complete the future of the request that the reply answers, if it is still pending."""
        future = self._pending.pop(reply.id, None)
        if future is not None and not future.done():
            future.set_result(reply)

    def _fail(self, error: OSError) -> None:
        """Mark the session as lost, and fail all pending requests with `error`."""
        self.is_lost = True
        waiting = self._pending
        self._pending = {}
        for future in waiting.values():
            if not future.done():
                future.set_exception(error)
