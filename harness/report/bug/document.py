"""Write the text of a bug report: README.md, the whole timeline, and the file operations of the crashes."""

from __future__ import annotations

import math
import re
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from splitbrain.checkers.result import Verdict
from splitbrain.harness.agent.disk_layer.operations import DURABLE
from splitbrain.harness.checks.exercised import SIZES
from splitbrain.harness.definition.layers import tests_first_start
from splitbrain.harness.definition.test import Test
from splitbrain.harness.environments.crash_recorder import Crash
from splitbrain.harness.failures.signature import signature_of
from splitbrain.harness.report.bug.reproducer import SCRIPT, Script
from splitbrain.harness.report.bug.saved_data import Restart
from splitbrain.harness.report.bug.values import Values
from splitbrain.harness.report.bug.verification import Verification
from splitbrain.harness.report.bug.wording import describe_promise, explain_faults, rephrase
from splitbrain.harness.report.campaign.markdown import render_code_block
from splitbrain.harness.report.crash_text import (
    ORDER_OF_SUSPECTS,
    describe_crash,
    describe_limits,
    format_operation,
    format_operations,
)
from splitbrain.harness.report.text import meaning, name_outage, omit_middle
from splitbrain.harness.safety import escape
from splitbrain.harness.stored_runs.crash_files import locate_archive
from splitbrain.harness.stored_runs.run import SavedResults, convert_or_none
from splitbrain.harness.systems import SYSTEMS
from splitbrain.harness.systems.base import System
from splitbrain.harness.systems.helpers import find_helpers
from splitbrain.harness.systems.program import describe_programs
from splitbrain.harness.timeline.crash_choice import choose_reported_crashes
from splitbrain.harness.timeline.entry import TimelineEntry
from splitbrain.harness.timeline.excerpt import merge_timeline, select_excerpt

README = "README.md"
TIMELINE = "timeline.txt"
_MAX_OPERATIONS = 15
_MAX_DETAIL_LINES = 30
_EARLIER_EVENTS = 8
"""How many events before the first evidence are among the steps."""

_VERIFICATIONS = {
    "reproduced": f"**Reproduced** by `{SCRIPT}`:",
    "not reproduced": f"**Not reproduced.** `{SCRIPT}` was run, and did not show the failure:",
    "not tried": "**Not verified.** A reproduction was not tried:",
}
_TITLES = {"linearizable": "Counterexample", "exits": "Exits of nodes"}
_VARIABLES = (
    "They stand for secrets in the commands and in `templates/`. A made-up value works, unless the saved data depends "
    "on the original."
)
_NOTATION = (
    "Each operation has the times of its call and its return, and then `client: name [key] argument -> result "
    "@version`. The operation marked `>` contradicts the other operations."
)


class Reproduction(NamedTuple):
    """The means to repeat a failure. The `script` performs the `restart`."""

    verification: Verification
    crashes: Sequence[Crash]
    damage: Sequence[str]
    restart: Restart | None = None
    script: Script | None = None


