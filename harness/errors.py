"""The exit codes of all commands, and the exceptions that end a command without a verdict.

The entry point turns each exception into one line and an exit code. `splitbrain replay --bisect` alone uses the codes
of `git bisect run`.
"""

import sys

VALID, INVALID, UNKNOWN = VERDICTS = (0, 1, 2)
"""The same as `Verdict.exit_code`, without loading a checker."""
BAD_INPUT = 254
CRASH = 255
INTERRUPTED = 130
PIPE_CLOSED = 141
"""What a shell reports for SIGPIPE: the output was closed before there was a verdict."""

LEGEND = (
    f"{VALID} valid, {INVALID} invalid, {UNKNOWN} unknown, {BAD_INPUT} bad arguments or input, {CRASH} crash, "
    f"{INTERRUPTED} interrupted, {PIPE_CLOSED} output closed before there was a verdict"
)

HEAL_HINT = "`splitbrain heal` removes what is left"
"""The advice to print when something could not be stopped or removed."""

OUT_OF_MEMORY = "out of memory"

_OUT_OF_MEMORY_MESSAGES = (
    "MemoryError",
    "Cannot allocate memory",
    "cannot allocate",
    "bad_alloc",
    "failed to map segment",
)


class UsageError(Exception):
    """An error for bad input.

    The message is one line that says what is wrong and what would be right. Exit code 254.
    """


class EnvironmentFailure(Exception):  # noqa: N818 - a failure of the environment, not of its user
    """The environment broke (the engine died, a command failed, a deadline passed), so there is no verdict."""


class Interrupted(Exception):  # noqa: N818 - by a signal, not by an error
    """A signal ended a command before everything it had started was stopped; the message says what is left."""


class InterruptedElsewhere(Exception):  # noqa: N818 - by a signal, not by an error
    """A signal ended the process that did the work, which has reported it already."""


def needs_linux() -> str | None:
    """Return why real nodes and most commands cannot run on this platform; None on Linux."""
    return None if sys.platform == "linux" else f"needs Linux, and this platform is {sys.platform}"


_EXTRAS = {"docker": "docker", "paramiko": "ssh", "distributed": "scale", "hypothesis": "test", "greenlet": "sim"}
_EXTRAS |= dict.fromkeys(("kazoo", "nats"), "databases")
_EXTRAS |= dict.fromkeys(("jinja2", "matplotlib", "starlette", "uvicorn"), "report")


def missing_package(error: ImportError) -> str | None:
    """Return which optional package is missing and how to get it; None if the error is about something else."""
    package = (error.name or "").partition(".")[0]
    extra = _EXTRAS.get(package)
    return extra and f"the Python package {package} is missing: install splitbrain with its extra [{extra}]"


def is_out_of_memory(text: str) -> bool:
    """Return whether a traceback, or the end of a process's output, shows that it ran out of memory."""
    return any(message in text for message in _OUT_OF_MEMORY_MESSAGES)
