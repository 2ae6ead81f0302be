"""The client protocol, and the results and exceptions of client calls."""

from __future__ import annotations

import os
import re
import shlex
import shutil
from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple, Protocol, runtime_checkable

import msgspec

from splitbrain.checkers.history import NEMESIS, Event
from splitbrain.harness.errors import UsageError
from splitbrain.harness.safety.escape import short


class Definite(Exception):  # noqa: N818 - an outcome, not a malfunction
    """The exception that a client raises if the operation certainly did not take effect.

    The message is a short error code, such as the code that the system under test returned.
    """


class Indefinite(Exception):  # noqa: N818
    """The exception that a client raises if the outcome is indeterminate.

    The operation may have taken effect, may do so later, or may never do so.
    """


def is_listed_as_definite(error: BaseException, definite: Iterable[type[BaseException]]) -> bool:
    """Return whether the user's list of exceptions says that the operation did not take effect.

    A timeout proves nothing, although `TimeoutError` is an `OSError`. Only a listed subclass of it counts.
    """
    is_timeout = isinstance(error, TimeoutError)
    return any(isinstance(error, cls) and not (is_timeout and issubclass(TimeoutError, cls)) for cls in definite)


ANSWERS = frozenset({"mismatch", "refused"})
"""The error codes that are regular replies of the system, so that the operation counts as tested."""


def is_answer(event: Event) -> bool:
    """Return whether the event is a reply from the system to a client: a success, or one of `ANSWERS`."""
    return event.process != NEMESIS and (event.type == "ok" or event.error in ANSWERS)


def is_timeout_error(error: object) -> bool:
    """Return whether an error reads like a timeout, be it ours or one in the words of a client library."""
    return re.search("timed out|timeout|deadline", str(error), re.IGNORECASE) is not None


COUNTED = "counted"
"""The kind of version that is the number of updates of the register."""
GROWING = "growing"
"""The kind of version that is any number that grows with each update."""


class Versioned(NamedTuple):
    """A value with the version of its register, which grows with each update.

    Histories with versions reveal far more violations than histories with bare values.

    The version of a key may begin again after the key has been deleted with `erase`.
    """

    value: object
    version: int | None


class Mismatch(msgspec.Struct, frozen=True):
    """What a client returns for a compare-and-set that failed because the register held `actual`, at `version`."""

    actual: object
    version: int | None = None


def is_mismatch(reply: object) -> bool:
    """Return whether the reply to a compare-and-set says that the register held another value."""
    if isinstance(reply, Versioned):
        return reply.value is False
    return reply is False or isinstance(reply, Mismatch)


class Blocking(msgspec.Struct, frozen=True):
    """The client methods that blocked their event loop, each with the longest time in seconds.

    `apart` means that each client got its own loop. Otherwise the clients effectively ran one at a time.
    """

    methods: Mapping[str, float] = {}
    apart: bool = False


class Client(Protocol):
    """The client of one process. It is opened once, and makes one call at a time."""

    async def open(self) -> None:
        """Open the client. Raises `Definite` if that fails."""

    async def call(self, operation: str, *arguments: object) -> object:
        """Return the result of an operation, such as `read`. Raises `Definite` or `Indefinite` if it fails.

        A mistake in the adapter may raise `UsageError` or `BrokenClients` instead.
        """

    def close(self) -> None:
        """Close at once; safe to call twice."""


@runtime_checkable
class HasOptionalMethods(Protocol):
    async def has_method(self, name: str) -> bool:
        """Return whether the open client offers the operation."""


class ClientCommand(msgspec.Struct, frozen=True):
    """A client that is a program: on this machine, in `directory`, or else inside a `service` of a Compose project."""

    words: tuple[str, ...]
    directory: str | None = None
    service: str | None = None

    def __str__(self) -> str:
        return f"`{short(shlex.join(self.words))}`" + (f" in {self.service}" if self.service else "")

    def require_program(self) -> None:
        """Raise `UsageError` if the program is to run on this machine, which does not have it."""
        program = self.words[0]
        path = os.path.abspath(os.path.join(self.directory or "", program))
        if self.service is None and not shutil.which(path if "/" in program else program):
            problem = f"{path} is not an executable file; build it first" if "/" in program else "it is not on PATH"
            raise UsageError(f"the client {self} cannot be started: {problem}")


def split_command(command: str | Sequence[object]) -> tuple[str, ...]:
    """Return the words of a command. A string is split as a shell would, but not expanded. Raises `UsageError`."""
    try:
        words = tuple(shlex.split(command) if isinstance(command, str) else map(str, command))
    except ValueError:
        words = ()
    if not words or not words[0] or not "".join(words).isprintable():
        raise UsageError(f"{short(repr(command))}: must be a program with its arguments, on one line")
    return words
