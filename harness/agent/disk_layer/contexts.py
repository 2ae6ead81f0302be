"""Tell apart the calls that have the same label, and therefore the same crash points.

The *context* of a call is the point that its thread passed last. Other threads do not count, since their calls fall in
between by chance. If a thread treats several files alike, one after the other, the context also counts the repeats:

    call            context
    unlink part.1   after sync log (write)
    unlink part.2   after unlink part.#
    unlink part.3   after unlink part.#, repeat 1
"""

from __future__ import annotations

from collections import OrderedDict
from dataclasses import dataclass, field, replace

START = "start"
"""The context of a node's first call."""

_REPEAT_PERIOD = 6
"""Repeats are counted modulo this. An endless series of files then has few contexts, and each of them comes again."""

_MAX_THREADS = 256
"""A program may start a thread for each request, so only the most recent ones are remembered."""

_Transition = tuple[str, str]
"""A point, and the label of the call that followed it."""


@dataclass(slots=True)
class _Thread:
    """What a thread did last.

    `current` has the repeats of the calls on `path`, `previous` the repeats on the file before.
    """

    point: str = START
    path: bytes | None = None
    current: dict[_Transition, int] = field(default_factory=dict)
    previous: dict[_Transition, int] = field(default_factory=dict)

    def advance(self, label: str, path: bytes) -> str:
        """Note a call, and return its context."""
        operation = label.partition(" ")[0]
        if path != self.path and operation != "syncdir":  # the sync of a directory belongs to the change before it
            self.path = path
            self.previous = self.current
            self.current = {}
        if operation in ("rename", "unlink", "rmdir"):
            self.path = None  # the next file with this name is another one

        repeats = self._count_repeats((self.point, label))
        context = f"{self.point}, repeat {repeats}" if repeats else self.point
        self.point = f"after {label}"
        return context

    def _count_repeats(self, transition: _Transition) -> int:
        if transition in self.current:  # the appends to a log are alike, whichever segment they go to
            return 0
        repeats = (self.previous.get(transition, -1) + 1) % _REPEAT_PERIOD
        self.current[transition] = repeats
        return repeats


class Contexts:
    """The contexts of a node's threads, which are followed from its start."""

    def __init__(self) -> None:
        self._threads: OrderedDict[int, _Thread] = OrderedDict()
        self._latest = _Thread()

    def advance(self, thread_id: int, label: str, path: bytes) -> str:
        """Note a call, and return its context."""
        thread = self._threads.pop(thread_id, None)
        if thread is None:
            # It continues where the node left off, since a script starts a process for each command.
            thread = replace(self._latest, current=dict(self._latest.current))
        self._threads[thread_id] = thread
        self._latest = thread
        if len(self._threads) > _MAX_THREADS:
            self._threads.popitem(last=False)
        return thread.advance(label, path)
