"""Keys with a time to live: the register models and `kv`, each with `renew`.

An expiry has the effect of a delete. A write sets the key's time to live, or makes the key permanent if the write has
none. A `cas` or an `append` without a time to live leaves the key's time to live as it is.

Only a key that exists can be renewed. A key that was seen to be gone must stay gone until it is written again.
"""

from collections import defaultdict
from collections.abc import Collection, Hashable, Iterable, Sequence
from functools import cached_property
from typing import Final

from msgspec import UNSET
from msgspec.structs import replace

from splitbrain.checkers.budget import interruptible
from splitbrain.checkers.history import Operation
from splitbrain.checkers.history.display import ERASE, format_value
from splitbrain.checkers.history.leases import RENEW
from splitbrain.checkers.leases import VERSIONED_MODELS
from splitbrain.checkers.leases.deadlines import Deadlines
from splitbrain.checkers.leases.model import Effect, Need, latest_moment
from splitbrain.checkers.models import cas_register
from splitbrain.checkers.models.anomaly_names import AnomalyName
from splitbrain.checkers.models.model import ILLEGAL, Illegal, Model, State
from splitbrain.checkers.models.register import cas_argument

_ANY_UPDATE: Final = object()
"""The need of an operation for which any update may make a difference."""


class _Unobserved(str):
    """A value that no operation observes. It is a string so that `append` can extend it."""

    __slots__ = ()

    def __repr__(self) -> str:
        return "some other value"


_UNOBSERVED: Final = _Unobserved("\0unobserved")


