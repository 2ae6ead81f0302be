"""Check a history that was read from a file: with which model, from which initial values, and in which order.

A file leaves some of this open. Where the verdict depends on it, the user is asked.
"""

import dataclasses
from collections.abc import Iterable, Iterator

from msgspec import Struct
from msgspec.structs import replace

from splitbrain.checkers import formats, models
from splitbrain.checkers.api import check, check_versions
from splitbrain.checkers.budget import Meter
from splitbrain.checkers.formats.reader import OF_JEPSEN
from splitbrain.checkers.history import History, Operation
from splitbrain.checkers.history.display import UPDATES, format_value
from splitbrain.checkers.history.event_order import Disorder, TimeOrder
from splitbrain.checkers.inference.initial_value import InitialValue
from splitbrain.checkers.linearizability.check import has_completed_operation
from splitbrain.checkers.linearizability.combine_keys import combine_results
from splitbrain.checkers.models import ModelError
from splitbrain.checkers.models.initial_values import MODELS_WITH_UNKNOWN_INITIAL, candidate_initial_values
from splitbrain.checkers.models.multi_register import parse_micro_ops
from splitbrain.checkers.models.normalize_replies import normalize_history, refusal_detector
from splitbrain.checkers.models.type_mismatch import ReplySurvey
from splitbrain.checkers.result import Result, Verdict, Violation

AUTO = "auto"
MOST_FOR_A_HINT = 10_000  # operations that are checked again only to suggest another model
MOST_TIE_BREAKS = 12
WITH_VERSIONS = ("versioned-register", "revision-register", "fenced-lock")
NIL_READ = "a read of nil counts as a read of that value, unlike in Knossos; --nil-read unknown lets it fit any"
OLDER_DATA = "if there was data before the history began, use --init unknown, or give its values with --init"
UNORDERED = "only the order is wrong; if the queue promises none, use --model unordered-queue"


class Judged(Struct, frozen=True):
    """A result and the name of its model. `parts` are the results that it is made of, each with its own model."""

    name: str
    result: Result
    parts: tuple[tuple[Result, models.Model], ...]
    hint: str = ""


