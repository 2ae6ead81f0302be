"""Events and operations: what clients did and what they were told.

An event is one line of history.jsonl. An operation is an invocation together with its completion.
Not responsible for pairing events up: see `checkers.history.columnar.events`.
"""

from typing import Any, Final, Literal, get_args

import msgspec
from msgspec import UNSET, UnsetType

from splitbrain.checkers.history.display import argument, one_line, outcome
from splitbrain.checkers.history.values import PLAIN, exact_key

NEMESIS: Final = "nemesis"
MISSING: Final = -1  # an index or a time that an event does not have
NEVER = 1 << 62
"""The return rank of an operation that never returned: later than every other rank."""

Key = str | int | None
Process = int | str
EventType = Literal["invoke", "ok", "fail", "info"]
Status = Literal["ok", "fail", "info"]
STATUSES: tuple[Status, ...] = get_args(Status)


class HistoryError(ValueError):
    """A malformed history. The message is one line: where, what is wrong, and what would be right."""

    def __init__(self, message: str) -> None:
        super().__init__(" ".join(message.splitlines()))  # names may contain line breaks


class Event(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """One line of a history. `time` is in nanoseconds since the start. Unset fields are not written.

    An event without an index or a time has -1 there, as in Jepsen's histories. None means the same. The `value` of an
    "ok" event is the result or, if there is none, the argument again. `replied` says that it is the result, even if it
    equals the argument.
    """

    index: int = MISSING
    time: int = MISSING
    type: EventType
    process: Process
    f: str
    key: Key = None
    value: Any = None
    error: str | UnsetType = UNSET
    version: int | UnsetType = UNSET
    actual: Any = UNSET
    replied: bool | UnsetType = UNSET


class Operation(msgspec.Struct, frozen=True, kw_only=True, gc=False, repr_omit_defaults=True):
    """An invocation and its outcome.

    `value` is the argument and `result` what came back. `status` is "ok", "fail" (it certainly did not happen, though
    it may have seen something: `actual`) or "info" (unknown). `echoed` means that the result only repeats the argument,
    which in some formats stands for no result.

    Times may be in any unit. An operation given as an interval has a `call_time`; without a `return_time` it never
    returned, and is treated as "info" whatever its status says. Both are None for events without times. Ranks order all
    calls and returns of a history. Lines and indexes say where it was recorded, and `recorded_as` under which name, if
    the model knows it by another: a `delete` is checked as a write of nothing.
    """

    f: str
    value: Any = None
    result: Any = None
    process: Process = 0
    key: Key = None
    status: Status = "ok"
    version: int | None = None
    actual: Any = UNSET
    error: str | None = None
    echoed: bool = False
    call_time: float | None
    return_time: float | None = None
    call_rank: int = -1
    return_rank: int = NEVER
    call_index: int = -1
    return_index: int = -1
    line: int = 0
    return_line: int = 0
    recorded_as: str = ""

    @property
    def returned(self) -> bool:
        """Whether the operation completed with a known outcome, so that every linearization must include it."""
        return self.return_rank != NEVER

    def __str__(self) -> str:
        """Return the operation as people write it: `3: cas [1, 2] -> mismatch, saw 4`."""
        f, value = (self.recorded_as, None) if self.recorded_as else (self.f, self.value)
        return one_line(f"{self.process}: {f}{argument(f, self.key, value)}{outcome(self)}")


def kind_key(operation: Operation) -> object:
    """Return a key that is equal for operations which no model can distinguish.

    It is hashed often, so that it is short for common operations.
    """
    one = operation
    value = one.value if type(one.value) in PLAIN else exact_key(one.value)
    result = one.result if type(one.result) in PLAIN else exact_key(one.result)
    if one.status == "ok" and one.version is None and one.actual is UNSET:
        return (one.f, value, result, one.key, one.echoed)
    mismatch = one.error == "mismatch"
    return (one.f, value, result, one.key, one.echoed, one.status, one.version, exact_key(one.actual), mismatch)
