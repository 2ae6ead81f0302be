"""Replace `select`, `poll` and `epoll`.

Pipes and eventfds stay real. Only this process uses them, so polling them without a timeout is deterministic.
"""

from __future__ import annotations

import ctypes
import errno
import os
import select
import stat
import struct
from collections.abc import Callable, Iterable, Mapping
from select import POLLERR, POLLHUP, POLLIN, POLLNVAL, POLLOUT, POLLPRI
from typing import Any, Final, Self

from . import channel as channel
from . import endpoints, scheduler
from .endpoints import build_error, descriptors

_ALWAYS_REPORTED: Final = POLLERR | POLLHUP | POLLNVAL
_DEFAULT_MASK: Final = POLLIN | POLLPRI | POLLOUT

_POLL_REQUEST: Final = struct.Struct("iHH")

_call_poll = ctypes.PyDLL(None).poll
_poll_request = ctypes.create_string_buffer(_POLL_REQUEST.size)
_real_waits: dict[scheduler.Thread, Mapping[int, int]] = {}
"""The threads that wait for a real descriptor. C code may write to it, so it is checked before a step ends."""


def to_descriptor(file: Any) -> int:
    if not isinstance(file, int) and not hasattr(file, "fileno"):
        raise TypeError("argument must be an int, or have a fileno() method.")
    descriptor: int = file if isinstance(file, int) else file.fileno()
    if descriptor < 0:
        raise ValueError(f"file descriptor cannot be a negative integer ({descriptor})")
    return descriptor


def _find_ready(masks: Mapping[int, int]) -> list[tuple[int, int]]:
    ready = []
    for descriptor, mask in masks.items():
        if (target := descriptors.get(descriptor)) is None:
            events = _poll_for_real(descriptor, mask)
        else:
            events = target.poll_events() & (mask | _ALWAYS_REPORTED)
        if events:
            ready.append((descriptor, events))
    return ready


def _poll_for_real(descriptor: int, mask: int) -> int:
    """Return the events of a real descriptor. The `poll` of CPython would also read the clock, which is slow in C."""
    _POLL_REQUEST.pack_into(_poll_request, 0, descriptor, mask & 0xFFFF, 0)
    _call_poll(_poll_request, 1, 0)
    events: int = _POLL_REQUEST.unpack(_poll_request)[2]
    return events


def is_readable(descriptor: int) -> bool:
    return bool(_find_ready({descriptor: POLLIN}))


def wait_until_ready(get_masks: Callable[[], Mapping[int, int]], timeout_s: float | None) -> list[tuple[int, int]]:
    """Return the descriptors that have one of their events, with these events; an empty list after the timeout."""
    deadline_ns = scheduler.compute_deadline(timeout_s)
    thread = scheduler.current
    scheduler.count_busy_work(scheduler.POLL_COST)
    scheduler.preempt()
    while True:
        masks = get_masks()
        ready = _find_ready(masks)
        if ready or scheduler.has_passed(deadline_ns):
            return ready
        if not masks.keys() <= descriptors.keys():
            _real_waits[thread] = masks
        try:
            scheduler.wait_in(endpoints.pollers, deadline_ns)
        finally:
            _real_waits.pop(thread, None)


def _check_real_waits() -> None:
    for thread, masks in _real_waits.items():
        if _find_ready(masks):
            scheduler.wake(thread)


class Poll:
    """What `select.poll` returns."""

    def __init__(self) -> None:
        self._masks: dict[int, int] = {}

    def register(self, file: object, eventmask: int = _DEFAULT_MASK) -> None:
        self._masks[to_descriptor(file)] = eventmask

    def modify(self, file: object, eventmask: int) -> None:
        if to_descriptor(file) not in self._masks:
            raise build_error(errno.ENOENT)
        self.register(file, eventmask)

    def unregister(self, file: object) -> None:
        del self._masks[to_descriptor(file)]

    def poll(self, timeout: float | None = None) -> list[tuple[int, int]]:
        masks = dict(self._masks)
        return wait_until_ready(lambda: masks, None if timeout is None or timeout < 0 else timeout / 1000)


