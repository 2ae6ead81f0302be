"""Run the launcher's daemon for one node. `DIRECTORY/launch PROGRAM ARGUMENTS...` then starts a program under it."""

from __future__ import annotations

import argparse
import os
import resource
import signal
import sys
import threading
import traceback
from pathlib import Path

from .daemon import Daemon, Options
from .seccomp import WAKE_SIGNAL


def _exit_with_traceback(failure: threading.ExceptHookArgs) -> None:
    """End the daemon if any thread fails. A call would otherwise stay unanswered, and the node be blamed for it."""
    try:
        traceback.print_exception(failure.exc_value)
        sys.stderr.flush()
    finally:
        os._exit(1)


def main() -> None:
    """Parse the command line and serve."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("directory", type=Path, help="where to create the launcher and the sockets")
    parser.add_argument("--clock", choices=("wall", "monotonic"), help="skew the wall clocks, or also the monotonic")
    parser.add_argument("--disk-socket", type=Path, help="report sync and syncfs to the disk layer at this socket")
    parser.add_argument(
        "--share-mount",
        type=Path,
        nargs=2,
        action="append",
        default=[],
        metavar=("SOURCE", "TARGET"),
        help="mount SOURCE at TARGET for each launched program",
    )
    parser.add_argument("--any-user", action="store_true", help="let every user launch programs")
    parser.add_argument("--as-init", action="store_true", help="show each container's first program as its /proc/1")
    options = Options(**vars(parser.parse_args()))
    threading.excepthook = _exit_with_traceback
    signal.signal(WAKE_SIGNAL, lambda *_: None)
    _, max_descriptors = resource.getrlimit(resource.RLIMIT_NOFILE)  # each living launch needs one
    resource.setrlimit(resource.RLIMIT_NOFILE, (max_descriptors, max_descriptors))
    Daemon(options).serve()
    os._exit(0)  # An orderly exit would close the listeners under the threads that still serve them.


if __name__ == "__main__":
    main()
