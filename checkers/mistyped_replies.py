"""Check a history in which some replies have the wrong type, such as "1" where only integers were written.

`models.replies.types` decides whether such a reply is corrupt data or a mistake of the client. Either makes a check
fail, so the whole history is searched for them only after a failure. It is then checked again without them, so that
they hide no other violation.
"""

from bisect import bisect_left
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cached_property
from operator import attrgetter
from pathlib import PurePath

from splitbrain.checkers.budget import Budget, BudgetExceededError, Meter, interruptible_by
from splitbrain.checkers.history import History, Key, Operation
from splitbrain.checkers.history.display import one_line
from splitbrain.checkers.history.history import prefix_operations
from splitbrain.checkers.history.phrases import describe_operation
from splitbrain.checkers.history.times import TimeSpan
from splitbrain.checkers.linearizability.results import combine_results, format_invalid_reason
from splitbrain.checkers.models import ILLEGAL, Illegal, Model, ModelError, State
from splitbrain.checkers.models.anomaly_names import AnomalyName
from splitbrain.checkers.models.replies.types import MistypedReply, ReplyTypes
from splitbrain.checkers.result import Result, Verdict
from splitbrain.checkers.violation import Violation

SAMPLE_SIZE = 1_000  # operations at the start of a history, which show a client that converts every reply
ENGINE = "types"
WHY = "a reply has the wrong type"


