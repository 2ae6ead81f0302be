"""Count the crash points that a node comes to, and hold it at one until the harness has crashed it.

A point is the moment after a labelled call (`labels`) and, for a sync, also the moment before it. While a node is held,
that call gets no answer and all later changes wait, so the crash need not be quick. To the node, the disk is just slow.

A node can also be held before a call that needs space, so that an error hits exactly that call. For a crash, this is
the same as the previous point. So it is not counted, and only a pattern that spells it out matches it: `before write`.
"""

from __future__ import annotations

import errno
import threading
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field
from functools import partial
from typing import NamedTuple

from ..holds import MAX_HOLD_S, MAX_POINTS, Watch, count_context
from ..measurements import HELD, KILLED, RELEASED
from . import protocol
from .connection import Connection, Handler, Request
from .contexts import Contexts
from .inodes import format_path
from .labels import OPERATIONS, Labeller
from .protocol import Opcode
from .sync import is_being_killed

VERBS = (
    "watch_points",
    "claim_point",
    "find_hold_state",
    "release_point",
    "note_kill",
    "count_points",
    "count_contexts",
    "has_viewer_written",
)

_KILL_POLL_S = 0.005
_NEED_SPACE = (Opcode.WRITE, Opcode.CREATE, Opcode.FALLOCATE)


class _Call(NamedTuple):
    """A call that waits for its answer. `abandon` answers it without any further effect on the disk."""

    thread_id: int
    resume: Callable[[], None]
    abandon: Callable[[], None]


@dataclass
class _Hold:
    point: str
    context: str
    path: bytes
    deadline: float
    state: str = HELD
    calls: list[_Call] = field(default_factory=list)