class ModelCheck(Struct, frozen=True):
    """How to check what was read. `counted`: versions are known to count the updates of each key."""

    reading: formats.Reading
    model: str
    initial: InitialValue
    meter: Meter
    engine: str = "auto"
    all_keys: bool = False
    counted: bool = False
    isolation: str | None = None

    def judged(self) -> Judged:
        """Return the result. Raises ModelError with a question."""
        history = self.reading.history
        name = models.guess(history, counted=self.counted) if self.model == AUTO else self.model
        judged = self._in_either_order(self._with_ties(history, self.reading.ties, name), name)
        if judged.result.question:
            raise ModelError(judged.result.question)
        if judged.result.anomaly is not None and self.reading.doubt:
            raise ModelError(self.reading.doubt)
        if judged.result.verdict is Verdict.VALID and name == "fenced-lock" and self.reading.about_tokens:
            raise ModelError(self.reading.about_tokens)
        if judged.result.violation is None:
            is_ignored = judged.name not in WITH_VERSIONS and any(
                one.version is not None for one in history.columns.examples
            )
            return replace(judged, hint=f"model {judged.name} ignores the versions in replies" if is_ignored else "")
        blocked, window = judged.result.violation.blocked, judged.result.violation.window
        if doubt := self.reading.doubt or self._about_argument(blocked, name) or self._about_reply(window, judged.name):
            raise ModelError(doubt)
        if name == "queue" and self.model == AUTO:
            return self._in_any_order(judged)
        return replace(judged, hint="; ".join(self._hints(judged.result.violation, name)))

    def _in_either_order(self, judged: Judged, name: str) -> Judged:
        """Return the result by lines, unless times contradict them and lead to another one."""
        reading, verdict = self.reading, judged.result.verdict
        if reading.by_time is None or verdict is Verdict.UNKNOWN:
            return judged
        if verdict is Verdict.VALID and reading.disorder is Disorder.OVERLAP:  # which only allows more
            return judged
        times = reading.by_time()
        other = self._with_ties(times.relaxed_history(), times, name)
        if other.result.verdict in (verdict, Verdict.UNKNOWN):
            return judged if other.result.verdict is verdict else other
        raise ModelError(
            f"{reading.history.source}: {verdict} in the order of lines, but {other.result.verdict} in that of times; "
            "use --order file if lines were written as things happened, or --order time if all times are of one clock"
        )

    def _with_ties(self, history: History, times: TimeOrder | None, name: str) -> Judged:
        """Return a result that is valid only if every process keeps its order. Raises ModelError with a question."""
        for _ in range(MOST_TIE_BREAKS):
            relaxed = self._of(history, name)
            if times is None or times.is_exact or relaxed.result.verdict is not Verdict.VALID:
                return relaxed
            witnesses = (part.witness or () for part in relaxed.result.keys or (relaxed.result,))
            strict = self._of(times.strict_history(witnesses), name)
            anomaly = strict.result.anomaly
            if strict.result.verdict is not Verdict.INVALID or (anomaly and not anomaly.rule.endswith("-realtime")):
                return replace(strict, result=_with_real_time_of(relaxed.result, strict.result))
            history = times.relaxed_history()
        raise ModelError(
            f"{history.source}: several processes end and start operations at the same time, and no linearization was "
            "found that keeps the order of each; record finer times, or log events as they happen and use --order file"
        )

    def _of(self, history: History, name: str) -> Judged:
        if not self.initial.differs_by_key(name, self.reading):
            return self._from(history, name, self.initial.of(name, self.reading))
        model, found = models.get(name), list[Judged]()
        given = {} if self.initial.is_unknown else self.initial.by_key(self.reading)
        whole = normalize_history(history, model)
        parts, survey = (
            [part for part in whole.by_key() if has_completed_operation(part, model)],
            ReplySurvey(whole, model),
        )
        for part in parts:
            found.append(
                self._from_any(part, name, survey)
                if self.initial.is_unknown
                else self._from(part, name, given.get(part.columns.keys[0]), survey)
            )
            if found[-1].result.verdict is Verdict.INVALID and not self.all_keys:
                break
        if len(parts) < 2:
            return found[0] if found else self._from(history, name, None)
        result = combine_results([one.result for one in found], len(parts), history)
        return Judged(
            next((one.name for one in found if one.name != name), name), result, tuple(one.parts[0] for one in found)
        )

    def _from_any(self, history: History, name: str, survey: ReplySurvey) -> Judged:
        """Return the result for the initial value that explains most of the history of one key."""
        refuted: list[tuple[int, Judged]] = []
        undecided = None
        for initial in candidate_initial_values(history):
            judged = self._from(history, name, initial, survey)
            if judged.result.verdict is Verdict.VALID:
                return judged
            if judged.result.violation is not None:
                refuted.append((judged.result.violation.blocked.return_rank, judged))
            elif undecided is None or undecided.result.question:
                undecided = judged
        if undecided is not None and not (undecided.result.question and refuted):
            return undecided
        return max(refuted, key=lambda pair: pair[0])[1]

    def _from(self, history: History, name: str, initial: object, survey: ReplySurvey | None = None) -> Judged:
        engine, all_keys, meter = self.engine, self.all_keys, self.meter
        if self.model == AUTO and not (self.counted or self.isolation) and _has_versions(history, name):
            name, result = check_versions(
                history, initial, engine=engine, all_keys=all_keys, meter=meter, survey=survey
            )
        else:
            result = check(
                history,
                models.get(name, initial),
                engine=engine,
                all_keys=all_keys,
                meter=meter,
                isolation=self.isolation,
                survey=survey,
            )
        return Judged(name, result, ((result, models.get(name, initial)),))

    def _about_argument(self, read: Operation, name: str) -> str:
        """Return a question if a read was asked for something, which the guessed model has ignored."""
        if self.model != AUTO or name not in MODELS_WITH_UNKNOWN_INITIAL or read.f not in ("read", "get"):
            return ""
        if read.key is not None or read.value is None or read.echoed or read.value in (0, "", ()):
            return ""
        problem = f"{read.f} has the argument {format_value(read.value)}, which model {name} ignores"
        return f"{self.reading.history.where(read)}: {problem}; record a key as `key`, or confirm with --model {name}"

    def _about_reply(self, window: Iterable[Operation], name: str) -> str:
        """Return a question if an update seems to have been refused, which the guessed model has not understood."""
        history = self.reading.history
        one = next(filter(refusal_detector(history), window), None) if self.model == AUTO else None
        if one is None:
            return ""
        problem = f"{one.f} returned {format_value(one.result)}, and invalid if that means success"
        return f"{history.where(one)}: {problem}; record it as fail or info, or confirm with --model {name}"

    def _hints(self, violation: Violation, name: str) -> Iterator[str]:
        """Yield the options that may change an invalid verdict."""
        if self.reading.form in OF_JEPSEN and any(_reads_nil(one, name) for one in violation.window):
            yield NIL_READ
        if name in MODELS_WITH_UNKNOWN_INITIAL and self.initial.is_default and _comes_first(violation):
            yield OLDER_DATA

    def _in_any_order(self, as_queue: Judged) -> Judged:
        """Return what to say of an invalid queue whose order was only guessed. Jepsen's own checkers ask for none."""
        history, of_jepsen = self.reading.history, self.reading.form in OF_JEPSEN
        if not of_jepsen and len(history) > MOST_FOR_A_HINT:
            return as_queue
        allowance = self.meter.part(steps=None if of_jepsen else 10 * MOST_FOR_A_HINT, share=0.5)
        if any(one.f == "enqueue" and one.value is None for one in history):  # which only a queue can hold
            return as_queue
        unordered = replace(self, meter=allowance, engine="auto")._of(history, "unordered-queue")
        verdict = unordered.result.verdict
        if not of_jepsen:
            return replace(as_queue, hint=UNORDERED if verdict is Verdict.VALID else "")
        if verdict is Verdict.INVALID:  # its window holds for both
            return replace(unordered, name=as_queue.name)
        verdicts = f"invalid as a queue, but {verdict} as an unordered-queue"
        raise ModelError(f"{history.source}: {verdicts}, and both fit; name one with --model")


