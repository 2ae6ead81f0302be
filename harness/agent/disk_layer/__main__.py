"""Run the disk layer's daemon: `python -m splitbrain.harness.agent.disk_layer DATA SOCKET`.

It covers the directory DATA in the current mount namespace, and then listens on SOCKET. Any failure ends the whole
process, so that the harness notices it and does not blame the system under test for its effects.
"""

from __future__ import annotations

import os
import signal
import sys
import threading
import traceback
from collections.abc import Callable
from functools import partial
from pathlib import Path

from .. import layer_rpc
from .daemon import VERBS, Daemon
from .points import VERBS as POINT_VERBS


def _run_or_crash(daemon: Daemon, function: Callable[..., object], /, **arguments: object) -> object:
    try:
        return function(**arguments)
    except BaseException as error:  # noqa: BLE001 - reported, and fatal
        try:
            traceback.print_exc()
            print(f"the disk layer failed: {error!r}", file=sys.stderr, flush=True)
            daemon.prepare_to_crash()
        finally:
            os._exit(1)


def _run_until_stopped(daemon: Daemon, loop: Callable[[], None]) -> None:
    try:
        loop()
    except OSError:
        if not daemon.is_stopped:  # otherwise the unmount has closed the connection to the kernel
            raise


def _fail_on_sigterm() -> None:
    """Wait for SIGTERM, which all threads must have blocked, and raise, so that `prepare_to_crash` runs.

    A signal handler would be unreliable. Python runs it in the main thread, which does not wake up from `accept` if the
    signal arrives just before that call or is delivered to another thread.
    """
    signal.sigwait({signal.SIGTERM})
    raise RuntimeError("received SIGTERM")


def _serve_agent(daemon: Daemon, socket_path: Path) -> None:
    # Each verb is guarded too, because `answer` would turn an OSError into a reply and carry on.
    owners = {**dict.fromkeys(VERBS, daemon), **dict.fromkeys(POINT_VERBS, daemon.points)}
    verbs = {verb: partial(_run_or_crash, daemon, getattr(owner, verb)) for verb, owner in owners.items()}
    with layer_rpc.listen(socket_path) as server:
        while not daemon.is_stopped:
            layer_rpc.answer(server, verbs)
    socket_path.unlink(missing_ok=True)


def main() -> None:
    """Mount, and serve until the verb `stop`."""
    if len(sys.argv) != 3:
        sys.exit("usage: disk_layer DATA SOCKET")
    data, socket_path = (Path(argument).absolute() for argument in sys.argv[1:])
    os.chdir("/")
    try:
        daemon = Daemon(data)
    except OSError as error:
        sys.exit(f"the disk layer cannot cover {data}: {error}")
    signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTERM})  # the threads inherit this
    for loop in (*daemon.list_loops(), _fail_on_sigterm):
        threading.Thread(target=_run_or_crash, args=(daemon, partial(_run_until_stopped, daemon, loop))).start()
    _run_or_crash(daemon, partial(_serve_agent, daemon, socket_path))
    os._exit(0)  # the other threads never end


if __name__ == "__main__":
    main()