class Document:
    """The text on the failure that decided a run's verdict."""

    def __init__(
        self, run: Path, test: Test, system: System, results: SavedResults, values: Values, reproduction: Reproduction
    ) -> None:
        self._run = run
        self._test = test
        self._system = system
        self._results = results
        self._values = values
        self._reproduction = reproduction
        self._failed = {name: check for name, check in results.checks.items() if check.verdict is Verdict.INVALID}
        self._check = results.find_deciding_failure()
        self._run_prefix = f"{run.resolve()}/"

    def write(self, directory: Path) -> None:
        """Write the files. Raises OSError."""
        for crash in self._reproduction.crashes:
            if lines := format_operations(crash):
                _write_lines(directory / _name_operations(crash), (self._hide(line) for line, _ in lines))
        _write_lines(directory / TIMELINE, (self._hide(str(entry)) for entry in merge_timeline(self._run)))

        highlights = self._select_highlights()
        evidence = [
            *self._describe_steps(highlights),
            *self._quote_details(),
            *self._quote_log_lines(highlights),
            *self._describe_crashes(self._select_crashes()),
        ]
        script = list(self._describe_reproduction())
        # Only a script that is known to work deserves the reader's first minutes.
        is_reproduced = self._reproduction.verification.outcome == "reproduced"
        sections = [*script, *evidence] if is_reproduced else [*evidence, *script]
        notes = [*self._list_damage(), *self._list_files_to_check()]
        _write_lines(directory / README, ["\n\n".join([*self._summarize(), *sections, *notes])])

    def _select_highlights(self) -> list[TimelineEntry]:
        excerpt = select_excerpt(self._run, signature_of(self._check, self._failed[self._check]))
        return [excerpt.entries[index] for index in sorted(excerpt.highlights)]

    def _select_crashes(self) -> list[Crash]:
        """Return the crashes that are suspected of the failure, and then the crash that the script starts from."""
        crashes = choose_reported_crashes(self._reproduction.crashes, self._results, self._check)
        restart = self._reproduction.restart
        if restart is not None and restart.crash not in crashes:
            crashes.append(restart.crash)
        return crashes

    def _hide(self, text: str) -> str:
        """Return the line without the values of variables, and without paths that only the run's directory has."""
        text = rephrase(text, TIMELINE)
        text = text.replace(self._run_prefix, "")
        return self._values.hide(text)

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
        model = convert_or_none(self._failed[self._check].get_field("model"), str)
        yield f"# {self._text(self._system.name)}: {self._text(self._name_failure())}"
        yield f"**Promised:** {self._text(describe_promise(self._run, self._test, self._check, model))}"
        yield f"**Happened:** {self._text(happened)}"
        verification = self._reproduction.verification
        yield f"{_VERIFICATIONS[verification.outcome]} {self._text(verification.reason.rstrip('.'))}."
        yield "\n".join(f"- {label}: {self._text(text)}" for label, text in self._describe_setup().items())

    def _name_failure(self) -> str:
        """Return the title of the report. The rules of only two checks read well enough to serve as a title."""
        identity = self._failed[self._check].identity
        if identity and identity.rule and self._check in ("linearizable", "exits"):
            return identity.rule
        return meaning(Verdict.INVALID, [self._check], outage=name_outage(self._results))

    def _describe_setup(self) -> dict[str, str]:
        test = self._test
        settings = ", ".join(f"{name}={value}" for name, value in self._system.tuning.items())
        if test.mutant:
            settings += f" with the deliberate bug {test.mutant}"
        cluster = ", ".join(test.nodes)
        if test.environment == "sim":
            cluster += f", simulated with the seed {test.seed}"
        if helpers := find_helpers(self._system):
            services = [f"{name} ({helper.image or f'port {helper.port}'})" for name, helper in helpers.items()]
            cluster += f"; the nodes use services that are not under test, called helpers: {', '.join(services)}"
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

    def _describe_steps(self, highlights: Sequence[TimelineEntry]) -> Iterator[str]:
        events = [entry for entry in highlights if entry.kind != "output"]
        evidence_indexes = [index for index, entry in enumerate(events) if entry.is_evidence]
        first_evidence = min(evidence_indexes, default=len(events))
        steps = self._drop_earlier_events(events, max(0, first_evidence - _EARLIER_EVENTS))
        legend = " `*` marks the evidence." if evidence_indexes else ""
        yield "## Steps"
        if self._test.preload and not tests_first_start(self._test):
            yield f"First, clients write {self._test.preload} keys, once each."
        omissions = self._results.omissions
        if omissions is not None and SIZES not in omissions:
            yield "The values are strings of many sizes. Below, 17003 stands for the string that begins with `v17003x`."
        yield f"Clients, also called processes, work throughout.{legend} `{TIMELINE}` has all events and log lines."
        yield self._block(map(str, steps))

        times_s = {step.time_s for step in steps}
        if glossary := explain_faults([row for row in self._results.fault_rows if row.begin in times_s]):
            yield "\n".join(f"- {self._text(sentence)}" for sentence in glossary)

    def _drop_earlier_events(self, events: Sequence[TimelineEntry], first: int) -> list[TimelineEntry]:
        """Return the events from that index on, after the faults that were still active then."""
        if not events:
            return []
        begin_s = events[first].time_s
        active_s = {row.begin for row in self._results.fault_rows if row.end is None or row.end >= begin_s}
        active = [entry for entry in events[:first] if entry.kind == "fault" and entry.time_s in active_s]
        return [*active, *events[first:]]

    def _quote_details(self) -> Iterator[str]:
        for name, check in self._failed.items():
            if not check.detail:
                continue
            title = _TITLES.get(name, f"What the check `{name}` found")
            yield f"## {self._text(title)}"
            # The kind of violation does not tell, since a custom check may also quote a table of operations.
            has_marked_operation = "\n  > " in check.detail
            if has_marked_operation:
                yield _NOTATION
            yield self._block(omit_middle(check.detail.splitlines(), _MAX_DETAIL_LINES, TIMELINE))

    def _quote_log_lines(self, highlights: Sequence[TimelineEntry]) -> Iterator[str]:
        if lines := [str(entry) for entry in highlights if entry.kind == "output"]:
            yield "## Log lines"
            yield self._block(lines)

    def _describe_crashes(self, crashes: Sequence[Crash]) -> Iterator[str]:
        if not crashes:
            return
        yield "## The disk at the crash"
        if len(crashes) > 1:
            yield ORDER_OF_SUSPECTS
        if any(crash.operations for crash in crashes):
            yield "A *durable* operation is in the saved data. A kill spares the page cache; a power failure does not."
        for crash in crashes:
            archive = [] if crash.no_data else [f"Its data is in `{locate_archive(Path(), crash)}`."]
            yield self._text(" ".join([f"{describe_crash(crash, self._results)}.", *archive, *describe_limits(crash)]))
            if lines := format_operations(crash):
                yield f"Its last file operations, of which `{_name_operations(crash)}` has more:"
                yield self._block(_abridge_operations(crash, [line for line, _ in lines]))

    def _describe_reproduction(self) -> Iterator[str]:
        verification, _, _, restart, script = self._reproduction
        if restart is None:
            return
        yield "## To reproduce" if verification.outcome == "reproduced" else "## To start the nodes on their data"
        yield "\n".join(f"- {self._text(_describe_data(node, restart))}" for node in self._test.nodes)
        if script is None:
            yield "Unpack each archive with `tar --xattrs -xzf` in place of the node's data, and start the nodes."
            return

        yield (
            f"`sh {SCRIPT}` starts the nodes on a temporary copy of that data, asks each, prints what was expected and "
            "what came, and stops them. It exits with 1 if the failure shows, with 0 if it does not, and with 2 if it "
            "cannot tell. With `KEEP_COPY=1`, it keeps the nodes' data and logs. It does not repeat the crash, so it "
            "can confirm a fix of the recovery, but not a fix of what is written before a crash."
        )
        yield self._describe_requirements(script)
        if verification.output:
            yield "It printed:"
            yield self._block(verification.output)
        yield "These are its commands. The shell files in `support` define the functions."
        fence = render_code_block(script.commands)[-1]
        yield "\n".join([f"{fence}sh", *script.commands, fence])

    def _describe_requirements(self, script: Script) -> str:
        sentences = [self._text(note) for note in script.notes]
        if needed := ", ".join(f"`{name}`" for name in sorted(self._values.needed)):
            sentences.append(f"First export these environment variables: {needed}.")
            sentences.append(_VARIABLES)
        return "\n".join(f"- {sentence}" for sentence in sentences)

    def _list_damage(self) -> Iterator[str]:
        if self._reproduction.damage:
            yield "## Damaged files"
            yield "\n".join(f"- {self._text(sentence)}" for sentence in self._reproduction.damage)

    def _list_files_to_check(self) -> Iterator[str]:
        yield "## Before you pass this on"
        yield (
            "Known secrets were replaced by their names, but no list of the ways to write a secret is complete. "
            f"Look for further secrets in this file, and in the logs in `{TIMELINE}`."
        )
        if names := self._values.list_files_to_check():
            yield "Look also in these copies of the tested system's files and data:"
            yield self._block(names)


def _write_lines(path: Path, lines: Iterable[str]) -> None:
    with path.open("w", encoding="utf-8") as file:
        file.writelines(f"{line}\n" for line in lines)


def _describe_data(node: str, restart: Restart) -> str:
    data = restart.data.get(node)
    if data is None:
        return f"{node} starts empty, since its data was not saved."
    if math.isinf(data.time_s):
        return f"`{data.archive}` is the data of {node} at the end of the test, since none from the crash was saved."
    return f"`{data.archive}` is the data of {node} at {data.time_s:.3f} s, after a crash and before recovery."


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