class CrashPoints:
    """The verbs and `run_timers` take the daemon's lock themselves."""

    def __init__(self, labeller: Labeller, connection: Connection, lock: threading.Lock) -> None:
        self._labeller = labeller
        self._connection = connection
        self._has_hold = threading.Condition(lock)
        self._counts: Counter[str] = Counter()
        self._contexts = Contexts()
        self._context_counts: defaultdict[str, Counter[str]] = defaultdict(Counter)
        self._watch: Watch | None = None
        self._passed: defaultdict[str, Counter[str]] = defaultdict(Counter)
        self._hold: _Hold | None = None
        self._claimed: _Hold | None = None
        self.is_skipping = False
        self.has_viewers = False
        """Whether other containers mount the layer. Their calls are no points of the node."""
        self._has_viewer_written = False

    @property
    def is_holding(self) -> bool:
        return self._hold is not None

    def intercept(self, handlers: Mapping[int, Handler]) -> dict[int, Handler]:
        """Return the handlers, with those that change the disk passing the points."""
        return {**handlers, **{opcode: partial(self._handle, opcode, handlers[opcode]) for opcode in OPERATIONS}}

    # -- verbs

    def watch_points(
        self,
        pattern: str | None,
        skipped: Collection[str] = (),
        context: str | None = None,
        skipped_contexts: Mapping[str, Collection[str]] | None = None,
        within: str | None = None,
    ) -> dict[str, list[str]]:
        """Hold the node at the next point that matches and is not skipped. The watch survives restarts.

        The call's context must match the pattern `context` too, and not be among the point's `skipped_contexts`.
        With None, stop watching, and return the points that the node has come to meanwhile, with their contexts.
        """
        with self._has_hold:
            self._watch = None
            if pattern is not None:
                self._watch = Watch.compile(pattern, skipped, context, skipped_contexts, within)
            if self._hold is not self._claimed:
                self._end_hold(RELEASED)
            if pattern is not None:
                self._passed.clear()
            return {point: list(counts) for point, counts in self._passed.items() if not self._labeller.is_probe(point)}

    def claim_point(self) -> dict[str, str] | None:
        """Return the point at which the node is held, with the real path, and end the watch. None if it is not held."""
        with self._has_hold:
            if (hold := self._hold) is None or (hold is self._claimed and self._watch is not None):
                return None
            self._watch = None
            self._claimed = hold
            return {"name": hold.point, "context": hold.context, "path": format_path(hold.path) or "."}

    def find_hold_state(self) -> str:
        """Return the state of the hold that was claimed last."""
        with self._has_hold:
            return self._claimed.state if self._claimed else RELEASED

    def release_point(self) -> None:
        """Let the node continue from the point that was claimed, if it is still there."""
        with self._has_hold:
            if self._hold is self._claimed:
                self._end_hold(RELEASED)

    def note_kill(self) -> None:
        """End any hold, because the node or one of its roles has been killed."""
        with self._has_hold:
            self._labeller.forget_operations()
            self._contexts = Contexts()
            self._abandon_killed()
            self._end_hold(KILLED)

    def count_points(self, reset: bool = False) -> dict[str, int]:
        """Return how often the node has come to each point."""
        with self._has_hold:
            if reset:
                self._counts.clear()
                self._context_counts.clear()
            return {point: count for point, count in self._counts.items() if not self._labeller.is_probe(point)}

    def count_contexts(self) -> dict[str, dict[str, int]]:
        """Return how often the node has come to each point in each context."""
        with self._has_hold:
            is_probe = self._labeller.is_probe
            return {point: dict(counts) for point, counts in self._context_counts.items() if not is_probe(point)}

    def has_viewer_written(self) -> bool:
        """Return whether another container has changed the disk."""
        return self._has_viewer_written

    def run_timers(self) -> None:
        """End each hold at its deadline, and answer the calls of killed threads, which could not exit otherwise."""
        with self._has_hold:
            while True:
                self._abandon_killed()
                if self._hold is not None and time.monotonic() > self._hold.deadline:
                    self._end_hold(RELEASED)
                self._has_hold.wait(None if self._hold is None else _KILL_POLL_S)

    # -- calls

    def _handle(self, opcode: int, handler: Handler, request: Request) -> bytes | None:
        if opcode == Opcode.WRITE and request.unpack(protocol.WRITE_IN)[2] & protocol.WRITE_CACHE:
            return handler(request)  # the kernel writes back a mapping, and no thread of the node waits for that
        if opcode == Opcode.SETATTR and not request.unpack(protocol.SETATTR_IN)[0] & protocol.SET_SIZE:
            return handler(request)
        if self.has_viewers and request.pid == 0:  # it is outside the node's pid namespace
            self._has_viewer_written = True
            return handler(request)
        if self._hold is not None:
            self._postpone(partial(self._handle, opcode, handler), request)
            return None
        if (labelled := self._labeller.label(opcode, request)) is None:
            return handler(request)
        label, path = labelled
        # The calls that are skipped are the harness's own, which must not become the context of the node's.
        context = "" if self.is_skipping else self._contexts.advance(request.pid, label, path)
        if self._is_held_before(opcode, f"before {label}", context, path):
            self._postpone(handler, request)
            return None
        body = handler(request)
        if opcode == Opcode.CREATE:
            self._labeller.note_creation(request)
        if body is None:  # a fault delays this sync
            return None
        if not self._reach(f"after {label}", context, path):
            return body
        # Even a killed thread gets the real answer, or the kernel's cache would not match the disk.
        reply = partial(self._connection.reply, request.unique, body)
        self._add_call(_Call(request.pid, reply, reply))
        return None

    def _is_held_before(self, opcode: int, point: str, context: str, path: bytes) -> bool:
        if opcode in (Opcode.FSYNC, Opcode.FSYNCDIR):
            return self._reach(point, context, path)
        is_named = self._watch is not None and f"before {OPERATIONS[opcode]}" in self._watch.pattern.pattern
        if self.is_skipping or not is_named or opcode not in _NEED_SPACE:
            return False
        return self._hold_if_watched(point, context, path)

    def _reach(self, point: str, context: str, path: bytes) -> bool:
        """Count the point, and return whether a hold begins there."""
        if self.is_skipping or (len(self._counts) >= MAX_POINTS and point not in self._counts):
            return False
        self._counts[point] += 1
        count_context(self._context_counts[point], context)
        if self._watch is not None:
            count_context(self._passed[point], context)
        return self._hold_if_watched(point, context, path)

    def _hold_if_watched(self, point: str, context: str, path: bytes) -> bool:
        if self._watch is None or not self._watch.matches(point, context):
            return False
        self._hold = _Hold(point, context, path, time.monotonic() + MAX_HOLD_S)
        self._has_hold.notify()
        return True

    def _postpone(self, handler: Handler, request: Request) -> None:
        """Keep the call for later. To wait here would block the one thread that serves all calls."""
        resume = partial(self._connection.answer, handler, request.copy())
        self._add_call(_Call(request.pid, resume, partial(self._connection.reply, request.unique, error=errno.EINTR)))

    def _add_call(self, call: _Call) -> None:
        assert self._hold is not None
        self._hold.calls.append(call)

    def _abandon_killed(self) -> None:
        calls = self._hold.calls if self._hold else []
        for call in [call for call in calls if is_being_killed(call.thread_id)]:
            calls.remove(call)
            call.abandon()

    def _end_hold(self, state: str) -> None:
        hold = self._hold
        self._hold = None
        if hold is not None:
            hold.state = state
            for call in hold.calls:
                call.resume()
