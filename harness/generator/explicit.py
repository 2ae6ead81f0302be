"""Explicit operations: a fixed list of client operations with their times, used instead of a workload's generator."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from msgspec import Struct

from splitbrain.checkers.history import Event
from splitbrain.harness.generator import Generator, Step
from splitbrain.harness.generator.context import PENDING, Context, Later
from splitbrain.harness.safety.untrusted import Integer


class ScheduledOperation(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """One operation that a client performs at a given time, as in `simulate(operations=...)`."""

    time_ns: Integer
    """When the operation is invoked, counted from the start of the run. It is invoked later if its client is still busy
    then.
    """
    client: Integer
    """The number of the client, counted from 0. Clients are assigned to the nodes round-robin."""
    f: str
    """The name of the operation, as in the history."""
    key: int | str | None = None
    """The key that the operation acts on. A transaction over several keys has no key."""
    value: Any = None
    """The operation's argument, as in the history."""


Operations = tuple[ScheduledOperation, ...]


def scheduled_generator(operations: Iterable[ScheduledOperation], origin_ns: int) -> Generator:
    """Return the generator of these operations, with times counted from `origin_ns`."""
    return _Scheduled(tuple(sorted(operations, key=lambda operation: operation.time_ns)), origin_ns)


class _Scheduled(Struct, frozen=True):
    """The operations from `position` on, and earlier operations that are `waiting` for their clients."""

    operations: Operations
    origin_ns: int
    position: int = 0
    waiting: Operations = ()

    def next(self, context: Context) -> Step | None:
        """Invoke the earliest due operation whose client is free. Those of busy clients wait, and may be overtaken."""
        operations = self.operations
        position = self.position
        while position < len(operations) and self.origin_ns + operations[position].time_ns <= context.time_ns:
            position += 1
        due = self.waiting + operations[self.position : position]
        for index, op in enumerate(due):
            if op.client not in context.busy:
                remaining = _Scheduled(operations, self.origin_ns, position, due[:index] + due[index + 1 :])
                return context.invocation(op.client, op.f, op.key, op.value), remaining
        remaining = _Scheduled(operations, self.origin_ns, position, due)
        if position < len(operations):
            return Later(self.origin_ns + operations[position].time_ns), remaining
        return (PENDING, remaining) if due else None

    def update(self, context: Context, event: Event) -> Generator:
        return self
