"""Turn a run's failure into what the reproducer looks for: an exit, a log line, silence or a wrong answer."""

from __future__ import annotations

import math
import re
from collections.abc import Iterator, Sequence
from itertools import islice
from pathlib import Path

from msgspec.structs import replace

from splitbrain.checkers.budget import Budget
from splitbrain.checkers.history import NEMESIS, Event, History, Key, Operation
from splitbrain.checkers.models.properties import EVENTUAL
from splitbrain.checkers.result import Result, Verdict
from splitbrain.harness.checks.findings import MISSING_DATA_RULE
from splitbrain.harness.checks.node_exits import ExitRow, is_named_by
from splitbrain.harness.checks.outcome import LivenessViolation
from splitbrain.harness.cluster.ledger import EXITS, RECOVERY
from splitbrain.harness.definition.test import Test
from splitbrain.harness.report.bug.expectation import (
    KeyHistory,
    Question,
    choose_question,
    list_answers,
    split_by_key,
)
from splitbrain.harness.report.bug.saved_data import Restart
from splitbrain.harness.report.bug.support.answers import Answer, Expectation
from splitbrain.harness.report.bug.support.check import Symptom
from splitbrain.harness.report.bug.support.clients import STATUS_CALL, Call
from splitbrain.harness.run.operations.data import create_workload, get_padding
from splitbrain.harness.store import HISTORY
from splitbrain.harness.stored_runs.logs import find_cited_line
from splitbrain.harness.stored_runs.run import SavedResults, convert_or_none, read_events
from splitbrain.harness.systems.base import System
from splitbrain.harness.systems.support import list_own_attributes
from splitbrain.harness.timeline.violation import Violation, find_violation
from splitbrain.harness.workloads.auditable import Auditable
from splitbrain.harness.workloads.base import HasStreamReads

_MIN_LIMIT_S = 10.0
_CATCH_UP_S = 3.0
"""How long a wrong answer must last, unless the system is eventually consistent and names its own time."""
_DELAY_S = 8.0
"""How long a cluster that serves is watched for a crash, or for elements that a queue delivers late."""
_CHECK_LIMIT_S = 10.0
_MAX_LINE_LENGTH = 1000
_SPECIFIC_SIGNALS = ("SIGSEGV", "SIGBUS", "SIGILL", "SIGFPE")
"""These strike without a message, so the last line of the log is only there by chance."""


