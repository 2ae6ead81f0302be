"""Events and operations: the requests that clients made and the replies that they received.

An event is one line of history.jsonl. An operation is an invocation together with its completion. Events are paired
into operations in `checkers.history.columnar.events`.
"""

from typing import Any, Final, Literal, get_args

import msgspec
from msgspec import UNSET, UnsetType

from splitbrain.checkers.history.display import format_argument, format_outcome, one_line
from splitbrain.checkers.history.values import PLAIN, exact_key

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


def is_mismatch(error: object) -> bool:
    """Return whether this is the word by which a cas reports that it found another value, in any spelling."""
    return str(error).removeprefix(":").lower() == "mismatch"


class Event(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """The invocation or the completion of an operation: one line of a history file.

    - `index` is the event's position in the history, and `time` is in nanoseconds since the start. A missing index or
      time is None or, as in Jepsen's histories, -1.
    - `f` is the name of the operation, such as "read".
    - `value` is the argument in an invocation, and the result in an "ok" event. If there is no result, the "ok" event
      repeats the argument.
    - `replied=True` says that `value` is a real result, even if it equals the argument.
    - `error` says why the operation did not succeed.
    - `version` is the register's version, if the reply had one.
    - `actual` is the value that a failed cas found in the register.
    - `lease_ns` is the length of the lease that an `acquire` or a `renew` asks for, or the time to live of a write.

    Fields that are `msgspec.UNSET` are not written to the file.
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
    lease_ns: int | UnsetType = UNSET


class Operation(msgspec.Struct, frozen=True, kw_only=True, gc=False, repr_omit_defaults=True):
    """An invocation (the call) and its completion (the return), if any.

    - `f` is the name of the operation, `value` its argument, and `result` its return value.
    - `status` is "ok", "fail" (the operation certainly had no effect) or "info" (indeterminate).
    - `version` is the register's version, if the reply had one.
    - `actual` is the value that a failed operation observed, such as the value that made a cas fail.
    - `error` says why the operation did not succeed. The error "mismatch" means that a cas did not find the value that
      it expected. A failed cas reveals something about the register's value only if it has this error, or if `actual`
      holds the value that it found. The checker ignores any other failed cas.
    - `echoed` means that `result` only repeats the argument. Some file formats record "no result" in this way.
    - `lease` is the length of the lease that an `acquire` or a `renew` asks for, or the time to live of a write. It has
      the unit of the times.

    Times may be in any unit. An operation with a `call_time` but no `return_time` never returned, and is treated as
    "info" regardless of its status. Both times are None if the history was recorded without times.

    splitbrain fills in the following fields when it builds a history, so you need not pass them:

    - `call_rank` and `return_rank` are positions in the order of all calls and returns of the history.
    - `call_index` and `return_index` are the indexes of the invocation and the completion. `line` and `return_line` are
      their line numbers.
    - `recorded_as` is the operation's original name, if the operation was translated for the model. For example, a
      `delete` is checked as a write of null.
    - `reported` holds the steps with which an "info" transaction on logs ended, some of which may have got their
      replies before it timed out.
    - `call_inferred` is true if the history file recorded only completions, so that splitbrain had to infer the calls.
      `call_rank` and `return_rank` then order the operations of each process, but do not give the real-time order
      between processes.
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
    reported: Any = None
    lease: float | None = None

    @property
    def returned(self) -> bool:
        """Whether the outcome is known: "ok" or "fail". Meaningful only for an operation taken from a `History`."""
        return self.return_rank != NEVER

    def __str__(self) -> str:
        """Format the operation for people: `3: cas [1, 2] -> mismatch, saw 4`."""
        f = self.recorded_as or self.f
        value = None if self.recorded_as else self.value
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
