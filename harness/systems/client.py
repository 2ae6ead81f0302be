"""The contract of a client, and the outcomes of its calls."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple, Protocol

import msgspec

from splitbrain.checkers.history import NEMESIS, Event


class Definite(Exception):  # noqa: N818 - an outcome, not a malfunction
    """The operation certainly did not happen; the message is a short code, as in the system's own table of errors."""


class Indefinite(Exception):  # noqa: N818
    """The operation may have happened, may yet happen, or may not."""


ANSWERS = frozenset({"mismatch", "refused"})
"""Failures by which the system answered, so that the operation was tested."""


def is_answer(event: Event) -> bool:
    """Return whether this is the answer of the system to a client."""
    return event.process != NEMESIS and (event.type == "ok" or event.error in ANSWERS)


COUNTED, GROWING = "counted", "growing"
"""What versions may be: the number of updates of the register, or anything that grows with each of them."""


class Versioned(NamedTuple):
    """A value with the version of its register, which grows with each update.

    Histories with versions reveal far more violations than those with bare values.
    """

    value: object
    version: int | None


class Mismatch(msgspec.Struct, frozen=True):
    """A cas that did nothing because the register held `actual`, at `version`."""

    actual: object
    version: int | None = None


class Blocking(msgspec.Struct, frozen=True):
    """Methods of clients that keep their event loop from everybody else, and for how many seconds at most.

    If clients are not `apart`, on loops of their own, they only took turns.
    """

    methods: Mapping[str, float] = {}
    apart: bool = False


class Client(Protocol):
    """The client of one process. It is opened once, and makes one call at a time."""

    async def open(self) -> None:
        """Open the client. Raises `Definite` if that fails."""

    async def call(self, operation: str, *arguments: object) -> object:
        """Return the result of an operation, such as `read`. Raises `Definite` or `Indefinite`, nothing else."""

    def close(self) -> None:
        """Close at once; safe to call twice."""
