"""The replays of one recorded run, and their comparison with that run. `commands.replay` reads the options."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field
from pathlib import Path

import msgspec

from splitbrain.checkers.result import Verdict, merge
from splitbrain.harness.campaign.gate.replays import read_accepted
from splitbrain.harness.checks.results import Results
from splitbrain.harness.commands.console.execution import execute, print_results
from splitbrain.harness.commands.console.output import Terminal
from splitbrain.harness.commands.console.preparation import clean_up_dead_runs, enter_namespace
from splitbrain.harness.definition.revisions import CURRENT, describe_stale_seed
from splitbrain.harness.definition.test import Test
from splitbrain.harness.definition.validation import validate_test
from splitbrain.harness.errors import UsageError
from splitbrain.harness.failures.signature import ANY_RULE, Signature
from splitbrain.harness.nodes.variables import PASS_VARIABLE, omit_basic
from splitbrain.harness.replay.difference import Difference, first_difference, have_same_history, list_changed_versions
from splitbrain.harness.replay.plan import build_replay_test, is_exact_replay
from splitbrain.harness.replay.recurrence import IsAccepted, Tally, accept_nothing, find_recurrence, tally_replays
from splitbrain.harness.run.environment import choose
from splitbrain.harness.run.wrapper import WRAPPERS
from splitbrain.harness.safety.escape import short
from splitbrain.harness.store import RunDirectory, create_run_directory
from splitbrain.harness.stored_runs.artefact import (
    Artefact,
    first_signature,
    list_failures,
)
from splitbrain.harness.stored_runs.run import SavedResults
from splitbrain.harness.version import VERSION

_UNKNOWN_CAUSE = "unknown; the server's code may have changed, or it may use something that cannot be repeated"


@dataclass
class Replay:
    """Sequential replays of one artefact, and their results. `environment` may be `auto` until `prepare` is called."""

    artefact: Artefact
    recorded: Path
    environment: str
    aim_anew: bool
    store: Path
    terminal: Terminal
    recorded_results: SavedResults | None = None
    """None unless `recorded` is the directory of the artefact's run, and that run has failed."""
    is_counted: bool = False
    """Whether the verdict is about the recorded failure alone."""
    is_accepted: IsAccepted = accept_nothing
    runs: list[tuple[RunDirectory, Results]] = field(default_factory=list)

    def count_recurrences(self, baseline: Path | None, is_asked: bool) -> None:
        """If asked, judge only the recorded failure. Raises `UsageError` for a baseline that would not be used."""
        if baseline is not None and not is_asked:
            raise UsageError("--baseline: only with --prove-fix, --bisect or --times; add one of them, or leave it out")
        self.is_counted = is_asked
        self.is_accepted = read_accepted(baseline, self.artefact.definition)

    def prepare(self) -> None:
        """Choose and prepare the environment. For `local`, a child process runs the replays and sets the exit code."""
        self.environment, _ = choose(self.environment)
        clean_up_dead_runs(self.terminal)
        enter_namespace(self.environment)
        failure = self.artefact.failure
        if failure is not None and failure.rule == ANY_RULE:
            lacks = "the run is from an earlier release, and its logs do not give the title of its crash"
            self.terminal.say(f"{lacks}; any failure of the check {failure.checker} counts as a recurrence")

    def run(self, times: int) -> None:
        """Replay the test `times` times, each as a new run in the store, and append the results to `runs`."""
        self.warn_if_version_differs()
        for number in range(times):
            self.run_once(number)
            if times > 1:
                self.say_outcome(f"{number + 1} of {times}")

    def run_once(self, number: int) -> None:
        """Make replay `number`, counted from 0."""
        test = self.build_test(number)
        directory = create_run_directory(self.store, test.name, say=self.terminal.say)
        self.runs.append((directory, execute(test, directory, self.terminal)))

    def say_outcome(self, label: str) -> None:
        """Show the progress: how the latest replay has ended."""
        directory, results = self.runs[-1]
        failures = "; ".join(map(str, list_failures(results)))
        where = "" if results.verdict is Verdict.VALID else f" ({directory.path})"
        self.terminal.say(f"{label}: {results.verdict}: {failures or results.reason}{where}")

    def build_test(self, number: int) -> Test:
        """Return the validated test for replay `number`, counted from 0."""
        return validate_test(
            build_replay_test(self.artefact, self.environment, number, self.aim_anew), runs_own_code=True
        )

    def warn_if_version_differs(self) -> None:
        if self._stale_seed is not None:
            self.terminal.say(self._stale_seed)
        elif self.artefact.version != VERSION:
            made_by = f"made by splitbrain {self.artefact.version}"
            self.terminal.say(f"{made_by}, replayed by {VERSION}: the run may differ")

    @property
    def _stale_seed(self) -> str | None:
        """Why the seed, which decides this replay, may not give the recorded run; None if it should."""
        is_exact = is_exact_replay(self.artefact, self.environment)
        return describe_stale_seed(self.artefact.definition.behaviour_revision) if is_exact else None

    @property
    def outcomes(self) -> list[Results]:
        """The results of the replays so far, in order."""
        return [results for _, results in self.runs]

    @property
    def fails_fast(self) -> bool:
        return bool(self.artefact.definition.fail_fast)

    @property
    def is_other_build(self) -> bool:
        """Whether some replay is known to have run another version of the system than the recorded run."""
        return any(self._compare_versions())

    @property
    def is_same_build(self) -> bool:
        """Whether the replays are known to have run the recorded version of the system."""
        return bool(self._compare_versions()) and not self.is_other_build

    def _compare_versions(self) -> list[bool]:
        """Return whether the version differs, for each replay whose version can be compared."""
        recorded = self.recorded_results and self.recorded_results.system_version
        if not recorded or self.environment != self.artefact.definition.environment:  # an image is part of a version
            return []
        formed = (results for results in self.outcomes if results.began_ns is not None and results.system_version)
        return [results.system_version != recorded for results in formed]

    @property
    def matches_recording(self) -> bool | None:
        """Whether the first replay equals the recorded run. None if that is not expected or cannot be verified."""
        if not is_exact_replay(self.artefact, self.environment) or self.artefact.digest is None:
            return None
        if self.outcomes[0].digest == self.artefact.digest:
            return True
        if self._has_comparable_digest:
            return False
        # Digests cover traces, which another version may write in another way. Histories stay comparable.
        return have_same_history(self.recorded, self.runs[0][0].path)

    @property
    def _has_comparable_digest(self) -> bool:
        is_same_program = self.artefact.version == VERSION or self.environment in WRAPPERS
        return is_same_program and self._stale_seed is None

    @property
    def causes(self) -> list[str]:
        """The known reasons why the first replay differs from the recorded run, the likeliest first."""
        if not self.has_diverged and self.matches_recording is not False:
            return []
        return [*filter(None, [self._stale_seed]), *self._list_changes_of_programs()]

    def _list_changes_of_programs(self) -> list[str]:
        replayed = self.outcomes[0]
        recorded = self.recorded_results
        if not replayed.versions:
            return []
        causes = list_changed_versions(self.artefact.versions or {}, replayed.versions)
        # A stored version may lack the checksum of the program, at the end.
        if recorded is not None and not replayed.system_version.startswith(recorded.system_version):
            causes.append("the adapter has changed")
        if recorded is not None and recorded.is_repeatable is False:
            causes.append("the recorded run was unrepeatable")
        if replayed.is_repeatable is False:
            causes.append("the replay is unrepeatable")
        return causes

    @property
    def has_diverged(self) -> bool:
        """Whether an exact replay differs from the recorded run, so that it says nothing about that run.

        Another version may order events differently. If the same check fails there, the replays still count.
        """
        recorded = self.artefact.failure
        has_recurred = recorded is not None and any(recorded.checker in each.failed_checks for each in self.outcomes)
        if self.matches_recording is None:  # without a digest, only the revision can tell
            return self._stale_seed is not None and not has_recurred
        if self.matches_recording:
            return False
        return self._has_comparable_digest or not has_recurred

    @property
    def has_lost_seed(self) -> bool:
        """Whether the seed is stale, and has given neither the recorded run nor its failure."""
        return self._stale_seed is not None and self.has_diverged

    @property
    def verdict(self) -> Verdict:
        """The merged verdict of all replays; unknown if the first one diverged from the recorded run.

        A stale seed is expected to diverge, so any violation that it finds still counts. Otherwise, counted replays
        are invalid only if the recorded failure has recurred.
        """
        verdict = merge(results.verdict for results in self.outcomes)
        if verdict is Verdict.INVALID and self.has_lost_seed:
            return verdict
        if self.has_diverged:
            return Verdict.UNKNOWN
        tally = self.tally
        if tally.failed or not self.is_counted:
            return verdict
        return Verdict.VALID if tally.valid and not (tally.unknown or tally.has_new_failure) else Verdict.UNKNOWN

    @property
    def tally(self) -> Tally:
        return tally_replays(self.artefact.failure, self.outcomes, self.is_accepted)

    def _find_recurrence(self, results: Results) -> Signature | None:
        return find_recurrence(self.artefact.failure, results)

    @property
    def difference(self) -> Difference | None:
        """The first difference between the recorded run and the first replay; None if none is known."""
        try:
            return first_difference(self.recorded, self.runs[0][0].path) if self.matches_recording is False else None
        except OSError:  # the recorded run is unreadable
            return None

    def report(self) -> None:
        """Print the results of a single replay, or how many of several failed.

        Without `--json`, a single replay also gets its reports written, and the digests are compared if the replay is
        exact.
        """
        if self.terminal.json:
            self.terminal.document(self._to_json_object())
            return
        if len(self.runs) == 1:
            directory, results = self.runs[0]
            print_results(self.build_test(0), results, directory, self.terminal)
        self.terminal.lines(self._render_digest_lines())
        self.terminal.verdict(self.verdict, f"{self.verdict}: {self._format_summary()}{self.format_other_failures()}")

    def _render_digest_lines(self) -> list[str]:
        """Return lines that compare the first replay's digest with the recorded one, and show any difference."""
        if self.matches_recording is None:
            return []
        recorded = self.artefact.digest
        replayed = self.outcomes[0].digest
        if recorded == replayed:
            return [f"digest         {recorded}, as recorded"]
        if self.matches_recording:
            return [
                f"history        as recorded by splitbrain {self.artefact.version}, which computes digests differently"
            ]
        lines = [f"digest         {replayed}, but {recorded} was recorded by splitbrain {self.artefact.version}"]
        if self.causes or self.outcomes[0].versions:
            lines += [f"cause          {cause}" for cause in self.causes or [_UNKNOWN_CAUSE]]
        if (difference := self.difference) is not None:
            return [*lines, *str(difference).split("\n")]
        return [*lines, "the first difference is unknown: the recorded run is not available"]

    def _format_summary(self) -> str:
        """Return the sentence that says whether the failure reproduced, or in how many of the replays.

        If the replay diverged from the recorded run, it says that instead.
        """
        if self.has_diverged:
            versions = f"recorded by splitbrain {self.artefact.version}, replayed by {VERSION}"
            causes = short("; ".join(self.causes), 500)
            summary = f"not the recorded run ({causes or versions}); this one is {self.outcomes[0].verdict}"
            return summary + self._advise_on_stale_seed()
        if len(self.runs) > 1 or not is_exact_replay(self.artefact, self.environment):
            return f"{self.tally}{self._describe_change()}"
        failure = first_signature(self.outcomes[0])
        if failure is None:
            return "the failure did not reproduce" if self.artefact.failure else "no failure, as recorded"
        same = self._find_recurrence(self.outcomes[0])
        return f"the failure reproduced: {same}" if same else f"a different failure: {failure}"

    def _advise_on_stale_seed(self) -> str:
        """Return the end of a summary, if other seeds may still find the failure that the recorded seed has lost."""
        if self._stale_seed is None or self.artefact.failure is None:
            return ""
        if len(self.runs) > 1:
            return f"; {self.tally}"
        return "; to find a failing seed again, add --times 20, or run `splitbrain shrink`"

    def _describe_change(self) -> str:
        """Return the end of a summary, if real nodes have run another version of the system than was recorded."""
        recorded_names = self.recorded_results.passed_variables if self.recorded_results else None
        if missing := {*omit_basic(recorded_names or ())} - {*(self.outcomes[0].passed_variables or ())}:
            names = short(" ".join(sorted(missing)), 300)
            return f"; unlike the recorded run, the nodes did not get {names}: set them, and {PASS_VARIABLE}"
        if self.is_other_build:
            return "; the system's code, images or variables differ from those of the recorded run"
        return ""

    def format_other_failures(self, is_tallied: bool = True) -> str:
        """Return the end of a summary: the first failure of each check, except those that are already named."""
        if self.has_diverged:
            return ""
        recorded = self.artefact.failure
        counts = Counter[Signature]()
        names_any = len(self.runs) == 1 and is_exact_replay(self.artefact, self.environment)
        for results in self.outcomes:
            named = self._find_recurrence(results) if recorded else None
            if named is None and names_any:
                named = first_signature(results)
            if named is None and is_tallied:
                continue
            counts.update(
                failure for failure in list_failures(results) if not named or failure.checker != named.checker
            )
        others = [f"{failure} in {count}" if len(self.runs) > 1 else str(failure) for failure, count in counts.items()]
        return f"; also failed: {'; '.join(others)}" if others else ""

    def _to_json_object(self) -> dict[str, object]:
        return {
            "verdict": self.verdict,
            "version": {"recorded": self.artefact.version, "replayed": VERSION},
            "revision": {"recorded": self.artefact.definition.behaviour_revision, "replayed": CURRENT},
            "digest": {
                "recorded": self.artefact.digest,
                "replayed": self.outcomes[0].digest,
                "equal": None if self.matches_recording is None else self.outcomes[0].digest == self.artefact.digest,
            },
            "versions": {"recorded": self.artefact.versions or None, "replayed": self.outcomes[0].versions or None},
            "causes": self.causes,
            "difference": self.difference,
            **self.describe_runs(),
        }

    def describe_runs(self) -> dict[str, object]:
        return {
            "environment": self.environment,
            "tally": self.tally,
            "runs": [
                {
                    "run": str(directory.path),
                    "seed": results.seed,
                    "verdict": results.verdict,
                    "failure": first_signature(results),
                    "failures": list_failures(results),
                    "reason": results.reason,
                    "is_repeatable": None if results.is_repeatable is msgspec.UNSET else results.is_repeatable,
                }
                for directory, results in self.runs
            ],
        }
