"""Events and operations: the requests that clients made and the replies that they received.

An event is one line of history.jsonl. An operation is an invocation together with its completion. Events are paired
into operations in `checkers.history.columnar.events`.
"""

from typing import Any, Final, Literal, get_args

import msgspec
from msgspec import UNSET, UnsetType

from splitbrain.checkers.history.display import format_argument, format_outcome, one_line
from splitbrain.checkers.history.hashable_values import PLAIN, exact_key

NEMESIS: Final = "nemesis"
"""The process, and the thread, that injects faults."""
UNKNOWN_PROCESS: Final = "unrecorded"
"""The process of transactions that were recorded without one. They need not be of one session."""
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

    A missing index or time is -1, as in Jepsen's histories; None means the same. The `value` of an "ok" event is the
    result or, if there is none, a copy of the argument. `replied` marks the value as a real result, even if it equals
    the argument.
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

    `value` is the argument and `result` the return value. `status` is "ok", "fail" (it certainly had no effect, though
    it may have observed the value `actual`) or "info" (indeterminate). `echoed` means that the result only repeats the
    argument, which in some formats stands for no result.

    Times may be in any unit. An operation with a `call_time` but no `return_time` never returned, and is treated as
    "info" regardless of its status. Both times are None if the history was recorded without times.

    `call_rank` and `return_rank` are positions in the order of all calls and returns of the history. `line`,
    `return_line`, `call_index` and `return_index` are the line numbers and indexes of the two recorded events.
    `recorded_as` is the operation's original name if it was translated for the model: a `delete` is checked as a write
    of null. `call_inferred` means that the file had only completions, so ranks give the order within each process, but
    not real time.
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
    call_inferred: bool = False

    @property
    def returned(self) -> bool:
        """Whether the operation completed with a known outcome, so that every linearization must include it."""
        return self.return_rank != NEVER

    def __str__(self) -> str:
        """Format the operation for people: `3: cas [1, 2] -> mismatch, saw 4`."""
        f, value = (self.recorded_as, None) if self.recorded_as else (self.f, self.value)
        return one_line(f"{self.process}: {f}{format_argument(f, self.key, value)}{format_outcome(self)}")


def kind_key(op: Operation) -> object:
    """Return a key for the operation's equivalence class: no model can distinguish operations with equal keys.

    The key is hashed often, so it is kept short for common operations.
    """
    value = op.value if type(op.value) in PLAIN else exact_key(op.value)
    result = op.result if type(op.result) in PLAIN else exact_key(op.result)
    if op.status == "ok" and op.version is None and op.actual is UNSET:
        return (op.f, value, result, op.key, op.echoed)
    mismatch = op.error == "mismatch"
    return (op.f, value, result, op.key, op.echoed, op.status, op.version, exact_key(op.actual), mismatch)
