"""Replace `_signal`. No real handler is ever installed: signals come from the harness or from the process itself."""

from __future__ import annotations

import _signal  # type: ignore[import-not-found]
import _thread
import os
from collections.abc import Iterable
from contextlib import suppress
from typing import Any, Final

from . import channel as channel
from . import scheduler
from .patching import refuse_functions, replace_functions

_IGNORED_BY_DEFAULT: Final = (_signal.SIGCHLD, _signal.SIGCONT, _signal.SIGURG, _signal.SIGWINCH)
_FATAL: Final = (_signal.SIGKILL, _signal.SIGSTOP)

_handlers: dict[int, Any] = {_signal.SIGINT: _signal.default_int_handler, _signal.SIGPIPE: _signal.SIG_IGN}
_blocked: set[int] = set()
_pending: set[int] = set()
_wakeup_descriptor = -1
_delivery_count = 0


def deliver(number: int) -> None:
    """Deliver a signal to the process. Its handler runs in the main thread."""
    global _delivery_count
    handler = _get_handler(number)
    if number in _blocked:
        _pending.add(number)
    elif number == _signal.SIGSTOP:
        channel.refuse("it stops itself with SIGSTOP")
    elif callable(handler):
        _delivery_count += 1
        scheduler.main_thread.signal_handlers.append(lambda: handler(number, None))
        if _wakeup_descriptor >= 0:
            with suppress(OSError):
                os.write(_wakeup_descriptor, bytes([number]))
    elif handler == _signal.SIG_DFL and number not in _IGNORED_BY_DEFAULT:
        channel.exit_process(-number)
    scheduler.wake(scheduler.main_thread)


def raise_signal(number: int) -> None:
    """Send a signal to this process from one of its threads."""
    channel.require_node()
    if number:
        deliver(int(number))
        scheduler.run_signal_handlers()


def _get_handler(number: int) -> Any:
    if not 0 < number < _signal.NSIG:
        raise ValueError("signal number out of range")
    return _handlers.get(number, _signal.SIG_DFL)


def _require_main_thread() -> None:
    channel.require_node()
    if scheduler.current is not scheduler.main_thread:
        raise ValueError("signal only works in main thread of the main interpreter")


def _set_handler(number: int, handler: object) -> object:
    _require_main_thread()
    if number in _FATAL:
        raise OSError(22, os.strerror(22))
    previous = _get_handler(number)
    _handlers[number] = handler
    return previous


def _set_wakeup_descriptor(descriptor: int, *, warn_on_full_buffer: bool = True) -> int:
    global _wakeup_descriptor
    _require_main_thread()
    previous = _wakeup_descriptor
    _wakeup_descriptor = descriptor
    return previous


def _set_mask(how: int, numbers: Iterable[int]) -> set[int]:
    """Change the blocked signals. One mask serves all threads."""
    previous = set(_blocked)
    given = set(map(int, numbers)).difference(_FATAL)
    _blocked.clear()
    _blocked.update({_signal.SIG_BLOCK: previous | given, _signal.SIG_UNBLOCK: previous - given}.get(how, given))
    for number in sorted(_pending - _blocked):
        _pending.remove(number)
        raise_signal(number)
    return previous


def _pause() -> None:
    count = _delivery_count
    while count == _delivery_count:
        scheduler.block()


def _wait_for_signal(numbers: Iterable[int]) -> int:
    wanted = set(numbers)
    _require_main_thread()
    previous = _set_mask(_signal.SIG_BLOCK, wanted)
    while not (arrived := _pending & wanted):
        scheduler.block()
    number = min(arrived)
    _pending.remove(number)
    _set_mask(_signal.SIG_SETMASK, previous)
    return number


def install() -> None:
    replacements = {
        "signal": _set_handler,
        "getsignal": _get_handler,
        "set_wakeup_fd": _set_wakeup_descriptor,
        "siginterrupt": lambda number, flag: None,
        "raise_signal": raise_signal,
        "pthread_kill": lambda thread, number: raise_signal(number),
        "pthread_sigmask": _set_mask,
        "sigpending": _pending.copy,
        "pause": _pause,
        "sigwait": _wait_for_signal,
    }
    replace_functions(_signal, replacements)
    replace_functions(_thread, {"interrupt_main": lambda number=_signal.SIGINT: raise_signal(number)})
    refuse_functions(_signal, "alarm setitimer", "it sets a timer that sends a signal")
    scheduler.input_handlers["signal"] = deliver
