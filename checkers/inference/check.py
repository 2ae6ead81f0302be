"""Check a history from a file, inferring the model, the initial values and the order of events.

A file need not state any of them. If the verdict depends on a guess, the input is ambiguous: the check raises
ModelError, whose message names the flag that resolves the ambiguity.
"""

import dataclasses
from collections.abc import Iterable, Iterator, Sequence

from msgspec import Struct
from msgspec.structs import replace

from splitbrain.checkers import formats, models
from splitbrain.checkers.api import check, check_versions
from splitbrain.checkers.budget import Meter
from splitbrain.checkers.formats.reader import JEPSEN_FORMATS
from splitbrain.checkers.history import History, Operation
from splitbrain.checkers.history.display import UPDATES, format_value
from splitbrain.checkers.history.sorting import Disorder, TimeOrder
from splitbrain.checkers.inference.initial import MODELS_WITH_UNKNOWN_INITIAL, InitialValue, candidate_initial_values
from splitbrain.checkers.inference.updates import SIZE, STATUS, apply_meanings
from splitbrain.checkers.isolation import IsolationAnomaly
from splitbrain.checkers.leases import UncheckedLeasesError, supports_leases
from splitbrain.checkers.linearizability.keys import has_completed_operation
from splitbrain.checkers.linearizability.results import combine_results
from splitbrain.checkers.models import ModelError
from splitbrain.checkers.models.multi_register import parse_micro_ops
from splitbrain.checkers.models.properties import (
    EVENTUAL,
    EVENTUAL_DATATYPES,
    TOTAL_QUEUE,
    choose_consistency,
)
from splitbrain.checkers.models.replies.normalize import mark_final_reads, normalize_history, refusal_detector
from splitbrain.checkers.models.replies.types import ReplySurvey
from splitbrain.checkers.models.transactions import RW_REGISTER, guess_transaction_model
from splitbrain.checkers.result import Result, Verdict
from splitbrain.checkers.violation import Violation

AUTO = "auto"
MAX_OPERATIONS_FOR_HINT = 10_000  # larger histories are not rechecked just to suggest another model
MAX_OPERATIONS_FOR_WEAKER_PROMISE = 100_000  # that recheck is fast, but needs about 500 bytes for each operation
MAX_TIE_BREAKS = 12
VERSIONED_MODELS = ("versioned-register", "revision-register", "fenced-lock")
NIL_READ_HINT = (
    "a read of nil counts as a read of that value, unlike in Knossos; --nil-read unknown lets it match any value"
)
OLDER_DATA_HINT = "if there was data before the history began, use --init unknown, or give its values with --init"
INITIAL_VALUES_HINT = "if the registers had values before the history began, give them with --init"
ISOLATION_HINT = "to check these transactions against an isolation level, use --model rw-register --isolation LEVEL"
UNORDERED_QUEUE_HINT = "only the order is wrong; if the queue promises none, use --model unordered-queue"
TOTAL_QUEUE_HINT = "if the queue may deliver values again and in any order, use --model total-queue"
REENTRANT_HINT = "if the holder may acquire the lock again, use --model reentrant-lock"
EVENTUAL_HINT = "the final reads are complete; if earlier reads may be stale, use --consistency eventual"
OVERDRAFT_HINT = "the total is intact; if accounts may be overdrawn, use --negative-balances"


class ModelResult(Struct, frozen=True):
    """A result and the name of its model. `parts` are the results that it combines, each with its own model."""

    name: str
    result: Result
    parts: tuple[tuple[Result, models.Model], ...]
    hint: str = ""
    consistency: str | None = None
    is_guessed: bool = False


