"""Describe a command that failed on a node in one line."""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from subprocess import CalledProcessError, CompletedProcess

from splitbrain.harness.escape import short

_MAX_OUTPUT_CHARACTERS = 300


class CommandFailed(CalledProcessError):  # noqa: N818 - its base class has the suffix
    """A `CalledProcessError` whose message names the node and includes the end of the command's output."""

    def __init__(self, node: str, completed: CompletedProcess[str]) -> None:
        super().__init__(completed.returncode, completed.args, completed.stdout, completed.stderr)
        self.node = node

    def __str__(self) -> str:
        return f"{self.node}: {describe_failure(self.cmd, describe_status(self.returncode), self.stdout, self.stderr)}"


def describe_status(status: int) -> str:
    """Describe an exit status, which is -N after signal N."""
    return f"was ended by signal {-status}" if status < 0 else f"exited with status {status}"


def describe_failure(command: Sequence[str], outcome: str, stdout: str, stderr: str) -> str:
    """Return the command, its outcome, and the end of its stderr, or of its stdout if stderr is empty."""
    text = command[2] if len(command) == 3 and list(command[:2]) == ["sh", "-c"] else shlex.join(command)
    output = " ".join((stderr.strip() or stdout.strip())[-_MAX_OUTPUT_CHARACTERS:].split())
    return f"`{short(text)}` {outcome}" + (f": {short(output, 2 * _MAX_OUTPUT_CHARACTERS)}" if output else "")
