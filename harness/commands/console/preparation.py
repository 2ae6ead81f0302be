"""Prepare this process for a run: clean up after killed runs, and enter a private namespace if needed."""

from __future__ import annotations

import os
import signal
import sys

from click.exceptions import Abort, Exit

from splitbrain.harness.cleanup.heal import heal
from splitbrain.harness.cleanup.undo_log import state_directory
from splitbrain.harness.commands.console.output import Terminal
from splitbrain.harness.environments.local import namespaces
from splitbrain.harness.errors import INTERRUPTED, InterruptedElsewhere


def clean_up_dead_runs(terminal: Terminal) -> None:
    """Clean up after runs that were killed. Inside a namespace, the parent process has already cleaned up."""
    if not namespaces.is_inside():
        heal(terminal.say)


def enter_namespace(environment: str) -> None:
    """Continue in a new process with a private namespace, if the environment needs one and this process has none.

    The original process then only waits for the new process, and exits with the same code.
    """
    if environment == "local" and not namespaces.is_inside():
        command = [sys.executable, "-P", "-m", "splitbrain", *sys.argv[1:], "--env", environment]
        # Inside the namespace the user is root, whose home directory may differ.
        os.environ["SPLITBRAIN_STATE"] = str(state_directory())
        if (code := namespaces.enter(command)) is None:
            return
        if code in _KILLED_EXIT_CODES:  # a forwarded signal arrived before the child had installed its handlers
            raise Abort
        if code == INTERRUPTED:
            raise InterruptedElsewhere
        raise Exit(code)


_KILLED_EXIT_CODES = (128 + signal.SIGTERM, 128 + signal.SIGHUP)
