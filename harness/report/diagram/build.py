"""Build the diagram of a stored simulated run, by simulating it again with a recording.

The time of a violation is known only once a run has been checked. The second simulation uses it to stop recording
there, and to keep the nodes' states of that moment.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, nullcontext
from pathlib import Path

from msgspec.structs import replace

from splitbrain.harness.checks.outcome import LivenessViolation
from splitbrain.harness.definition.test import Test
from splitbrain.harness.environments.base import Environment
from splitbrain.harness.environments.sim.base import SimulatedEnvironment
from splitbrain.harness.environments.sim.recording import CLIENTS, Message, Recording, Step
from splitbrain.harness.environments.temporary import scratch_directory
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.failures.signature import Signature
from splitbrain.harness.report.diagram.programs import choose_steps
from splitbrain.harness.report.diagram.rows import Marker, build_rows
from splitbrain.harness.report.diagram.schema import MAX_TEXT_LENGTH, Diagram, Repetition, Row
from splitbrain.harness.report.diagram.states import compare_states
from splitbrain.harness.run.launch import run_test
from splitbrain.harness.safety.escape import short
from splitbrain.harness.safety.untrusted import MAX_INTEGER
from splitbrain.harness.store import HISTORY, RunDirectory
from splitbrain.harness.stored_runs.run import SavedResults, convert_or_none, load_results, read_events
from splitbrain.harness.stored_runs.secrets import read_secrets
from splitbrain.harness.systems.base import has_built_in_nodes
from splitbrain.harness.timeline.faults import build_fault_entries
from splitbrain.harness.timeline.violation import (
    find_earlier_violations,
    find_fatal_line_s,
    list_cited_nodes,
    list_counterexample_calls,
    violation_s,
)

_REPETITION_PERIOD_NS = 3_000_000_000

_MAX_GROUPS = 40
_MAX_EXAMPLES = 3


def build_diagram(test: Test, run: Path, digest: str | None, signature: Signature) -> Diagram:
    """Return the diagram of the violation with that signature. `run` holds a run of `test`, which had this digest.

    Raises `EnvironmentFailure` if the second simulation differs from the first.
    """
    results = load_results(run).with_failure_first(signature)
    check = signature.checker
    liveness = convert_or_none(results.checks[check].violation, LivenessViolation)
    last_ns = _find_end_ns(run, results, check, liveness)
    has_programs = not has_built_in_nodes(test.system_class)
    earlier = find_earlier_violations(results, check)
    times_ns = {name: _to_ns(entry.time_s) for name, entry in earlier.items() if _to_ns(entry.time_s) < last_ns}
    recording = _record(test, digest, [*times_ns.values(), last_ns])
    times_ns[check] = last_ns
    end_ns = recording.end_ns

    markers = [*_mark_faults(run, results), *_mark_operations(results, check)]
    markers = [marker for marker in markers if marker.time_ns <= end_ns]
    states = []
    for name, time_ns in sorted(times_ns.items(), key=lambda item: item[1]):
        text = short(f"check {name}: {results.checks[name].reason}", MAX_TEXT_LENGTH)
        time_s = min(time_ns, end_ns) / 1e9
        cited = list_cited_nodes(results, name)
        markers.append(Marker(min(time_ns, end_ns), Row(time_s, "violation", text), follows_steps=True))
        if not has_programs:
            states.append(compare_states(time_s, text, recording.states[time_ns], cited))
    steps = list(recording.steps)
    drawn = None
    if has_programs:
        fault_times_ns = [marker.time_ns for marker in markers if marker.row.kind in ("fault", "heal")]
        steps, drawn = choose_steps(steps, read_events(run / HISTORY) or (), fault_times_ns)
    rows, arrows = build_rows(steps, markers, liveness is not None, drawn)
    diagram = Diagram([CLIENTS, *test.nodes], rows, arrows, states, has_programs=has_programs)
    if liveness is not None:
        begin_ns = max(0, end_ns - _REPETITION_PERIOD_NS)
        repetitions = _find_repetitions(step for step in recording.steps if step.time_ns >= begin_ns)
        diagram = replace(diagram, repetitions=repetitions, repetition_period_s=(begin_ns / 1e9, end_ns / 1e9))
    return read_secrets(run).hide_in(diagram)


def _to_ns(time_s: float) -> int:
    return round(time_s * 1e9)


def _find_end_ns(run: Path, results: SavedResults, check: str, liveness: LivenessViolation | None) -> int:
    """Return the time of the violation. One without a time lasts to the end of the run, or of its lasting faults."""
    for time_s in violation_s(results, check), find_fatal_line_s(run, results, check):
        if time_s is not None:
            return _to_ns(time_s)
    ends_s = {row.fault: row.end for row in results.fault_rows if liveness and row.fault in liveness.lasting}
    return min((_to_ns(end_s) - 1 for end_s in ends_s.values() if end_s is not None), default=MAX_INTEGER)


def _record(test: Test, digest: str | None, times_ns: Iterable[int]) -> Recording:
    recordings = []

    def watch(environment: Environment) -> AbstractContextManager[None]:
        assert isinstance(environment, SimulatedEnvironment), "only simulated runs can be recorded"
        recordings.append(environment.record(times_ns))
        return nullcontext()

    with scratch_directory() as scratch:
        if run_test(test, RunDirectory(scratch, scratch), watch=watch, repeats_failure=False).digest != digest:
            raise EnvironmentFailure("the run took another course when it was simulated again")
    return recordings[0]


def _mark_faults(run: Path, results: SavedResults) -> Iterator[Marker]:
    for entry, _ in build_fault_entries(run, results):
        yield Marker(_to_ns(entry.time_s), Row(entry.time_s, "fault" if entry.kind == "fault" else "heal", entry.text))


def _mark_operations(results: SavedResults, check: str) -> Iterator[Marker]:
    """Yield the call and the return of each operation of the counterexample."""
    for number, call in enumerate(list_counterexample_calls(results, check)):
        for time_ns, event in ((call.call_time, "call"), (call.return_time, "return")):
            if time_ns is not None:
                row = Row(time_ns / 1e9, "operation", f"{event} of {short(call.text)}", CLIENTS)
                yield Marker(int(time_ns), row, operation=number)


def _find_repetitions(steps: Iterable[Step]) -> list[Repetition]:
    """Return the messages that were sent more than once in these steps, by link and type. Heartbeats come last."""
    groups: defaultdict[tuple[str, str, str], list[Message]] = defaultdict(list)
    for step in steps:
        if (message := step.message) and (step.kind == "send" or message.source == CLIENTS):
            groups[message.source, message.destination, message.name].append(message)
    repeated = sorted((messages for messages in groups.values() if len(messages) > 1), key=_rank)
    return [_summarize(messages) for messages in repeated[:_MAX_GROUPS]]


def _rank(messages: Sequence[Message]) -> tuple[bool, bool, list[str], int]:
    """Order the groups so that a request and its reply are next to each other."""
    first = messages[0]
    link = first.source, first.destination
    return first.is_heartbeat, CLIENTS in link, sorted(link), first.sent_ns


def _summarize(messages: Sequence[Message]) -> Repetition:
    variants = list(dict.fromkeys(message.fields for message in reversed(messages)))
    outcomes = Counter(map(_describe_outcome, messages))
    outcome = ", ".join(f"{count} {text}" for text, count in outcomes.most_common())
    last = messages[-1]
    examples = [short(fields) for fields in reversed(variants[: 1 if last.is_heartbeat else _MAX_EXAMPLES])]
    return Repetition(last.source, last.destination, last.name, len(messages), len(variants), examples, short(outcome))


def _describe_outcome(message: Message) -> str:
    if message.source == CLIENTS:
        return "answered" if message.reply else "not answered"
    if message.deliveries or message.destination == CLIENTS:
        return "delivered"
    return f"dropped ({message.drops[0]})" if message.drops else "not yet received"
