"""Settle who owns a lock when the argument of `acquire` and `release` does not say so."""

import re
from collections.abc import Mapping

from msgspec.structs import replace

from splitbrain.checkers.budget import interruptible
from splitbrain.checkers.history import History, Operation
from splitbrain.checkers.history.columnar.operations import iter_outlines
from splitbrain.checkers.history.display import format_value
from splitbrain.checkers.models.model import ModelError
from splitbrain.checkers.models.replies.normalize import replace_operations

_ADVICE = "record the owner as the value of each acquire and release"
_OWNER_FIELD = "(?i):?(client|owner|holder)([_-]?id)?"  # such as :owner or clientId
_INVENTED_PROCESSES = ("of line ", "of id ")
"""How the names begin that `checkers.formats` gives to the process of an operation that has none."""


def infer_owners(history: History, has_tokens: bool = False) -> History:
    """Return the history with each process as the owner if no operation names one.

    Raises ModelError if the replies suggest other owners. With `has_tokens`, a string that `acquire` returns is none.
    """
    if any(op.value is not None for op in interruptible(iter_outlines(history.operations))):
        return refuse_request_ids(history)
    _require_processes_as_owners(history, has_tokens)
    return replace_operations(history, [replace(op, value=op.process) for op in interruptible(history)])


def _require_processes_as_owners(history: History, has_tokens: bool) -> None:
    """Raise ModelError if a process is unknown, or if replies may name owners that are not one for each process."""
    owners: dict[object, object] = {}
    processes: dict[object, object] = {}
    for op in interruptible(history):
        if str(op.process).startswith(_INVENTED_PROCESSES):
            raise ModelError(f"{history.where(op)}: {op.f} names no owner, and its process is unknown; {_ADVICE}")
        is_name = isinstance(op.result, str) and op.result.lower() != "ok" and not (has_tokens and op.f == "acquire")
        owner = op.result if is_name else _find_client(op)
        if op.status != "ok" or owner is None:
            continue
        if owners.setdefault(op.process, owner) != owner or processes.setdefault(owner, op.process) != op.process:
            problem = f"{format_value(owner)} in the reply may name an owner other than the process"
            raise ModelError(f"{history.where(op)}: {problem}; {_ADVICE}")


def refuse_request_ids(history: History) -> History:
    """Return the history. Raises ModelError if values identify requests and replies name the owner.

    Jepsen's tests of Hazelcast record locks that way. An owner would repeat its name when it releases the lock or
    acquires it again.
    """
    values: set[object] = set()
    for outline in interruptible(iter_outlines(history.operations)):
        if outline.value in values:
            return history
        values.add(outline.value)
    clients: set[object] = set()
    for op in interruptible(history):
        if op.status != "ok" or (client := _find_client(op)) in (None, op.value):
            continue
        if op.f == "release" or client in clients:
            problem = f"every operation has a different value, so the owner may be the client {format_value(client)}"
            raise ModelError(f"{history.where(op)}: {problem} in the reply; {_ADVICE}")
        clients.add(client)
    return history


def _find_client(op: Operation) -> object:
    """Return the field of the reply that names a client or an owner, or None."""
    fields = op.result.items() if isinstance(op.result, Mapping) else ()
    return next((value for name, value in fields if re.fullmatch(_OWNER_FIELD, str(name))), None)