class ModelCheck(Struct, frozen=True):
    """The check of a loaded history.

    With `counts_versions`, versions are known to count the updates of each key. `results` says what the updates of some
    names return, as one of `updates.MEANINGS`.
    """

    loaded: formats.LoadedHistory
    model: str
    initial: InitialValue
    meter: Meter
    engine: str = "auto"
    all_keys: bool = False
    counts_versions: bool = False
    isolation: str | None = None
    consistency: str | None = None
    negative_balances: bool = False
    results: dict[str, str] = {}
    lease_margin_ns: int | None = None

    @property
    def is_guessed(self) -> bool:
        """Whether the model is left to be inferred from the operations."""
        return self.model == AUTO

    def run(self) -> ModelResult:
        """Check the history, guessing the model if it is AUTO. Raises ModelError if the input is ambiguous.

        The `hint` names options that may change an invalid verdict, or says that versions were ignored.
        """
        history = self.loaded.history
        name = "bank" if self.is_guessed and self.negative_balances else self.model
        name = self._guess_model() if name == AUTO else name
        if self.negative_balances and name != "bank":
            raise ModelError(f"{history.source}: --negative-balances is for the model bank, not {name}; omit it")
        consistency = choose_consistency(history, models.get(name), self.consistency)
        chosen = replace(self, consistency=consistency)
        outcome = chosen._confirm_in_time_order(chosen._check_with_ties(history, self.loaded.ties, name), name)
        outcome = replace(outcome, consistency=consistency)
        if outcome.result.question:
            raise ModelError(outcome.result.question)
        if outcome.result.anomaly is not None and self.loaded.ambiguity_if_invalid:
            raise ModelError(self.loaded.ambiguity_if_invalid)
        if outcome.result.verdict is Verdict.VALID and (ambiguity := self.loaded.find_ambiguity_if_valid(name)):
            raise ModelError(ambiguity)
        if outcome.result.violation is None:
            is_ignored = outcome.name not in VERSIONED_MODELS and any(
                op.version is not None for op in history.columns.examples
            )
            hints = [f"model {outcome.name} ignores the versions in replies"] if is_ignored else []
            anomaly = outcome.result.anomaly
            if name == RW_REGISTER and self.initial.is_default and anomaly and anomaly.rule == "garbage":
                hints.append(INITIAL_VALUES_HINT)
            return replace(outcome, hint="; ".join([*hints, *self._suggest_isolation(name)]))
        blocked = outcome.result.violation.blocked
        window = outcome.result.violation.window
        if (
            ambiguity := self.loaded.ambiguity_if_invalid
            or self._find_truncated_cas(window)
            or self._find_ambiguous_argument(blocked, name)
            or self._find_ambiguous_reply(window, outcome.name)
        ):
            raise ModelError(ambiguity)
        if name == "queue" and self.is_guessed:
            rechecked = self._recheck_as_unordered(outcome)
            return replace(rechecked, hint=rechecked.hint or self._suggest_weaker_promise(name))
        hints = [*self._suggest_options(outcome.result.violation, name), self._suggest_weaker_promise(name)]
        return replace(outcome, hint="; ".join(filter(None, hints)))

    def _guess_model(self) -> str:
        """Return the model that fits the history. With an isolation level, it is one of transactions."""
        history = self.loaded.history
        transactional = guess_transaction_model(history) if self.isolation else None
        name = transactional or models.guess(history, counted=self.counts_versions)
        return "cas-register" if name == "versioned-register" and self.consistency == EVENTUAL else name

    def _suggest_isolation(self, name: str) -> Iterator[str]:
        """Yield a hint if transactions were guessed to be those of a model without isolation levels."""
        examples = self.loaded.history.columns.examples
        if self.is_guessed and name == "multi-register" and all(op.f == "txn" for op in examples):
            yield ISOLATION_HINT

    def _confirm_in_time_order(self, outcome: ModelResult, name: str) -> ModelResult:
        """Recheck in timestamp order if that conflicts with line order. Raises ModelError if the verdicts differ.

        Returns `outcome`, or the result of the recheck if that is unknown.
        """
        loaded = self.loaded
        verdict = outcome.result.verdict
        if loaded.order_by_time is None or verdict is Verdict.UNKNOWN:
            return outcome
        if verdict is Verdict.VALID and loaded.disorder is Disorder.OVERLAP:  # timestamps only allow more
            return outcome
        times = loaded.order_by_time()
        by_time = self._check_with_ties(times.relaxed_history(), times, name)
        if by_time.result.verdict in (verdict, Verdict.UNKNOWN):
            return outcome if by_time.result.verdict is verdict else by_time
        raise ModelError(
            f"{loaded.history.source}: {verdict} in the order of lines, but {by_time.result.verdict} "
            "in the order of times; "
            "use --order file if lines were written as things happened, or --order time if all times share one clock"
        )

    def _check_with_ties(self, history: History, times: TimeOrder | None, name: str) -> ModelResult:
        """Check a history in which equal timestamps may hide the order of a process's operations.

        The relaxed history omits that order, so a violation in it is real. If it is valid, its witness is used to break
        the ties, and the resulting strict history must be valid too. Raises ModelError if `MAX_TIE_BREAKS` attempts are
        inconclusive.
        """
        for _ in range(MAX_TIE_BREAKS):
            relaxed = self._check_history(history, name)
            if times is None or times.is_exact or relaxed.result.verdict is not Verdict.VALID:
                return relaxed
            witnesses = (part.witness or () for part in relaxed.result.keys or (relaxed.result,))
            strict = self._check_history(times.strict_history(witnesses), name)
            anomaly = strict.result.anomaly
            if strict.result.verdict is not Verdict.INVALID or (anomaly and not _depends_on_real_time(anomaly)):
                return replace(strict, result=_drop_tie_break_anomalies(relaxed.result, strict.result))
            history = times.relaxed_history()
        raise ModelError(
            f"{history.source}: several processes end and start operations at the same time, and no linearization was "
            "found that keeps the order of each; record finer times, or log events as they happen and use --order file"
        )

    def _check_history(self, history: History, name: str) -> ModelResult:
        """Check the history against the named model; key by key if the keys have different initial values."""
        if self.loaded.final_events and (name in EVENTUAL_DATATYPES or self.consistency == EVENTUAL):
            history = mark_final_reads(history, self.loaded.final_events)
        if not self.initial.differs_by_key(name, self.loaded):
            return self._check_with_initial(history, name, self.initial.for_model(name, self.loaded))
        model = models.get(name)
        outcomes = list[ModelResult]()
        initial_by_key = {} if self.initial.is_unknown else self.initial.by_key(self.loaded)
        normalized = history if self.results else normalize_history(history, model)  # which may drop results
        parts = [part for part in normalized.by_key() if has_completed_operation(part, model)]
        survey = ReplySurvey(normalized, model)
        for part in parts:
            outcomes.append(
                self._check_with_unknown_initial(part, name, survey)
                if self.initial.is_unknown
                else self._check_with_initial(part, name, initial_by_key.get(part.columns.keys[0]), survey)
            )
            if outcomes[-1].result.verdict is Verdict.INVALID and not self.all_keys:
                break
        if len(parts) < 2:
            return outcomes[0] if outcomes else self._check_with_initial(history, name, None)
        result = combine_results([outcome.result for outcome in outcomes], len(parts), history)
        return ModelResult(
            next((outcome.name for outcome in outcomes if outcome.name != name), name),
            result,
            tuple(outcome.parts[0] for outcome in outcomes),
        )

    def _check_with_unknown_initial(self, history: History, name: str, survey: ReplySurvey) -> ModelResult:
        """Check one key with each candidate initial value. If all are rejected, return the latest violation.

        Returns the first valid result. Failing that, an unknown one takes precedence over violations, unless it only
        asks a `question`.
        """
        rejected: list[tuple[int, ModelResult]] = []
        undecided = None
        if {SIZE, STATUS}.intersection(self.results.values()):
            raise ModelError(f"--init unknown does not work with the meanings {SIZE} and {STATUS}; give initial values")
        normalized = normalize_history(history, models.get(name)) if self.results else history
        for initial in candidate_initial_values(normalized, history if self.results else None):
            outcome = self._check_with_initial(history, name, initial, survey)
            if outcome.result.verdict is Verdict.VALID:
                return outcome
            if outcome.result.violation is not None:
                rejected.append((outcome.result.violation.blocked.return_rank, outcome))
            elif undecided is None or undecided.result.question:
                undecided = outcome
        if undecided is not None and not (undecided.result.question and rejected):
            return undecided
        return max(rejected, key=lambda pair: pair[0])[1]

    def _check_with_initial(
        self, history: History, name: str, initial: object, survey: ReplySurvey | None = None
    ) -> ModelResult:
        """Check the history with a known initial value. For a guessed register, also infer what its versions mean."""
        engine = self.engine
        all_keys = self.all_keys
        meter = self.meter
        margin = self.lease_margin_ns
        has_versions = self.is_guessed and not (self.counts_versions or self.isolation) and _has_versions(history, name)
        has_versions = has_versions and self.consistency != EVENTUAL
        if has_versions and not self.results:
            name, result = check_versions(
                history, initial, engine=engine, all_keys=all_keys, meter=meter, survey=survey, lease_margin=margin
            )
            model = models.get(name, initial)
        else:
            name = "revision-register" if has_versions else name  # the weaker meaning of versions
            model = models.bank(initial, overdrafts=True) if self.negative_balances else models.get(name, initial)
            if self.results:
                history, model = apply_meanings(history, model, self.results)
            result = check(
                history,
                model,
                engine=engine,
                all_keys=all_keys,
                meter=meter,
                isolation=self.isolation,
                consistency=self.consistency,
                survey=survey,
                lease_margin=margin,
            )
            if result.verdict is Verdict.INVALID and self.results and history.has_leases and not supports_leases(model):
                problem = "invalid if nothing expires, but leases cannot be checked together with these results"
                raise UncheckedLeasesError(f"{history.source}: {problem}")
        return ModelResult(name, result, ((result, model),))

    def _find_truncated_cas(self, window: Sequence[Operation]) -> str:
        """Return an error message if the counterexample has a failed cas whose error may be cut off; otherwise ""."""
        history = self.loaded.history
        line = self.loaded.unterminated_cas_line
        if not line:
            return ""
        cas = max((op for op in history if op.returned), key=lambda op: op.return_rank)
        if all(op.line != cas.line for op in window):
            return ""
        return (
            f"{history.source}:{line}: invalid, but the error of this failed cas may be cut off; "
            "add a newline if the line is complete, or use --truncated-tail drop"
        )

    def _find_ambiguous_argument(self, read: Operation, name: str) -> str:
        """Return an error message if a read has an argument that the guessed model ignores; otherwise ""."""
        if not self.is_guessed or name not in MODELS_WITH_UNKNOWN_INITIAL or read.f not in ("read", "get"):
            return ""
        if read.key is not None or read.value is None or read.echoed or read.value in (0, "", ()):
            return ""
        problem = f"{read.f} has the argument {format_value(read.value)}, which model {name} ignores"
        return f"{self.loaded.history.where(read)}: {problem}; record a key as `key`, or confirm with --model {name}"

    def _find_ambiguous_reply(self, window: Iterable[Operation], name: str) -> str:
        """Return an error message if the guessed model treats an apparent refusal as a success; otherwise ""."""
        history = self.loaded.history
        unexplained = (op for op in window if op.f not in self.results)
        op = next(filter(refusal_detector(history), unexplained), None) if self.is_guessed else None
        if op is None:
            return ""
        problem = f"{op.f} returned {format_value(op.result)}, and invalid if that means success"
        advice = f"use --result {op.f}=status or record it as fail or info"
        return f"{history.where(op)}: {problem}; {advice}, or confirm with --model {name}"

    def _suggest_options(self, violation: Violation, name: str) -> Iterator[str]:
        """Yield the options that may change an invalid verdict."""
        is_knossos_model = self.loaded.form in JEPSEN_FORMATS and name not in EVENTUAL_DATATYPES
        if is_knossos_model and any(_reads_nil(op, name) for op in violation.window):
            yield NIL_READ_HINT
        if name in MODELS_WITH_UNKNOWN_INITIAL and self.initial.is_default and _precedes_all_updates(violation):
            yield OLDER_DATA_HINT
        yield from self._suggest_isolation(name)

    def _suggest_weaker_promise(self, name: str) -> str:
        """Return the option for a weaker promise than the model's if the history is valid with it; otherwise ""."""
        history = self.loaded.history
        if len(history) > MAX_OPERATIONS_FOR_WEAKER_PROMISE:
            return ""
        meter = self.meter.part(steps=10 * max(len(history), MAX_OPERATIONS_FOR_HINT), share=0.5)
        weaker = replace(self, meter=meter, engine="auto", all_keys=False)
        if name in ("lock", "mutex"):
            name = "reentrant-lock"
            hint = REENTRANT_HINT
        elif name in ("queue", "unordered-queue"):
            name = TOTAL_QUEUE
            hint = TOTAL_QUEUE_HINT
        elif name == "bank" and not self.negative_balances:
            weaker = replace(weaker, negative_balances=True)
            hint = OVERDRAFT_HINT
        elif name in ("set", "counter") and choose_consistency(history, models.get(name), self.consistency) is None:
            weaker = replace(weaker, consistency=EVENTUAL)
            hint = EVENTUAL_HINT
        else:
            return ""
        try:
            return hint if weaker._check_history(history, name).result.verdict is Verdict.VALID else ""
        except ModelError:  # the weaker model lacks an operation, or takes no initial value
            return ""

    def _recheck_as_unordered(self, as_queue: ModelResult) -> ModelResult:
        """Recheck an invalid queue as an unordered queue, since FIFO order was only a guess.

        Jepsen's own queue checkers require no order, so its files are ambiguous unless both models reject them. Other
        files only get a hint.
        """
        history = self.loaded.history
        is_jepsen = self.loaded.form in JEPSEN_FORMATS
        if not is_jepsen and len(history) > MAX_OPERATIONS_FOR_HINT:
            return as_queue
        meter = self.meter.part(steps=None if is_jepsen else 10 * MAX_OPERATIONS_FOR_HINT, share=0.5)
        if any(op.f == "enqueue" and op.value is None for op in history):  # only `queue` can hold null
            return as_queue
        unordered = replace(self, meter=meter, engine="auto")._check_history(history, "unordered-queue")
        verdict = unordered.result.verdict
        if not is_jepsen:
            return replace(as_queue, hint=UNORDERED_QUEUE_HINT if verdict is Verdict.VALID else "")
        if verdict is Verdict.INVALID:  # its counterexample holds for both models
            return replace(unordered, name=as_queue.name)
        verdicts = f"invalid as a queue, but {verdict} as an unordered-queue"
        raise ModelError(f"{history.source}: {verdicts}, and the file may mean either; choose with --model")