def _with_real_time_of(relaxed: Result, strict: Result) -> Result:
    """Return the strict result without the anomalies that may only come from how ties were broken."""
    if (found := strict.isolation) is None or relaxed.isolation is None:
        return strict
    certain = [one for one in found.anomalies if not one.rule.endswith("-realtime")]
    certain += [one for one in relaxed.isolation.anomalies if one.rule.endswith("-realtime")]
    unproved = {*found.undecided, *(level for one in found.anomalies for level in one.rules_out)}
    kept = replace(found, anomalies=certain, undecided=sorted(unproved.difference(*(one.rules_out for one in certain))))
    return dataclasses.replace(strict, isolation=kept, reason=strict.reason.replace(found.summary, kept.summary))


def _reads_nil(one: Operation, name: str) -> bool:
    if one.status == "ok" and one.f == "txn" and name == "multi-register":
        return any(not step.writes and step.value is None for step in parse_micro_ops(one))
    return one.status == "ok" and one.f == "read" and one.result is None


def _comes_first(violation: Violation) -> bool:
    """Return whether no update had replaced the initial value when the blocked operation was called."""
    updates = (one for one in violation.prefix if one.f in UPDATES - {"append"} or one.f == "cas")
    return not any(one.status == "ok" and one.return_rank < violation.blocked.call_rank for one in updates)


def _has_versions(history: History, guessed: str) -> bool:
    """Return whether the history is one of registers whose updates all tell their versions."""
    if guessed not in ("register", "cas-register"):
        return guessed == "versioned-register"
    updates = [one for one in history.columns.examples if one.f in ("write", "cas") and one.status == "ok"]
    return bool(updates) and all(one.version is not None for one in updates)