class Symptoms:
    """The symptom of a check's failure, for each restart. Raises `UsageError` for an error in the adapter."""

    def __init__(self, run: Path, test: Test, system: System, results: SavedResults, check: str) -> None:
        self._run = run
        self._nodes = test.nodes
        self._system = system
        self._results = results
        self._check = check
        self._workload = create_workload(test, system)
        self._violation = find_violation(results, check) or Violation()
        self._default = Symptom([STATUS_CALL], max(test.recovery_limit_s, _MIN_LIMIT_S), _CATCH_UP_S)

        events = read_events(run / HISTORY) or []
        self._events = [event for event in events if event.process != NEMESIS]
        try:
            self._by_key = split_by_key(self._workload, History.of_events(self._events, HISTORY))
        except (ValueError, TypeError):  # the file is not the history of this workload
            self._by_key = {}
        self.damage: str | None = None
        is_complete = len(events) >= results.lines.get(HISTORY, 0)
        if not is_complete or (self._events and not self._by_key):
            self._by_key = {}  # what a part of the history lacks could make a right answer look wrong
            self.damage = "The run's history is missing or damaged, so the script cannot judge the nodes' answers."

    def describe(self, restart: Restart) -> Symptom:
        if symptom := self._describe_exit() or self._describe_fatal_line():
            return symptom  # it speaks for itself, whatever data the other nodes have

        if self._check == "linearizable" or self._violation.rule == MISSING_DATA_RULE:
            symptom = self._describe_wrong_answer(restart)
        elif self._check == RECOVERY:
            symptom = self._describe_silence()
        else:
            symptom = self._give_up(f"this script cannot repeat the check `{self._check}`")
        empty = [node for node in self._nodes if node not in restart.data]
        if empty and symptom.doubt is None:
            return symptom._replace(doubt=f"no data of {', '.join(empty)} was saved")
        if restart.is_blank and symptom.expectation is not None:
            return symptom._replace(doubt="the saved data has no file: the nodes keep theirs in memory or elsewhere")
        return symptom

    def _give_up(self, doubt: str) -> Symptom:
        return self._default._replace(calls=self._choose_reads() or [STATUS_CALL], doubt=doubt)

    # -- exits and log lines

    def _describe_exit(self) -> Symptom | None:
        row = self._find_exit()
        if row is None:
            return None
        line = None
        if row.cause and row.signal not in _SPECIFIC_SIGNALS:
            line = _drop_cut_word(row.cause.partition(" ... ")[0])  # a cause may join two lines with dots
        return self._watch_under_traffic()._replace(exit_status=row.status, line=line)

    def _find_exit(self) -> ExitRow | None:
        rows = convert_or_none(self._results.exits, list[ExitRow]) or []
        if self._check == EXITS and self._results.find_cited_position(EXITS) is None:
            time_s = (self._violation.time_ns or 0) / 1e9
            return min((row for row in rows if row.is_failure), key=lambda row: abs(row.time - time_s), default=None)
        if self._check == RECOVERY:
            return next((row for row in reversed(rows) if is_named_by(row, self._violation.rule)), None)
        return None

    def _describe_fatal_line(self) -> Symptom | None:
        cited = find_cited_line(self._run, self._results, self._check)
        if cited is None:
            return None
        with cited.path.open("rb") as log:
            line = next(islice(log, cited.number - 1, None), b"").decode(errors="replace").strip()
        if len(line) > _MAX_LINE_LENGTH:
            line = line[:_MAX_LINE_LENGTH].rpartition(" ")[0]
        return self._watch_under_traffic()._replace(line=line) if line else None

    def _watch_under_traffic(self) -> Symptom:
        """Return a symptom with a read and an update, since a node may fail only when it serves them."""
        calls = [*self._choose_reads(), *self._choose_updates()]
        return self._default._replace(calls=calls or [STATUS_CALL], settle_s=_DELAY_S)

    # -- nodes that do not serve

    def _describe_silence(self) -> Symptom:
        violation = convert_or_none(self._results.checks[self._check].violation, LivenessViolation)
        if violation is None or violation.lasting or violation.rule.startswith("a node exited"):
            return self._give_up("this script cannot recognize the failure of the test")

        summary = (violation.problem or "").partition(";")[0]
        named = [node for node in self._nodes if node in re.findall(r"[\w.-]+", summary)]
        if "no answer from" in violation.rule:
            symptom = self._default._replace(silent=named or self._nodes)
            if "form" in list_own_attributes(type(self._system)):
                return symptom._replace(doubt="a node may be waiting for what the test did to form the cluster")
            return symptom

        calls = self._choose_reads(violation.unserved)
        failed = self._find_last_failure()
        if failed is not None and self._workload.is_update(failed):
            calls += self._choose_updates()
        if not calls:
            return self._give_up("this script cannot perform the operations that failed")
        # Only an audit, which has a time, names the nodes that do not serve. Other problems name leaders, for example.
        silent = named if named and violation.time_ns is not None else self._nodes
        error = None
        if failed is not None and failed.error:
            # The history has `OSError: disk full` for the message `disk full`.
            error = re.sub(r"^\w+: (?=.)", "", _drop_cut_word(failed.error))
        return self._default._replace(calls=calls, silent=silent, error=error)

    def _find_last_failure(self) -> Event | None:
        return next((event for event in reversed(self._events) if event.type in ("fail", "info")), None)

    def _choose_reads(self, preferred: Sequence[Key] = ()) -> list[Call]:
        """Return a read of a key that the cluster has failed to serve, if the workload has reads."""
        failed = self._find_last_failure()
        keys = [*preferred, *([failed.key] if failed else []), *self._by_key]
        key = next((key for key in keys if key in self._by_key), 0)
        question = choose_question(self._workload, KeyHistory(key, (), 0, 0))
        return [question.call] if question else []

    def _choose_updates(self) -> list[Call]:
        """Return an update of a fresh key, if the workload has one."""
        workload = self._workload
        if not (isinstance(workload, Auditable) and workload.is_auditable and workload.has_independent_keys):
            return []
        key = 1 + max((key for key in self._by_key if isinstance(key, int)), default=0)
        update = workload.build_preload(key, value=1, thread=0)
        padding = get_padding(workload)
        value = padding.pad(update.value) if padding else update.value
        # A list beside a key holds further arguments, as in `put(key, name, value)`.
        values = value if isinstance(value, list) and update.key is not None else [value]
        return [self._build_call(update.f, update.key, *values)._replace(form="update", register=key)]

    def _build_call(self, f: str, *arguments: object) -> Call:
        method = self._workload.methods.get(f, f.replace("-", "_"))
        return Call(method, [argument for argument in arguments if argument is not None])

    # -- wrong answers

    def _describe_wrong_answer(self, restart: Restart) -> Symptom:
        """Return the symptom of the first suspected key on which the saved data can be wrong."""
        doubtful = None
        for key, cited in self._list_suspects():
            history = KeyHistory(key, self._by_key[key], restart.crash.time * 1e9, restart.latest_s * 1e9)
            later = [op for op in cited if (op.return_time or math.inf) > history.earliest_ns]
            question = choose_question(self._workload, history) or self._repeat_last(history, later)
            if question is None:
                continue
            symptom = self._tie_to_run(question, history, later, restart)
            if symptom.doubt is None:
                return self._add_control(symptom, history)
            doubtful = doubtful or symptom
        return doubtful or self._give_up("this script cannot tell which answers would be wrong")

    def _list_suspects(self) -> Iterator[tuple[Key, Sequence[Operation]]]:
        """Yield the keys that show the failure, each with the operations that do. The counterexample comes first."""
        window = {(call.process, call.call_time) for call in self._violation.window}
        for key, operations in self._by_key.items():
            if cited := [op for op in operations if not window or (op.process, op.call_time) in window]:
                yield key, cited

        # Final reads judge all keys at once, so the counterexample may well be a key that is newer than the crash.
        if self._workload.consistency == EVENTUAL:
            for key, operations in self._by_key.items():
                result = self._check_part(operations)
                violation = None if result is None else result.violation
                if violation is not None and violation.anomaly == self._violation.rule:
                    yield key, violation.window

    def _add_control(self, symptom: Symptom, suspect: KeyHistory) -> Symptom:
        """Also ask about a key that was written only before the crash, and that all later reads found intact."""
        for key, operations in self._by_key.items():
            later = [op for op in operations if (op.return_time or math.inf) > suspect.earliest_ns]
            question = choose_question(self._workload, suspect._replace(key=key, operations=operations))
            if key == suspect.key or question is None:
                continue
            call, expectation = question
            answers = list(list_answers(call, later))
            is_only_read = 0 < len(answers) == sum(op.status != "fail" for op in later)
            has_content = bool(expectation.find_problems(Answer(None)))
            if is_only_read and has_content and not any(map(expectation.find_problems, answers)):
                return symptom._replace(calls=[*symptom.calls, call], control=expectation)
        return symptom

    def _tie_to_run(
        self, question: Question, history: KeyHistory, later: Sequence[Operation], restart: Restart
    ) -> Symptom:
        """Return a symptom that needs the same wrong answer as the counterexample has after the crash.

        A restart of all nodes can do harm that the test never saw, for example to a store that is only in memory.
        """
        symptom = self._default._replace(calls=[question.call], expectation=question.expectation)
        if question.call.form == "drained":
            symptom = symptom._replace(settle_s=_DELAY_S)
        answers = list(list_answers(question.call, later))
        if self._workload.consistency == EVENTUAL:
            updates = [op for op in later if op.f not in self._workload.reads]
            may_be_saved = all((op.call_time or 0) <= history.latest_ns for op in updates)
            have_diverged = len({repr(answer.value) for answer in answers}) > 1
            must_agree = have_diverged and may_be_saved and restart.is_simultaneous and question.call.form == "value"
            symptom = symptom._replace(settle_s=self._system.convergence_s, must_agree=must_agree)

        # The run's own reads may also reflect the updates since the crash, but none that began after those reads.
        read_ns = max([history.latest_ns, *(op.return_time or 0 for op in later)])
        in_run = choose_question(self._workload, history._replace(latest_ns=read_ns)) or question
        problems = sorted({problem for answer in answers for problem in in_run.expectation.find_problems(answer)})
        # The counterexample of a queue, for example, is about one key but has no read of all of it.
        has_no_reads = bool(later and self._violation.window) and not answers and not self._workload.has_transactions
        if problems or has_no_reads or symptom.must_agree:
            return symptom._replace(
                problems=problems, may_be_overwritten=self._may_be_overwritten(question, history, later)
            )
        return symptom._replace(doubt="the failure in the test was not about data from before this crash")

    def _may_be_overwritten(self, question: Question, history: KeyHistory, evidence: Sequence[Operation]) -> bool:
        """Return whether the saved data may have an update that followed the evidence, as data from a run's end may."""
        if question.call.form != "value" or not evidence:
            return False
        seen_ns = max(op.call_time or 0 for op in evidence)
        names = {op.f for op in history.operations} - set(self._workload.reads)
        return any((op.call_time or 0) > seen_ns for op in history.list_possible(*names))

    def _repeat_last(self, history: KeyHistory, later: Sequence[Operation]) -> Question | None:
        """For a workload without a rule, find an operation whose result would be wrong right after the restart."""
        workload = self._workload
        names = set(workload.operation_names())
        if isinstance(workload, HasStreamReads):
            names -= set(workload.stream_reads)
        if len(self._nodes) > 1:
            names &= set(workload.reads)  # an update through one node would change the right answer of the next
        replies = [op for op in later if op.f in names and op.status == "ok" and not op.echoed]
        if not replies:
            return None
        last = replies[-1]
        earlier = []
        for op in history.operations:
            if op.return_time is not None and op.return_time < history.earliest_ns:
                earlier.append(op)
            elif op is not last and op.status != "fail" and (op.call_time or 0) <= history.latest_ns:
                earlier.append(replace(op, status="info", result=None, version=None, return_time=None))
        if self._is_invalid(earlier) or not self._is_invalid([*earlier, last]):
            return None
        call = self._build_call(last.f, last.key, last.value)
        if last.f not in workload.reads:
            call = call._replace(form="update")
        return Question(call, Expectation(none_of=[last.result]))

    def _is_invalid(self, operations: Sequence[Operation]) -> bool:
        result = self._check_part(operations)
        return result is not None and result.verdict is Verdict.INVALID

    def _check_part(self, operations: Sequence[Operation]) -> Result | None:
        try:
            return self._workload.check(History.of_operations(operations), Budget(seconds=_CHECK_LIMIT_S))
        except Exception:  # noqa: BLE001 - a custom check may need the whole history
            return None


def _drop_cut_word(text: str) -> str:
    """Return a text such as `cannot open the datab...` without its last word."""
    return re.sub(r"\S*\.\.\.$", "", text)
