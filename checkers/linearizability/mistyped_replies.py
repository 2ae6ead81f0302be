"""Judge a history in which replies have the wrong type; `checkers.models.type_mismatch` says whose fault that is.

Such a reply makes a check fail, so they are looked for only after it has. The history is then checked again without
them, so that they hide no other violation.
"""

from bisect import bisect_left
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cached_property
from operator import attrgetter
from pathlib import PurePath

from splitbrain.checkers.budget import Budget, Meter, SpentError, paced_by
from splitbrain.checkers.history import History, Key, Operation
from splitbrain.checkers.history.describe import did
from splitbrain.checkers.history.display_times import TimeSpan
from splitbrain.checkers.history.history import as_of
from splitbrain.checkers.linearizability.combine_keys import merged, refuted_reason
from splitbrain.checkers.models import ILLEGAL, Illegal, Model, ModelError, State
from splitbrain.checkers.models.type_mismatch import MistypedReply, ReplyTypes
from splitbrain.checkers.result import Result, Verdict, Violation

SAMPLE_SIZE = 1_000  # operations at the start of a history, which show a client that converts every reply
ENGINE, WHY = "types", "a reply has the wrong type"


@dataclass(frozen=True)
class TypedCheck:
    """The check of a history by a built-in model. `check(history, all_keys)` is the same without regard to types."""

    history: History
    model: Model
    types: ReplyTypes
    meter: Meter
    check: Callable[[History, bool], Result]

    def of_keys(self, all_keys: bool) -> Result:
        """Return the result for linearizability. Raises ModelError."""
        # Explaining the violation of every key would be wasted on a client that converts every reply.
        is_suspect = all_keys and self._has_mistyped(self.history.operations[:SAMPLE_SIZE])
        try:
            result = self.check(self.history, all_keys and not is_suspect)
        except ModelError as error:  # some steps cannot read a malformed reply
            return _or_raise(error, self._by_key(self._find_mistyped(), all_keys))
        if result.violation is None:
            return result
        if self._has_mistyped([*result.violation.window, *self.history.operations[:SAMPLE_SIZE]]):
            return self._by_key(self._find_mistyped(), all_keys) or result
        if all_keys:
            with suppress(SpentError):  # the violation stands without a look at the other replies
                return self._by_key(self._find_mistyped(), all_keys) or result
        return result

    def of_transactions(self, isolation: str | None) -> Result:
        """Return the result for an isolation level. Raises ModelError."""
        try:
            result = self.check(self.history, False)
        except ModelError as error:
            return _or_raise(error, self._by_level(self._find_mistyped(), isolation))
        anomalies = result.isolation.anomalies if result.isolation else ()
        readers = [transaction for anomaly in anomalies if anomaly.rule == "garbage" for transaction in anomaly.window]
        if self._has_mistyped([self._operation_at(reader.call_rank) for reader in readers]):
            return self._by_level(self._find_mistyped(), isolation) or result
        return result

    def _operation_at(self, call_rank: int) -> Operation:
        operations = self.history.operations
        return operations[bisect_left(operations, call_rank, key=attrgetter("call_rank"))]

    def _has_mistyped(self, operations: Sequence[Operation]) -> bool:
        with paced_by(self.meter.with_grace()):
            return any(self.types.mistyped(operations))

    def _find_mistyped(self) -> list[MistypedReply]:
        """Return all mistyped replies, in the order in which they returned."""
        with paced_by(self.meter.with_grace()):
            return sorted(self.types.mistyped(self.history), key=lambda reply: reply.operation.return_rank)

    def _without(self, replies: Sequence[MistypedReply], all_keys: bool) -> Result:
        """Return the result without the replies. After a corrupt one, that may be unknown but cannot fail."""
        has_verdict = any(reply.is_corrupt for reply in replies)
        self.meter.may_compile = not has_verdict
        with suppress(*((SpentError, ModelError) if has_verdict else ())):
            return self.check(self.types.without_mistyped(self.history, replies), all_keys)
        return self._question(replies[0], None)

    def _by_level(self, replies: Sequence[MistypedReply], isolation: str | None) -> Result | None:
        from splitbrain.checkers.transactions.check import with_corrupt_read

        if not replies:
            return None
        others = self._without(replies, False)
        if corrupt := next((reply for reply in replies if reply.is_corrupt), None):
            return with_corrupt_read(others, self.history, self.model, isolation, corrupt)
        return others if others.verdict is Verdict.INVALID else self._question(replies[0], None)

    def _by_key(self, replies: Sequence[MistypedReply], all_keys: bool) -> Result | None:
        """Return the result of all keys, or None without replies. A key may have a corrupt reply and a violation."""
        if not replies:
            return None
        corrupt = self._first_of_each_key([reply for reply in replies if reply.is_corrupt])
        if corrupt and not all_keys:
            key, reply = next(iter(corrupt.items()))
            results = [self._corruption(reply, key)]
        else:
            results = [self._corruption(reply, key) for key, reply in corrupt.items()]
            results += self._other_results(replies, corrupt, all_keys)
        keys = len(self.history.columns.keys) if self.model.splits_keys else 1
        if keys > 1:
            return merged(results, keys, self.history)
        first, *others = results
        reason = " ".join([first.reason, *(other.violation.statement for other in others if other.violation)])
        return replace(first, reason=reason, keys=tuple(results) if others else ())

    def _other_results(
        self, replies: Sequence[MistypedReply], corrupt: dict[Key, MistypedReply], all_keys: bool
    ) -> Iterator[Result]:
        """Yield the results without the replies. A key that had one is never valid."""
        whole, affected = self._without(replies, all_keys), self._first_of_each_key(replies)
        parts = whole.keys or ([whole] if whole.violation else [])
        invalid = {part.key for part in parts if part.violation}
        yield from (self._question(affected[key], key) for key in affected if key not in invalid and key not in corrupt)
        yield from (part for part in parts if part.violation or part.key not in affected)

    def _first_of_each_key(self, replies: Sequence[MistypedReply]) -> dict[Key, MistypedReply]:
        first: dict[Key, MistypedReply] = {}
        for reply in replies:
            first.setdefault(reply.operation.key if self.model.splits_keys else None, reply)
        return first

    def _question(self, reply: MistypedReply, key: Key) -> Result:
        question = reply.question(self.history)
        return replace(self._result(Verdict.UNKNOWN, question, key), question=question)

    def _corruption(self, reply: MistypedReply, key: Key) -> Result:
        """Return the violation that consists of one reply, which no state can explain."""
        operation, operations = reply.operation, self.history.operations
        where = f" ({PurePath(self.history.source).name}:{operation.line})" if operation.line else ""
        violation = Violation(
            key=key,
            blocked=operation,
            states=(),
            prefix=as_of(self._parts[key].operations, operation.return_rank),
            window=(operation,),
            sentence=f"{did(operation)}, but {reply.problem}: corrupt data{where}",
            judge=_rejecting(operation, self.model),
            shortest=True,
            span=TimeSpan(operations[0].call_time or 0, operations[-1].call_time or 0),
        )
        return replace(self._result(Verdict.INVALID, refuted_reason(violation), key), violation=violation)

    @cached_property
    def _parts(self) -> dict[Key, History]:
        if not self.model.splits_keys:
            return {None: self.history}
        with paced_by(Meter(Budget())):  # a corrupt reply is known by now, and must not be lost to the time limit
            return {part.columns.keys[0]: part for part in self.history.by_key()}

    def _result(self, verdict: Verdict, reason: str, key: Key) -> Result:
        operations = len(self._parts.get(key, self.history))
        return Result(verdict=verdict, reason=reason, engine=ENGINE, why=WHY, operations=operations, key=key)


def _or_raise(error: ModelError, result: Result | None) -> Result:
    """Return the result if it is a violation. Otherwise the error says best what is wrong with the history."""
    if result is None or result.verdict is not Verdict.INVALID:
        raise error
    return result


def _rejecting(corrupt: Operation, model: Model) -> Model:
    """Return a model that rejects the reply: the given one, unless its step cannot even read it."""

    def step(state: State, operation: Operation) -> State | Illegal:
        return ILLEGAL if operation == corrupt else model.step(state, operation)

    try:
        is_rejected = model.step(model.initial, corrupt) is ILLEGAL
    except ModelError:
        return Model(model.name, model.initial, step, per_key=model.splits_keys)
    assert is_rejected, "a value of a type that was never written is not in the initial state either"
    return model
