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
from splitbrain.harness.timeline.excerpt import merge_timeline, select_excerpt
from splitbrain.harness.workloads import WORKLOADS

README = "README.md"
_TIMELINE = "timeline.txt"
_MAX_OPERATIONS = 15
_MAX_DETAIL_LINES = 30
_MAX_CRASHES = 3
_EARLIER_EVENTS = 8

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
        self._results = results = load_results(run)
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
        parts = [*self._summarize(), *self._describe_steps(), *self._describe_crashes(relevant)]
        self._write_lines(README, ["\n\n".join([*parts, *self._describe_reproduction(relevant)])])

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
        return self._variables.hide(re.sub(r" \(history\.jsonl:\d+\)", "", text).replace(self._run_prefix, ""))

    def _text(self, text: str) -> str:
        """Return the text as Markdown, in which only its code spans are markup."""
        parts = re.split(r"(`[^`]+`)", escape.terminal(self._hide(text)))
        spans = (
            part if index % 2 else re.sub(r"\S+", lambda word: escape.markdown(word[0]), part)
            for index, part in enumerate(parts)
        )
        return "".join(spans)

    def _block(self, lines: Iterable[str]) -> str:
        return "\n".join(render_code_block([self._hide(line) for line in lines]))

    # -- sections

    def _summarize(self) -> Iterator[str]:
        results = self._results
        test = self._test
        check = self._failed[self._check]
        rule = check.identity.rule if check.identity and self._check in ("linearizable", "exits") else None
        yield f"# {self._text(self._system.name)}: {self._text(rule or meaning(Verdict.INVALID, [self._check]))}"
        yield f"**Promised:** {self._text(self._describe_promise())}"
        yield f"**Happened:** {self._text(check.reason.replace(results.find_hint(self._check), ''))}"
        # Other adapters have only a checksum for a version.
        has_version = test.system in SYSTEMS or isinstance(getattr(self._system, "version", None), str)
        versions = describe_programs(results.programs) or [results.system_version] * has_version
        versions += [f"{name} {version}" for name, version in (*results.images.items(), *results.versions.items())]
        settings = ", ".join(f"{name}={value}" for name, value in self._system.tuning.items())
        settings += f" with the deliberate bug {test.mutant}" if test.mutant else ""
        facts = {
            "Version": "; ".join(versions) or "not recorded",
            "Settings": settings or "the defaults",
            "Cluster": f"{', '.join(test.nodes)}"
            + (f", simulated with the seed {test.seed}" if test.environment == "sim" else ""),
            "Clients": f"{test.concurrency}, with up to {test.rate:g} operations per second in all",
            "Found by": f"splitbrain {results.version}, a test harness that injects faults",
        }
        yield "\n".join(f"- {name}: {self._text(text)}" for name, text in facts.items())

    def _describe_promise(self) -> str:
        if self._check != "linearizable":
            return _PROMISES.get(self._check, f"The check {self._check} passes.")
        model = (self._example and self._example.model) or self._test.workload
        promise = name_promise(model, self._test.consistency or None, read_isolation_level(self._run))
        gloss = " (each operation takes effect once, between its call and its reply)" * (promise == "linearizable")
        what = f"The history is {promise}{gloss}." if promise != "history" else ""
        return f"{what} Workload: {WORKLOADS.find(self._test.workload).about or self._test.workload}.".strip()

    def _describe_steps(self) -> Iterator[str]:
        excerpt = select_excerpt(self._run, signature_of(self._check, self._failed[self._check]))
        entries = [entry for index, entry in enumerate(excerpt.entries) if index in excerpt.highlights]
        yield "## Steps"
        events = [entry for entry in entries if entry.kind != "output"]
        first = next((index for index, entry in enumerate(events) if entry.is_evidence), len(events))
        events = events[max(0, first - _EARLIER_EVENTS) :]
        legend = " `*` marks the evidence." * any(entry.is_evidence for entry in events)
        yield f"Clients work throughout.{legend} `{_TIMELINE}` has all events and log lines."
        yield self._block(map(str, events))
        if names := sorted({row.fault for row in self._results.fault_rows if row.begin in {e.time_s for e in events}}):
            yield "\n".join(f"- {self._text(f'`{name}` {fault_type(name).about.does}')}." for name in names)
        for name, check in self._failed.items():
            if check.detail:
                yield "## Counterexample" if name == "linearizable" else f"## Check {self._text(name)}"
                yield from [_NOTATION] * ("\n  > " in check.detail)
                yield self._block(omit_middle(check.detail.splitlines(), _MAX_DETAIL_LINES, _TIMELINE))
        if lines := [str(entry) for entry in entries if entry.kind == "output"]:
            yield "## Log lines"
            yield self._block(lines)

    def _describe_crashes(self, crashes: Sequence[Crash]) -> Iterator[str]:
        if crashes:
            yield "## The disk at the crash"
            yield "A *durable* operation is in the saved data. A kill spares the page cache; a power failure does not."
        for crash in [*crashes[:1], *crashes[1:][1 - _MAX_CRASHES :]]:
            yield self._text(" ".join([f"{describe_crash(crash, self._results)}.", *describe_limits(crash)]))
            if lines := format_operations(crash):
                yield f"Its last file operations, of which `{_name_operations(crash)}` has more:"
                yield self._block(_abridge_operations(crash, [line for line, _ in lines]))

    def _describe_reproduction(self, crashes: Sequence[Crash]) -> Iterator[str]:
        if not (last := [crash for crash in choose_last_crashes(crashes, self._results) if crash.no_data is None]):
            return
        is_whole = len(last) == len(self._test.nodes)
        read = self._choose_read() if is_whole and not self._test.client_command else None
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
            others = "" if is_whole else " The other nodes had not crashed, so their data at that time is not known."
            yield f"Then compare the node's state with the counterexample.{others}"

    def _choose_read(self) -> Read | None:
        """Return a call that shows the state of the counterexample's key, if the workload has one."""
        if (example := self._example) is None or not example.window:
            return None
        if (op := example.blocked or example.window[-1]).key is None:
            return None
        workload = WORKLOADS.find(self._test.workload)
        name = next((name for name in workload.reads if name in workload.operation_names()), op.f)
        if name == "watch":  # it needs more than a key
            return None
        if name not in workload.operation_names() or (name not in workload.reads and op.value is not None):
            return None
        return Read(workload.methods.get(name, name.replace("-", "_")), op.key, drains=name not in workload.reads)


def _abridge_operations(crash: Crash, lines: Sequence[str]) -> list[str]:
    """Return the last lines, after the last earlier operation on each file that was not durable."""
    earlier = [each for each in (crash.operations or ())[:-_MAX_OPERATIONS] if each.outcome != DURABLE]
    latest = sorted({each.path: each for each in earlier}.values(), key=lambda each: each.time)[-_MAX_OPERATIONS:]
    return [*(line for each in latest for line in (format_operation(each), "...")), *lines[-_MAX_OPERATIONS:]]


def _name_operations(crash: Crash) -> str:
    return f"{crash.node}/crash-{crash.number}.txt"