@dataclass(frozen=True)
class TypedCheck:
    """A check by a built-in model that accounts for mistyped replies. `check(history, all_keys)` ignores types."""

    history: History
    model: Model
    types: ReplyTypes
    meter: Meter
    check: Callable[[History, bool], Result]

    def check_linearizability(self, all_keys: bool) -> Result:
        """Return the result for linearizability. Raises ModelError.

        If the check fails and replies are mistyped, a corrupt one is a violation. One that may be the client's mistake
        makes its key unknown, unless the key is invalid without it.
        """
        # Explaining the violation of every key would be wasted on a client that converts every reply.
        is_suspect = all_keys and self._has_mistyped(self.history.operations[:SAMPLE_SIZE])
        try:
            result = self.check(self.history, all_keys and not is_suspect)
        except ModelError as error:  # some steps cannot read a malformed reply
            return _require_violation(error, self._recheck_keys(self._find_mistyped(), all_keys))
        if result.violation is None:
            return result
        if self._has_mistyped([*result.violation.window, *self.history.operations[:SAMPLE_SIZE]]):
            return self._recheck_keys(self._find_mistyped(), all_keys) or result
        if all_keys:
            with suppress(BudgetExceededError):  # the violation holds even if the other replies are not examined
                return self._recheck_keys(self._find_mistyped(), all_keys) or result
        return result

    def check_isolation(self, isolation: str | None) -> Result:
        """Return the result for an isolation level. Raises ModelError.

        If a mistyped reply makes the check fail, the result is that of `_recheck_isolation`.
        """
        try:
            result = self.check(self.history, False)
        except ModelError as error:
            return _require_violation(error, self._recheck_isolation(self._find_mistyped(), isolation))
        anomalies = result.isolation.anomalies if result.isolation else ()
        readers = [transaction for anomaly in anomalies if anomaly.rule == "garbage" for transaction in anomaly.window]
        if self._has_mistyped([self._operation_at(reader.call_rank) for reader in readers]):
            return self._recheck_isolation(self._find_mistyped(), isolation) or result
        return result

    def _operation_at(self, call_rank: int) -> Operation:
        """Return the operation of the history that has this call rank."""
        operations = self.history.operations
        return operations[bisect_left(operations, call_rank, key=attrgetter("call_rank"))]

    def _has_mistyped(self, operations: Sequence[Operation]) -> bool:
        """Return whether any of the operations has a mistyped reply. May run briefly past the time limit."""
        with interruptible_by(self.meter.with_grace()):
            return any(self.types.find_mistyped(operations))

    def _find_mistyped(self) -> list[MistypedReply]:
        """Return all mistyped replies, in the order in which they returned."""
        with interruptible_by(self.meter.with_grace()):
            return sorted(self.types.find_mistyped(self.history), key=lambda reply: reply.operation.return_rank)

    def _check_without(self, replies: Sequence[MistypedReply], all_keys: bool) -> Result:
        """Check the history without these replies. If one is corrupt, errors yield unknown so that it is not lost."""
        has_verdict = any(reply.is_corrupt for reply in replies)
        try:
            return self.check(self.types.without_mistyped(self.history, replies), all_keys)
        except (BudgetExceededError, ModelError):
            if not has_verdict:
                raise
        return self._report_ambiguous(replies[0], None)

    def _recheck_isolation(self, replies: Sequence[MistypedReply], isolation: str | None) -> Result | None:
        """Return the result for transactions with these mistyped replies, or None if there are none.

        It is invalid if one is corrupt or the history is invalid without them, and otherwise unknown.
        """
        from splitbrain.checkers.transactions.check import with_corrupt_read

        if not replies:
            return None
        others = self._check_without(replies, False)
        if corrupt := next((reply for reply in replies if reply.is_corrupt), None):
            return with_corrupt_read(others, self.history, self.model, isolation, corrupt)
        return others if others.verdict is Verdict.INVALID else self._report_ambiguous(replies[0], None)

    def _recheck_keys(self, replies: Sequence[MistypedReply], all_keys: bool) -> Result | None:
        """Return the result for all keys, or None if no reply is mistyped. A key may also have another violation.

        Unless `all_keys`, the first corrupt reply is reported without checking anything else.
        """
        if not replies:
            return None
        corrupt = self._first_reply_by_key([reply for reply in replies if reply.is_corrupt])
        if corrupt and not all_keys:
            key, reply = next(iter(corrupt.items()))
            results = [self._report_corruption(reply, key)]
        else:
            results = [self._report_corruption(reply, key) for key, reply in corrupt.items()]
            results += self._check_remaining(replies, corrupt, all_keys)
        keys = len(self.history.columns.keys) if self.model.splits_keys else 1
        if keys > 1:
            return combine_results(results, keys, self.history)
        first, *others = results
        reason = " ".join([first.reason, *(other.violation.statement for other in others if other.violation)])
        return replace(first, reason=reason, keys=tuple(results) if others else ())

    def _check_remaining(
        self, replies: Sequence[MistypedReply], corrupt: dict[Key, MistypedReply], all_keys: bool
    ) -> Iterator[Result]:
        """Yield the result of each key without the mistyped replies. A key that had such a reply is never valid."""
        whole = self._check_without(replies, all_keys)
        affected = self._first_reply_by_key(replies)
        parts = whole.keys or ([whole] if whole.violation else [])
        invalid = {part.key for part in parts if part.violation}
        yield from (
            self._report_ambiguous(affected[key], key) for key in affected if key not in invalid and key not in corrupt
        )
        yield from (part for part in parts if part.violation or part.key not in affected)

    def _first_reply_by_key(self, replies: Sequence[MistypedReply]) -> dict[Key, MistypedReply]:
        """Return the first of the replies for each key; under the key None if the model does not split keys."""
        first: dict[Key, MistypedReply] = {}
        for reply in replies:
            first.setdefault(reply.operation.key if self.model.splits_keys else None, reply)
        return first

    def _report_ambiguous(self, reply: MistypedReply, key: Key) -> Result:
        """Return the unknown result for a reply that may be corrupt data or a mistake of the client."""
        question = reply.question(self.history)
        return replace(self._build_result(Verdict.UNKNOWN, question, key), question=question)

    def _report_corruption(self, reply: MistypedReply, key: Key) -> Result:
        """Return the invalid result whose counterexample is one corrupt reply."""
        operation = reply.operation
        operations = self.history.operations
        where = f" ({PurePath(self.history.source).name}:{operation.line})" if operation.line else ""
        sentence = f"{describe_operation(operation)}, but {reply.problem}: corrupt data"
        if reply.is_damaged:
            sentence = one_line(f"process {operation.process} found that {reply.problem}: a damaged value")
        violation = Violation(
            key=key,
            blocked=operation,
            states=(),
            prefix=prefix_operations(self._history_by_key[key].operations, operation.return_rank),
            window=(operation,),
            sentence=sentence + where,
            anomaly=AnomalyName.DAMAGED_VALUE if reply.is_damaged else None,
            judge=_build_rejecting_model(operation, self.model),
            shortest=True,
            span=TimeSpan(operations[0].call_time or 0, operations[-1].call_time or 0),
        )
        return replace(self._build_result(Verdict.INVALID, format_invalid_reason(violation), key), violation=violation)

    @cached_property
    def _history_by_key(self) -> dict[Key, History]:
        """The history of each key; the whole history under the key None if the model does not split keys."""
        if not self.model.splits_keys:
            return {None: self.history}
        with interruptible_by(
            Meter(Budget())
        ):  # a corrupt reply is known by now, and must not be lost to the time limit
            return {part.columns.keys[0]: part for part in self.history.by_key()}

    def _build_result(self, verdict: Verdict, reason: str, key: Key) -> Result:
        """Return a result with this verdict for one key, attributed to the type check instead of an engine."""
        operations = len(self._history_by_key.get(key, self.history))
        return Result(verdict=verdict, reason=reason, engine=ENGINE, why=WHY, operations=operations, key=key)


def _require_violation(error: ModelError, result: Result | None) -> Result:
    """Return the result if it is invalid. Otherwise raise `error`, which says best what is wrong with the history."""
    if result is None or result.verdict is not Verdict.INVALID:
        raise error
    return result


def _build_rejecting_model(corrupt: Operation, model: Model) -> Model:
    """Return a model that rejects the reply: the given one, unless its step cannot even read it."""

    def step(state: State, operation: Operation) -> State | Illegal:
        return ILLEGAL if operation == corrupt else model.step(state, operation)

    try:
        is_rejected = model.step(model.initial, corrupt) is ILLEGAL
    except ModelError:
        return Model(model.name, model.initial, step, per_key=model.splits_keys)
    assert is_rejected, "a value of a type that was never written is not in the initial state either"
    return model