class Key:
    """The `DataType` of one key. `operations` are its operations, each `renew` with a length."""

    def __init__(self, model: Model, operations: Sequence[Operation], deadlines: Deadlines) -> None:
        self.name = model.name
        self.initial = model.initial
        self._model = model
        self._deadlines = deadlines
        self._has_versions = model.name in VERSIONED_MODELS
        self._absent = "" if model.name == "kv" else None
        write = "put" if model.name == "kv" else "write"
        self._expiry = Operation(f=write, value=self._absent, recorded_as=ERASE, call_time=None)

        shortest = min((op.lease for op in operations if op.lease and not self.is_query(op)), default=0)
        self.operations: Sequence[Operation] = [self._complete(op, shortest) for op in interruptible(operations)]
        self.has_few_values = not self._has_versions and not any(op.f == "append" for op in operations)

    def _complete(self, op: Operation, shortest: float) -> Operation:
        """Give a `renew` without a length the key's shortest length, and drop the version of an absent key."""
        if op.f == RENEW and op.lease is None:
            return replace(op, lease=shortest)
        if not self.is_query(op):
            return op
        may_be_absent = self._find_observed(op) in (self._absent, UNSET)
        return replace(op, lease=None, version=None if may_be_absent else op.version)

    def _find_contents(self, value: State) -> State:
        if not self._has_versions:
            return value
        assert isinstance(value, tuple)
        contents: State = value[0]
        return contents

    def _find_observed(self, op: Operation) -> State:
        """Return the contents that the operation must find; UNSET if it accepts several."""
        observed: State = UNSET
        if op.f == "cas":
            observed = op.actual if op.status == "fail" else cas_argument(op)[0]
        elif op.f in self._model.reads:
            observed = op.result
        return observed

    def _find_written(self, op: Operation) -> State:
        """Return the contents that the operation leaves; UNSET if they depend on the contents before."""
        if self.is_query(op) or op.f in (RENEW, "append"):
            return UNSET
        written: State = cas_argument(op)[1] if op.f == "cas" else op.value
        return written

    # -- the specification

    def step(self, value: State, op: Operation) -> State | Illegal:
        if op.f == RENEW:
            return ILLEGAL if self.is_free(value) else value
        return self._model.step(value, op)

    def find_effect(self, before: State, op: Operation) -> Effect:
        if self.is_query(op):
            return Effect.KEEPS
        if op.f == RENEW:
            return Effect.EXTENDS
        if op.f in ("write", "put") or self.is_free(before):
            return Effect.REPLACES
        if op.lease is None:
            return Effect.KEEPS
        return Effect.LIMITS if op.f == "append" else Effect.REPLACES

    def is_free(self, value: State) -> bool:
        return self._find_contents(value) == self._absent

    def expire(self, value: State) -> State:
        expired = self._model.step(value, self._expiry)
        assert not isinstance(expired, Illegal), "a delete is always legal"
        return expired

    def is_query(self, op: Operation) -> bool:
        return op.f in self._model.reads or op.status == "fail"

    # -- indeterminate operations

    def list_needs(self, value: State, op: Operation) -> Iterable[Need]:
        if not self.has_few_values:  # an update leaves traces beyond the next operation
            return [_ANY_UPDATE]
        if self.step(value, op) is not ILLEGAL:
            return []
        observed = self._find_observed(op)
        return [_ANY_UPDATE] if observed is UNSET else self._list_sources(observed)

    def _list_sources(self, contents: State) -> Collection[Need]:
        """Return the contents, and all from which a series of indeterminate operations can lead to them."""
        sources = {contents}
        waiting = [contents]
        while waiting:
            further = self._predecessors.get(waiting.pop(), set()) - sources
            sources |= further
            waiting += further
        return sources

    @cached_property
    def _predecessors(self) -> dict[Need, set[State]]:
        """For each need, what an indeterminate operation that meets it may need in turn."""
        predecessors = defaultdict[Need, set[State]](set)
        for op in interruptible(self.operations):
            if op.f == "cas" and not op.returned:
                for need in self.list_provided(op):
                    predecessors[need].add(cas_argument(op)[0])
            elif op.f == RENEW and not op.returned:  # it cannot shorten every lease, but any write may give it one
                predecessors[self._absent].add(_ANY_UPDATE)
        return predecessors

    def list_provided(self, op: Operation) -> Iterable[Need]:
        provided = [_ANY_UPDATE, self._find_written(op)]
        return provided if op.lease is None else [*provided, self._absent]

    @cached_property
    def _compared_values(self) -> set[State]:
        """The contents that some operation tells apart from all others."""
        expected = (cas_argument(op)[0] for op in self.operations if op.f == "cas")
        return {self._absent, *expected, *map(self._find_observed, interruptible(self.operations))}

    def classify(self, op: Operation) -> Hashable:
        is_plain_write = op.f in ("write", "put") and self.has_few_values
        argument = _UNOBSERVED if is_plain_write and op.value not in self._compared_values else op.value
        return op.f, argument, op.recorded_as, op.lease

    # -- counterexamples

    def list_start_values(self, window: Sequence[Operation]) -> Collection[State]:
        assert not self._has_versions, "a relaxed data type has none"
        observed = {self._find_observed(op) for op in window} - {UNSET}
        if any(op.f == "append" for op in window):
            observed |= {text[:size] for text in observed if isinstance(text, str) for size in range(len(text))}
        return {self._absent, _UNOBSERVED, *observed}

    def select(self, window: Sequence[Operation], is_relaxed: bool) -> "Key":
        drops_versions = is_relaxed and self._has_versions
        model = cas_register(self._find_contents(self.initial)) if drops_versions else self._model
        return Key(model, window, self._deadlines)

    def may_enable(self, other: Operation, first: Operation | None, second: Operation) -> bool:
        if self.is_query(other):
            return False
        observed = self._find_observed(second)
        if observed is UNSET or self._find_written(other) == observed:
            return True
        if observed == self._absent:
            return self._deadlines.find(other) <= latest_moment(second)
        return other.f == "append"

    def explain(self, first: Operation | None, second: Operation) -> tuple[AnomalyName | None, str]:
        observed = self._find_observed(second)
        if observed is UNSET:
            return None, ", and nothing changed the key in between"
        if first is None:
            return AnomalyName.UNEXPECTED_VALUE, f", but nothing had written {format_value(observed)}"
        if observed == self._absent and first.lease is not None:
            return AnomalyName.EARLY_EXPIRY, ", and nothing deleted the key in between: an early expiry"
        unwritten = f", and nothing wrote {format_value(observed)} in between"
        was_gone = self._absent == (self._find_observed(first) if self.is_query(first) else self._find_written(first))
        if was_gone:
            return AnomalyName.RESURRECTED_VALUE, f"{unwritten}: a resurrected value"
        return AnomalyName.STALE_READ, f"{unwritten}: a stale read"
