"""Check a history with leases key by key: search, then replay the witness or confirm a counterexample."""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import partial
from pathlib import PurePath
from typing import NamedTuple

from splitbrain.checkers.anomalies.signature import BrokenRule, find_violated_rule
from splitbrain.checkers.budget import BudgetExceededError, Meter
from splitbrain.checkers.history import History, Key, Operation
from splitbrain.checkers.history.clocks import WrongClock
from splitbrain.checkers.history.display import format_value, one_line, pluralize
from splitbrain.checkers.history.history import prefix_operations
from splitbrain.checkers.history.leases import DEFAULT_MARGIN_SHARE
from splitbrain.checkers.history.times import TimeFormatter, TimeSpan
from splitbrain.checkers.leases import LOCK_MODELS, keys, locks
from splitbrain.checkers.leases.counterexample import Counterexample, find_conflict, find_stretch
from splitbrain.checkers.leases.deadlines import Deadlines, has_timed_lease, suspect_clock
from splitbrain.checkers.leases.model import Specification
from splitbrain.checkers.leases.search import Witness, search
from splitbrain.checkers.linearizability import wing_gong
from splitbrain.checkers.linearizability.decision import Answer
from splitbrain.checkers.linearizability.dispatch import WING_GONG, is_automatic, is_reference
from splitbrain.checkers.linearizability.results import combine_results, format_invalid_reason
from splitbrain.checkers.linearizability.witness import REPLAY_OUT_OF_BUDGET, replay
from splitbrain.checkers.models import Model, ModelError
from splitbrain.checkers.models.replies.types import ReplySurvey
from splitbrain.checkers.result import Result, Verdict, build_empty_result, valid_reason
from splitbrain.checkers.violation import Violation, ViolationSource

ENGINE = "leases"
WHY = "the operations have leases"

_CONFIRMATION_STEPS = 500_000


class _UnconfirmedError(Exception):
    """The Wing-Gong search has not rejected a counterexample, usually because it ran out of steps."""