def _drop_tie_break_anomalies(relaxed: Result, strict: Result) -> Result:
    """Return the strict result without the anomalies that may only come from how ties were broken."""
    if (isolation := strict.isolation) is None or relaxed.isolation is None:
        return strict
    certain = [anomaly for anomaly in isolation.anomalies if not _depends_on_real_time(anomaly)]
    certain += filter(_depends_on_real_time, relaxed.isolation.anomalies)
    unproved = {*isolation.undecided, *(level for anomaly in isolation.anomalies for level in anomaly.rules_out)}
    undecided = sorted(unproved.difference(*(anomaly.rules_out for anomaly in certain)))
    revised = replace(isolation, anomalies=certain, undecided=undecided)
    reason = strict.reason.replace(isolation.summary, revised.summary)
    return dataclasses.replace(strict, isolation=revised, reason=reason)


def _depends_on_real_time(anomaly: IsolationAnomaly) -> bool:
    """Return whether the proof has a real-time edge. `rule` is Elle's name of the anomaly, which never changes."""
    return anomaly.rule.endswith("-realtime")


def _reads_nil(op: Operation, name: str) -> bool:
    """Return whether a successful read returned null or, if the model `name` is multi-register, a txn read null."""
    if op.status == "ok" and op.f == "txn" and name == "multi-register":
        return any(not step.writes and step.value is None for step in parse_micro_ops(op))
    return op.status == "ok" and op.f == "read" and op.result is None


def _precedes_all_updates(violation: Violation) -> bool:
    """Return whether no update had replaced the initial value when the blocked operation was called."""
    updates = (op for op in violation.prefix if op.f in UPDATES - {"append"} or op.f == "cas")
    return not any(op.status == "ok" and op.return_rank < violation.blocked.call_rank for op in updates)


def _has_versions(history: History, guessed: str) -> bool:
    """Return whether the guess is versioned-register, or a register whose successful updates all have versions."""
    if guessed not in ("register", "cas-register"):
        return guessed == "versioned-register"
    updates = [op for op in history.columns.examples if op.f in ("write", "put", "set", "cas") and op.status == "ok"]
    return bool(updates) and all(op.version is not None for op in updates)
