"""Derive from a history what a key may hold when the cluster is restarted on its saved data.

A report has no checker, so each type of data gets a rule that is simple enough to print. A rule may accept an answer
that the workload's check would reject, but never the other way round.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, NamedTuple

from msgspec.structs import replace

from splitbrain.checkers.damaged_values import describe_damage
from splitbrain.checkers.history import Key, Operation
from splitbrain.checkers.history.display import ERASE
from splitbrain.checkers.models.hints import as_elements
from splitbrain.checkers.models.properties import EVENTUAL
from splitbrain.harness.clients.cas_objects import NO_KEY
from splitbrain.harness.clients.deletes import REMOVE
from splitbrain.harness.report.bug.support.answers import DAMAGED, Answer, Expectation, digest, extract_content
from splitbrain.harness.report.bug.support.clients import Call
from splitbrain.harness.run.operations.data import get_padding
from splitbrain.harness.workloads.bank import Bank
from splitbrain.harness.workloads.base import Workload
from splitbrain.harness.workloads.counter import Counter
from splitbrain.harness.workloads.log import Log
from splitbrain.harness.workloads.queue import AtLeastOnceQueue, Queue
from splitbrain.harness.workloads.register import Register
from splitbrain.harness.workloads.set import Set, SetFull
from splitbrain.harness.workloads.transactions import ListAppend, Predicate, RwRegister, TransactionWorkload
from splitbrain.harness.workloads.watch import Watch

_READS = ("read", "final-read", "r", "select", "scan")
"""The operations, and steps of transactions, that return all of a key."""


class KeyHistory(NamedTuple):
    """The operations on a key. The saved data of the nodes is from between `earliest_ns` and `latest_ns`."""

    key: Key
    operations: Sequence[Operation]
    earliest_ns: float
    latest_ns: float

    def list_acknowledged(self, *names: str) -> list[Operation]:
        """Return the operations of these names that the saved data must reflect."""
        return [op for op in self.operations if op.f in names and _find_return_ns(op) < self.earliest_ns]

    def list_possible(self, *names: str) -> list[Operation]:
        """Return the operations of these names that the saved data may reflect."""
        attempts = (op for op in self.operations if op.f in names and op.status != "fail")
        return [op for op in attempts if (op.call_time or 0) <= self.latest_ns]


class Question(NamedTuple):
    call: Call
    expectation: Expectation


def split_by_key(workload: Workload, operations: Iterable[Operation]) -> dict[Key, list[Operation]]:
    """Return the operations of each key. Each step of a transaction counts as an operation."""
    by_key = defaultdict[Key, list[Operation]](list)
    for op in operations:
        if isinstance(workload, TransactionWorkload) and workload.is_auditable:
            steps = op.result if op.status == "ok" else op.value
            for action, key, value in steps:
                by_key[key].append(replace(op, f=action, key=key, value=value, result=value))
        else:
            by_key[op.key].append(op)
    return dict(by_key)


def choose_question(workload: Workload, history: KeyHistory) -> Question | None:
    """Return the call that shows the key, with what it must return; None unless the workload has a rule."""
    if not workload.is_auditable:  # a subclass has replaced the operations or the check
        return None
    for base in type(workload).__mro__:
        if base in _RULES:
            question = _RULES[base](workload, history)
            return question if question.call.method in workload.calls else None
    return None


def list_answers(call: Call, operations: Iterable[Operation]) -> Iterator[Answer]:
    """Yield what the reads among the operations have returned, as the call would show it."""
    for op in operations:
        if op.f in _READS and op.status == "ok":
            value = DAMAGED if describe_damage(op.result) else extract_content(call.form, op.result)
            yield Answer(list(value) if isinstance(value, tuple) else value, op.version)


def _find_return_ns(op: Operation) -> float:
    """Return by when the operation has certainly taken effect."""
    return op.return_time if op.status == "ok" and op.return_time is not None else math.inf


def _list_values(operations: Iterable[Operation]) -> list[Any]:
    return [op.value for op in operations]


# -- values that replace each other


def _find_value_after(op: Operation) -> object:
    if op.f == "read":
        return op.result
    if op.f == "cas":
        return op.value[1]
    return op.value


def _list_last_values(updates: Sequence[Operation], acknowledged: Sequence[Operation]) -> list[object]:
    """Return the values that a register may have: all but those after which it was known to have another."""
    candidates = [(None, -math.inf), *((_find_value_after(op), _find_return_ns(op)) for op in updates)]
    values = []
    for value, return_ns in candidates:
        later = (op for op in reversed(acknowledged) if (op.call_time or 0) > return_ns)
        if value not in values and all(_find_value_after(op) == value for op in later):
            values.append(value)
    return values


def _ask_register(workload: Workload, history: KeyHistory) -> Question:
    updates = history.list_possible("write", "cas", ERASE)
    acknowledged = history.list_acknowledged("write", "cas", ERASE, "read")
    if workload.consistency == EVENTUAL:  # any update may win
        initial = [] if history.list_acknowledged("write") else [None]
        expectation = Expectation(one_of=[*initial, *_list_values(updates)])
    else:
        versions = [op.version for op in acknowledged if op.version is not None and _find_value_after(op) is not None]
        may_start_over = bool(history.list_possible(ERASE))
        min_version = None if may_start_over else max(versions, default=None)
        expectation = Expectation(one_of=_list_last_values(updates, acknowledged), min_version=min_version)

    if padding := get_padding(workload):
        sent = [_find_value_after(op) for op in history.operations if op.f != "read" or op.status == "ok"]
        strings = {digest(str(padding.pad(value))): value for value in sent if isinstance(value, int)}
        expectation = expectation._replace(strings=strings)
    return Question(Call("read", [history.key], register=history.key), expectation)


def _ask_transactional_register(workload: TransactionWorkload, history: KeyHistory) -> Question:
    values = _list_last_values(history.list_possible(workload.write), history.list_acknowledged(workload.write))
    steps = [[workload.read, history.key, None]]
    return Question(Call("transact", [steps], register=history.key), Expectation(one_of=values))


def _ask_directory(workload: Workload, history: KeyHistory) -> Question:
    """Treat each name as a register. Values are unique, so a scan can be judged as the set of its values."""
    writes = defaultdict[str, list[Operation]](list)
    for op in history.list_possible("put", "put-many", "delete"):
        items = {"put": [op.value], "put-many": op.value, "delete": [(op.value, None)]}[op.f]
        for name, value in items:
            writes[name].append(replace(op, f="write", value=value))

    required = []
    allowed = []
    for updates in writes.values():
        values = _list_last_values(updates, history._replace(operations=updates).list_acknowledged("write"))
        allowed += values
        if len(values) == 1 and values != [None]:
            required += values
    return Question(Call("scan", [history.key], "items", history.key), Expectation(required=required, allowed=allowed))


# -- collections


def _expect_elements(history: KeyHistory, addition: str) -> Expectation:
    acknowledged = _list_values(history.list_acknowledged(addition))
    return Expectation(required=acknowledged, allowed=_list_values(history.list_possible(addition)), is_unique=True)


def _ask_set(workload: Workload, history: KeyHistory) -> Question:
    added = _list_values(history.list_possible("add"))
    present = set(_list_values(history.list_acknowledged("add")))
    removed = set()
    if workload.consistency != EVENTUAL:
        removed = set(_list_values(history.list_acknowledged(REMOVE)))
        if isinstance(workload, SetFull):
            for read in history.list_acknowledged("read"):
                present |= as_elements(read.result)

    may_be_gone = set(_list_values(history.list_possible(REMOVE)))
    required = [element for element in added if element in present and element not in may_be_gone]
    allowed = [element for element in added if element not in removed]
    expectation = Expectation(required=required, allowed=allowed, is_unique=True)
    return Question(Call("members", [history.key], "elements", history.key), expectation)


def _ask_queue(workload: Workload, history: KeyHistory) -> Question:
    """Require only the elements that were never delivered, since the test has shown that the others survive."""
    expectation = _expect_elements(history, "enqueue")
    ever_delivered = [op.result for op in history.operations if op.f == "dequeue" and op.status == "ok"]
    expectation = expectation._replace(
        required=[element for element in expectation.required if element not in ever_delivered],
        max_missing=sum(op.status == "info" for op in history.list_possible("dequeue")),
    )
    if isinstance(workload, AtLeastOnceQueue):
        expectation = expectation._replace(is_unique=False)
    else:
        delivered = [op.result for op in history.list_acknowledged("dequeue")]
        remaining = [element for element in expectation.allowed or () if element not in delivered]
        expectation = expectation._replace(allowed=remaining)
    return Question(Call("dequeue", [history.key], "drained", history.key), expectation)


def _ask_log(workload: Workload, history: KeyHistory) -> Question:
    return Question(Call("poll", [history.key, 0], "records", history.key), _expect_elements(history, "append"))


def _ask_transactional_list(workload: TransactionWorkload, history: KeyHistory) -> Question:
    steps = [[workload.read, history.key, None]]
    return Question(Call("transact", [steps], "elements", history.key), _expect_elements(history, workload.write))


# -- numbers


def _ask_counter(workload: Workload, history: KeyHistory) -> Question:
    low = sum(_list_values(history.list_acknowledged("add")))
    high = sum(_list_values(history.list_possible("add")))
    if workload.consistency != EVENTUAL:
        low = max([low, *(op.result for op in history.list_acknowledged("read") if isinstance(op.result, int))])
    return Question(Call("total", [history.key], register=history.key), Expectation(between=(low, high)))


def _ask_bank(workload: Workload, history: KeyHistory) -> Question:
    return Question(Call("balances", [], "balances", NO_KEY), Expectation(between=(0, 0)))


_RULES: dict[type, Callable[[Any, KeyHistory], Question]] = {
    Register: _ask_register,
    RwRegister: _ask_transactional_register,
    Watch: _ask_directory,
    Set: _ask_set,
    Queue: _ask_queue,
    Log: _ask_log,
    ListAppend: _ask_transactional_list,
    Predicate: _ask_transactional_list,
    Counter: _ask_counter,
    Bank: _ask_bank,
}
