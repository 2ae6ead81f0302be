"""Write a bug report: README.md, the whole timeline, and the data and file operations of the crashes."""

from __future__ import annotations

import re
import shutil
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

import msgspec

from splitbrain.checkers.models import name_promise
from splitbrain.checkers.result import Verdict
from splitbrain.harness.agent.disk_layer.operations import DURABLE
from splitbrain.harness.checks.exercised import SIZES
from splitbrain.harness.definition.test import Test
from splitbrain.harness.environments.crash_recorder import Crash
from splitbrain.harness.failures.signature import signature_of
from splitbrain.harness.nemesis import fault_type
from splitbrain.harness.report.bug.reproducer import Read, Reproducer
from splitbrain.harness.report.campaign.markdown import render_code_block
from splitbrain.harness.report.crash_text import (
    describe_crash,
    describe_limits,
    format_operation,
    format_operations,
)
from splitbrain.harness.report.text import meaning, omit_middle
from splitbrain.harness.safety import escape
from splitbrain.harness.safety.variables import Variables, read_occurrences
from splitbrain.harness.stored_runs.crash_files import locate_archive, read_crashes
from splitbrain.harness.stored_runs.logs import list_logs
from splitbrain.harness.stored_runs.run import convert_or_none, load_results, read_isolation_level
from splitbrain.harness.systems import SYSTEMS
from splitbrain.harness.systems.program import describe_programs
from splitbrain.harness.timeline.crash_choice import choose_last_crashes, choose_reported_crashes
from splitbrain.harness.timeline.entry import TimelineEntry
from splitbrain.harness.timeline.excerpt import merge_timeline, select_excerpt
from splitbrain.harness.workloads import WORKLOADS
from splitbrain.harness.workloads.base import HasStreamReads

README = "README.md"
_TIMELINE = "timeline.txt"
_MAX_OPERATIONS = 15
_MAX_DETAIL_LINES = 30
_LAST_CRASHES = 2
"""How many of the last crashes are described, besides the first."""
_EARLIER_EVENTS = 8
"""How many events before the first evidence are among the steps."""

_PROMISES = {
    "recovery": "Once all faults have ended, the nodes start again and serve their clients.",
    "exits": "No node crashes by itself.",
    "invariants": "The nodes keep Raft's guarantees.",
    "log-patterns": "No node logs a fatal error.",
}
_NOTATION = (
    "Each operation has the times of its call and its return, and then `client: name [key] argument -> result "
    "@version`. The one marked `>` contradicts the others."
)


class _Operation(msgspec.Struct, frozen=True):
    f: str
    key: int | str | None = None
    value: object = None


class _Counterexample(msgspec.Struct, frozen=True):
    window: Sequence[_Operation]
    blocked: _Operation | None = None
    model: str = ""