class LeaseCheck(NamedTuple):
    """The check of normalized histories against a wrapped model. `margin` is as in `Deadlines`."""

    model: Model
    survey: ReplySurvey
    margin: float | None
    engine: str
    meter: Meter

    def run(self, history: History) -> Result:
        """Return the result for all keys. Its violation lists one violation of each other kind. Raises ModelError."""
        if not (is_automatic(self.engine) or is_reference(self.engine)):
            raise ModelError(f"engine {self.engine} cannot check leases; use --engine auto or --engine reference")
        _require_times(history)
        span = TimeSpan(history.operations[0].call_time or 0, history.operations[-1].call_time or 0)
        clocks = _list_wrong_clocks(history)
        results = list(self._check_keys(history, clocks, span))
        is_decided = all(result.verdict is not Verdict.UNKNOWN for result in results)
        if is_decided and not any(op.returned for result in results for op in result.relevant):
            return build_empty_result(len(history))

        key_count = len(history.columns.keys)
        result = results[0] if key_count == 1 else combine_results(results, key_count, history)
        excuses = tuple(dict.fromkeys(clock for part in results for clock in part._excuses))
        result = replace(result, _excuses=excuses)
        if result.violation is not None:
            source = ViolationSource(history, self.model, self.survey)
            return result.with_violation(_collect_kinds(results, source))
        if result.verdict is Verdict.VALID:
            clauses = [result.reason, *self._list_caveats(history, results, span)]
            return replace(result, reason="; ".join(clauses))
        return result

    def _check_keys(self, history: History, clocks: Sequence[WrongClock], span: TimeSpan) -> Iterator[Result]:
        """Yield the result of each key. Wrong clocks are consulted only for a key that is not valid without them."""
        for part in history.by_key():
            operations = [op for op in part if self.model.is_relevant(op)]
            result = self._check_key(part, operations, Deadlines(self.margin), span)
            if result.verdict is not Verdict.VALID and clocks:
                deadlines = Deadlines(self.margin, clocks)
                result = self._check_key(part, operations, deadlines, span)
                if result.verdict is Verdict.VALID:
                    used = dict.fromkeys(clock for op in result.relevant for clock in deadlines.list_excuses(op))
                    result = replace(result, _excuses=tuple(used))
            yield result
            if self.meter.exhausted and result.verdict is not Verdict.VALID:  # or unchecked keys would count as valid
                return

    def _check_key(
        self, history: History, operations: Sequence[Operation], deadlines: Deadlines, span: TimeSpan
    ) -> Result:
        create_datatype = locks.Lock if self.model.name in LOCK_MODELS else keys.Key
        specification = Specification(create_datatype(self.model, operations, deadlines), deadlines)
        steps_before = self.meter.steps
        witness = violation = None
        try:
            proof = self._prove(specification, span)
            if isinstance(proof, Counterexample):
                violation = self._confirm(proof, history, specification, span)
                verdict, reason = Verdict.INVALID, format_invalid_reason(violation)
            else:
                witness = self._replay(proof, specification)
                verdict, reason = Verdict.VALID, valid_reason(len(history))
        except (BudgetExceededError, _UnconfirmedError) as error:
            verdict, reason = Verdict.UNKNOWN, str(error)
        return Result(
            verdict=verdict,
            reason=reason,
            engine=ENGINE if is_automatic(self.engine) else self.engine,
            why=WHY if is_automatic(self.engine) else WING_GONG.why,
            operations=len(history),
            key=history.columns.keys[0],
            steps=self.meter.steps - steps_before,
            witness=witness,
            violation=violation,
            relevant=specification.datatype.operations,
        )

    def _prove(self, specification: Specification, span: TimeSpan) -> Witness | Counterexample:
        """Return a witness or a counterexample, neither of which is verified yet. Raises BudgetExceededError."""
        operations = specification.datatype.operations
        start_values = [specification.datatype.initial]
        if is_reference(self.engine):
            decision = wing_gong.search(operations, specification.build_model(start_values), self.meter)
            if decision.answer is Answer.OUT_OF_BUDGET:
                raise BudgetExceededError(self.meter.exhausted)
            if decision.answer is Answer.LINEARIZABLE:
                return Witness([operations[index] for index in decision.order])
            # It does not say where it got stuck, which the choice of a counterexample needs to know.

        refute = partial(find_conflict, operations, specification=specification, span=span)
        witness, blocked, _ = search(operations, specification, start_values, self.meter, refute)
        if witness is not None:
            return witness
        assert blocked is not None, "an outcome has one of the two"
        return refute(blocked) or find_stretch(operations, blocked, specification, self.meter.part())

    def _replay(self, witness: Witness, specification: Specification) -> Sequence[Operation]:
        """Return the order of the witness, once it is verified. Raises BudgetExceededError."""
        datatype = specification.datatype
        model = specification.build_model([datatype.initial], witness.expiries)
        error = replay(witness.order, datatype.operations, model, self.meter.part())
        if error is REPLAY_OUT_OF_BUDGET:
            raise BudgetExceededError(f"the search found a linearization, but {error}")
        assert error is None, f"the witness is a linearization: {error}"
        return witness.order

    def _confirm(
        self, example: Counterexample, history: History, specification: Specification, span: TimeSpan
    ) -> Violation:
        """Return the violation if the Wing-Gong search rejects the counterexample. Raises _UnconfirmedError."""
        meter = self.meter.with_grace().part(steps=_CONFIRMATION_STEPS)
        if wing_gong.search(example.window, example.judge, meter).answer is not Answer.NOT_LINEARIZABLE:
            raise _UnconfirmedError("the search found a contradiction, but the Wing-Gong search did not confirm it")
        blocked = example.blocked
        where = f" ({PurePath(history.source).name}:{blocked.line})" if blocked.line else ""
        last_return = max(op.return_rank for op in example.window if op.returned)
        return Violation(
            key=history.columns.keys[0],
            blocked=blocked,
            states=(),
            prefix=prefix_operations(specification.datatype.operations, last_return),
            window=tuple(example.window),
            sentence=one_line(example.sentence + where),
            judge=example.judge,
            shortest=example.is_minimal,
            span=span,
            anomaly=example.anomaly,
        )

    def _list_caveats(self, history: History, results: Sequence[Result], span: TimeSpan) -> Iterator[str]:
        """Yield what a valid verdict has allowed for."""
        timed = next(filter(has_timed_lease, history), None)
        if timed is not None:
            times = TimeFormatter([timed], span)
            margin = f"{DEFAULT_MARGIN_SHARE:.0%}" if self.margin is None else times.format_duration(self.margin)
            yield f"leases were checked with a margin of {margin}"
        excused: list[Key] = [result.key for result in results if result._excuses]
        if excused:
            fault = history.faults.find_clock_fault()
            cause = "a wrong clock" if fault is None else f"the fault {format_value(fault.name)}"
            yield f"leases of {len(excused)} {pluralize('key', len(excused))} ended early, which {cause} may explain"


def _require_times(history: History) -> None:
    """Raise ModelError if leases have to be compared with times that the history lacks."""
    if not any(map(has_timed_lease, history)):
        return
    for op in history:
        if op.call_time is None or (op.returned and op.return_time is None):
            advice = "record the time of every call and return, or leave the leases out"
            raise ModelError(f"{history.where(op)}: {op.f} has no time, but the history has leases; {advice}")


def _list_wrong_clocks(history: History) -> Sequence[WrongClock]:
    """Return the wrong clocks in the run's ledger. Without a ledger, a clock operation has an unknown size."""
    fault = history.faults.find_clock_fault()
    if fault is not None:
        return [suspect_clock(history, fault.rank)]
    return history.faults.wrong_clocks or ()


def _collect_kinds(results: Sequence[Result], source: ViolationSource) -> Violation:
    """Return the first violation, with one violation of each other kind as its `others`."""
    by_kind: dict[BrokenRule, Violation] = {}
    for result in results:
        if result.violation is not None:
            violation = replace(result.violation, source=source)
            by_kind.setdefault(find_violated_rule(violation), violation)
    first, *others = by_kind.values()
    return replace(first, others=tuple(others))