class Epoll:
    """A level-triggered `select.epoll`. A descriptor is unregistered when it is closed."""

    def __init__(self, sizehint: int = -1, flags: int = 0) -> None:
        self.references = 0
        self._masks: dict[int, int] = {}
        """The events that each armed descriptor waits for."""
        self._targets: dict[int, object] = {}
        """What each registered descriptor referred to when it was registered; None for a real one."""
        self._descriptor = endpoints.open_descriptor(self)

    def poll_events(self) -> int:
        return POLLIN if _find_ready(self._get_masks()) else 0

    def release(self) -> None:
        self._descriptor = -1

    @property
    def closed(self) -> bool:
        return self._descriptor < 0

    def fileno(self) -> int:
        if self.closed:
            raise ValueError("I/O operation on closed epoll object")
        return self._descriptor

    def close(self) -> None:
        if not self.closed:
            endpoints.close_descriptor(self._descriptor)
            self.release()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    def register(self, fd: object, eventmask: int = _DEFAULT_MASK) -> None:
        self._set_mask(self._check(fd, is_registered=False), eventmask)

    def modify(self, fd: object, eventmask: int) -> None:
        self._set_mask(self._check(fd, is_registered=True), eventmask)

    def unregister(self, fd: object) -> None:
        descriptor = self._check(fd, is_registered=True)
        self._forget(descriptor)

    def poll(self, timeout: float | None = None, maxevents: int = -1) -> list[tuple[int, int]]:
        self.fileno()
        if maxevents == 0 or maxevents < -1:
            raise ValueError(f"maxevents must be greater than 0, got {maxevents}")
        ready = wait_until_ready(self._get_masks, None if timeout is None or timeout < 0 else timeout)
        ready = ready if maxevents == -1 else ready[:maxevents]
        for descriptor, events in ready:  # reported descriptors go last, so that none is starved
            mask = self._masks.pop(descriptor)
            if events & POLLNVAL:
                del self._targets[descriptor]
            elif not mask & select.EPOLLONESHOT:
                self._masks[descriptor] = mask
        return [(descriptor, events) for descriptor, events in ready if not events & POLLNVAL]

    def _get_masks(self) -> dict[int, int]:
        for descriptor in [key for key, target in self._targets.items() if descriptors.get(key) is not target]:
            self._forget(descriptor)
        return self._masks

    def _forget(self, descriptor: int) -> None:
        self._masks.pop(descriptor, None)
        del self._targets[descriptor]

    def _check(self, file: object, is_registered: bool) -> int:
        """Return the file's descriptor. Raises OSError unless it can be polled and is registered as expected."""
        self.fileno()
        if (descriptor := to_descriptor(file)) not in descriptors and stat.S_ISREG(os.fstat(descriptor).st_mode):
            raise build_error(errno.EPERM)
        is_known = descriptor in self._targets and self._targets[descriptor] is descriptors.get(descriptor)
        if is_known != is_registered:
            raise build_error(errno.ENOENT if is_registered else errno.EEXIST)
        return descriptor

    def _set_mask(self, descriptor: int, mask: int) -> None:
        if mask & select.EPOLLET:
            channel.refuse("it uses edge-triggered epoll")
        self._masks[descriptor] = mask
        self._targets[descriptor] = descriptors.get(descriptor)
        for thread in endpoints.pollers:
            scheduler.wake(thread)


def _select(
    readers: Iterable[Any], writers: Iterable[Any], others: Iterable[Any], timeout_s: float | None = None
) -> tuple[list[Any], ...]:
    if timeout_s is not None and timeout_s < 0:
        raise ValueError("timeout must be non-negative")
    groups = [{to_descriptor(file): file for file in files} for files in (readers, writers, others)]
    masks = dict.fromkeys(groups[2], 0) | dict.fromkeys(groups[0], POLLIN)
    masks |= {descriptor: masks.get(descriptor, 0) | POLLOUT for descriptor in groups[1]}
    if any(events & POLLNVAL for _, events in _find_ready(masks)):
        raise build_error(errno.EBADF)
    ready = dict(wait_until_ready(lambda: {key: mask for key, mask in masks.items() if mask}, timeout_s))
    return tuple(
        [file for descriptor, file in group.items() if ready.get(descriptor, 0) & events]
        for group, events in zip(groups, (POLLIN | _ALWAYS_REPORTED, POLLOUT | POLLERR, POLLPRI), strict=True)
    )


def install() -> None:
    vars(select).update(select=staticmethod(_select), poll=Poll, epoll=Epoll)
    scheduler.idle_checks.append(_check_real_waits)