class BugReport:
    """The report on the failure that decided a run's verdict. The caller must have confirmed the code of `test`."""

    def __init__(self, run: Path, test: Test, directory: Path) -> None:
        self._run = run
        self._test = test
        self._directory = directory

        results = load_results(run)
        self._results = results
        self._failed = {name: check for name, check in results.checks.items() if check.verdict is Verdict.INVALID}
        self._check = results.find_deciding_failure()
        self._example = convert_or_none(self._failed[self._check].violation, _Counterexample)

        self._system = test.new_system()
        self._reproducer = Reproducer(self._system, test.nodes, directory)
        printed = read_occurrences(run, list_logs(run), results.variables)
        self._variables = Variables([*self._reproducer.variables, *printed])
        self._run_prefix = f"{run.resolve()}/"

    @property
    def hidden_variables(self) -> list[str]:
        """After `write`, the names of the variables whose values were left out."""
        return sorted(self._variables.used | self._reproducer.needed)

    def write(self) -> None:
        """Fill the directory, which must exist. Raises OSError, and `UsageError` for an error in the adapter."""
        crashes = [crash for crash in read_crashes(self._run) if crash.node in self._test.nodes]
        for crash in crashes:
            self._copy_crash(crash)
        self._write_lines(_TIMELINE, (self._hide(str(entry)) for entry in merge_timeline(self._run)))

        relevant = choose_reported_crashes(crashes, self._results, self._check)
        highlights = self._select_highlights()
        paragraphs = [
            *self._summarize(),
            *self._describe_steps(highlights),
            *self._quote_details(),
            *self._quote_log_lines(highlights),
            *self._describe_crashes(relevant),
            *self._describe_reproduction(relevant),
        ]
        self._write_lines(README, ["\n\n".join(paragraphs)])

    def _select_highlights(self) -> list[TimelineEntry]:
        excerpt = select_excerpt(self._run, signature_of(self._check, self._failed[self._check]))
        return [excerpt.entries[index] for index in sorted(excerpt.highlights)]

    def _write_lines(self, name: str, lines: Iterable[str]) -> None:
        with (self._directory / name).open("w", encoding="utf-8") as file:
            file.writelines(f"{line}\n" for line in lines)

    def _copy_crash(self, crash: Crash) -> None:
        (self._directory / crash.node).mkdir(exist_ok=True)
        if crash.no_data is None:
            shutil.copyfile(locate_archive(self._run, crash), locate_archive(self._directory, crash))
        if crash.operations:
            self._write_lines(_name_operations(crash), (self._hide(line) for line, _ in format_operations(crash)))

    def _hide(self, text: str) -> str:
        """Return the line without the values of variables, and without paths that only the run's directory has."""
        text = re.sub(r" \(history\.jsonl:\d+\)", "", text)  # such as " (history.jsonl:17)" after an operation
        text = text.replace(self._run_prefix, "")
        return self._variables.hide(text)

    def _text(self, text: str) -> str:
        """Return the text as Markdown, in which only its code spans are markup."""
        parts = re.split(r"(`[^`]+`)", escape.terminal(self._hide(text)))
        # Prose and code spans alternate. Prose is escaped word by word, since `escape.markdown` drops spaces.
        for index in range(0, len(parts), 2):
            parts[index] = re.sub(r"\S+", lambda word: escape.markdown(word[0]), parts[index])
        return "".join(parts)

    def _block(self, lines: Iterable[str]) -> str:
        return "\n".join(render_code_block([self._hide(line) for line in lines]))

    # -- sections, each of which yields its paragraphs

    def _summarize(self) -> Iterator[str]:
        hint = self._results.find_hint(self._check)
        happened = self._failed[self._check].reason.replace(hint, "")
        yield f"# {self._text(self._system.name)}: {self._text(self._name_failure())}"
        yield f"**Promised:** {self._text(self._describe_promise())}"
        yield f"**Happened:** {self._text(happened)}"
        yield "\n".join(f"- {label}: {self._text(text)}" for label, text in self._describe_setup().items())

    def _name_failure(self) -> str:
        """Return the title of the report. The rules of only two checks read well enough to serve as a title."""
        identity = self._failed[self._check].identity
        if identity and identity.rule and self._check in ("linearizable", "exits"):
            return identity.rule
        return meaning(Verdict.INVALID, [self._check])

    def _describe_setup(self) -> dict[str, str]:
        test = self._test
        settings = ", ".join(f"{name}={value}" for name, value in self._system.tuning.items())
        if test.mutant:
            settings += f" with the deliberate bug {test.mutant}"
        cluster = ", ".join(test.nodes)
        if test.environment == "sim":
            cluster += f", simulated with the seed {test.seed}"
        return {
            "Version": "; ".join(self._list_versions()) or "not recorded",
            "Settings": settings or "the defaults",
            "Cluster": cluster,
            "Clients": f"{test.concurrency}, with up to {test.rate:g} operations per second in all",
            "Found by": f"splitbrain {self._results.version}, a test harness that injects faults",
        }

    def _list_versions(self) -> list[str]:
        results = self._results
        versions = describe_programs(results.programs)
        # A custom adapter that declares no version has only a checksum, which tells the reader nothing.
        has_version = self._test.system in SYSTEMS or isinstance(getattr(self._system, "version", None), str)
        if not versions and has_version:
            versions = [results.system_version]
        versions += [f"{name} {image}" for name, image in results.images.items()]
        versions += [f"{name} {version}" for name, version in results.versions.items()]
        return versions

    def _describe_promise(self) -> str:
        if self._check != "linearizable":
            return _PROMISES.get(self._check, f"The check {self._check} passes.")
        model = self._test.workload
        if self._example and self._example.model:
            model = self._example.model
        promise = name_promise(model, self._test.consistency or None, read_isolation_level(self._run))
        about = WORKLOADS.find(self._test.workload).about or self._test.workload
        if promise == "history":  # the promise has no name, so only the workload can describe it
            return f"Workload: {about}."
        if promise == "linearizable":
            promise += " (each operation takes effect once, between its call and its reply)"
        return f"The history is {promise}. Workload: {about}."

    def _describe_steps(self, highlights: Sequence[TimelineEntry]) -> Iterator[str]:
        events = [entry for entry in highlights if entry.kind != "output"]
        evidence_indexes = [index for index, entry in enumerate(events) if entry.is_evidence]
        first_evidence = min(evidence_indexes, default=len(events))
        steps = events[max(0, first_evidence - _EARLIER_EVENTS) :]
        legend = " `*` marks the evidence." if evidence_indexes else ""
        yield "## Steps"
        if self._test.preload and not self._test.tests_first_start:
            yield f"First, clients write {self._test.preload} keys, once each."
        omissions = self._results.omissions
        if omissions is not None and SIZES not in omissions:
            yield "The values are strings of many sizes. Below, 17003 stands for the one that begins with `v17003x`."
        yield f"Clients work throughout.{legend} `{_TIMELINE}` has all events and log lines."
        yield self._block(map(str, steps))

        times_s = {step.time_s for step in steps}
        shown_faults = {row.fault for row in self._results.fault_rows if row.begin in times_s}
        if shown_faults:
            glossary = [f"`{name}` {fault_type(name).about.does}" for name in sorted(shown_faults)]
            yield "\n".join(f"- {self._text(item)}." for item in glossary)

    def _quote_details(self) -> Iterator[str]:
        for name, check in self._failed.items():
            if not check.detail:
                continue
            yield "## Counterexample" if name == "linearizable" else f"## Check {self._text(name)}"
            # The kind of violation does not tell, since a custom check may also quote a table of operations.
            has_marked_operation = "\n  > " in check.detail
            if has_marked_operation:
                yield _NOTATION
            yield self._block(omit_middle(check.detail.splitlines(), _MAX_DETAIL_LINES, _TIMELINE))

    def _quote_log_lines(self, highlights: Sequence[TimelineEntry]) -> Iterator[str]:
        if lines := [str(entry) for entry in highlights if entry.kind == "output"]:
            yield "## Log lines"
            yield self._block(lines)

    def _describe_crashes(self, crashes: Sequence[Crash]) -> Iterator[str]:
        if not crashes:
            return
        yield "## The disk at the crash"
        yield "A *durable* operation is in the saved data. A kill spares the page cache; a power failure does not."
        first, *later = crashes
        for crash in (first, *later[-_LAST_CRASHES:]):
            yield self._text(" ".join([f"{describe_crash(crash, self._results)}.", *describe_limits(crash)]))
            if lines := format_operations(crash):
                yield f"Its last file operations, of which `{_name_operations(crash)}` has more:"
                yield self._block(_abridge_operations(crash, [line for line, _ in lines]))

    def _describe_reproduction(self, crashes: Sequence[Crash]) -> Iterator[str]:
        last = [crash for crash in choose_last_crashes(crashes, self._results) if crash.no_data is None]
        if not last:
            return
        has_all_nodes = len(last) == len(self._test.nodes)
        read = self._choose_read() if has_all_nodes and not self._test.client_command else None
        commands = self._reproducer.write_commands(last, read)
        archives = ", ".join(f"`{locate_archive(Path(), crash)}`" for crash in last)

        yield "## To reproduce"
        yield f"The data after the crash, and before recovery, is in {archives}."
        if needed := ", ".join(f"`{name}`" for name in sorted(self._reproducer.needed)):
            yield f"Export these environment variables, whose values are left out: {needed}."
        if commands:
            yield "Run these commands in this directory:"
            yield "\n".join(["```sh", *commands, "```"])
        else:
            yield "Unpack it in place of the node's data, and start the node."

        if earlier := [crash for crash in crashes if crash not in last and crash.no_data is None]:
            yield f"An earlier crash may have done the harm: also try `{locate_archive(Path(), earlier[0])}`."
        if self._reproducer.reads:
            yield "The commands print what the system now holds for the key. Compare that with the counterexample."
        elif self._check == "linearizable":
            advice = "Then compare the node's state with the counterexample."
            if not has_all_nodes:
                advice += " The other nodes had not crashed, so their data at that time is not known."
            yield advice

    def _choose_read(self) -> Read | None:
        """Return a call that shows the state of the counterexample's key, if the workload has one."""
        example = self._example
        if example is None or not example.window:
            return None
        op = example.blocked or example.window[-1]
        if op.key is None:
            return None

        workload = WORKLOADS.find(self._test.workload)
        callable_names = workload.operation_names()
        reads = [name for name in workload.reads if name in callable_names]
        if reads:
            name = reads[0]
        elif op.f in callable_names and op.value is None:  # such as `dequeue`, which shows a queue by draining it
            name = op.f
        else:
            return None

        if isinstance(workload, HasStreamReads) and name in workload.stream_reads:
            return None
        method = workload.methods.get(name, name.replace("-", "_"))
        return Read(method, op.key, drains=not reads)


def _abridge_operations(crash: Crash, lines: Sequence[str]) -> list[str]:
    """Return the last lines, after the last earlier operation on each file that was not durable."""
    earlier = (crash.operations or ())[:-_MAX_OPERATIONS]
    last_by_file = {operation.path: operation for operation in earlier if operation.outcome != DURABLE}
    suspects = sorted(last_by_file.values(), key=lambda operation: operation.time)
    abridged = []
    for operation in suspects[-_MAX_OPERATIONS:]:
        abridged += [format_operation(operation), "..."]
    return [*abridged, *lines[-_MAX_OPERATIONS:]]


def _name_operations(crash: Crash) -> str:
    return f"{crash.node}/crash-{crash.number}.txt"
