"""The stored run in which both kinds of shrinking end."""

from __future__ import annotations

from typing import NamedTuple

from msgspec.structs import replace

from splitbrain.harness.checks.observations import measure_rounds
from splitbrain.harness.checks.results import Results
from splitbrain.harness.definition.command_lines import replay_command
from splitbrain.harness.definition.test import Test
from splitbrain.harness.failures.signature import Signature
from splitbrain.harness.nemesis.impact import omit_closing
from splitbrain.harness.shrink.comparison import count_counterexample
from splitbrain.harness.shrink.summary import SUMMARY, SavedRun, Summary
from splitbrain.harness.store import RunDirectory, save
from splitbrain.harness.stored_runs.run import load_results
from splitbrain.harness.timeline.build import timeline


class ShrunkRun(NamedTuple):
    """The smallest failing test, and a run of it whose `results` have the failure `signature`."""

    test: Test
    directory: RunDirectory
    results: Results
    signature: Signature

    def save_summary(self, summary: Summary) -> Summary:
        """Complete the summary of the search with the details of this run, save it with the run, and return it."""
        path = self.directory.path
        signature = self.signature
        rounds = self.results.rounds or ()
        saved = SavedRun(
            faults=len(omit_closing(self.results.faults)),
            rounds=len(rounds),
            operations=self.results.operations["total"],
            seconds=round(measure_rounds(rounds), 2) if rounds else self.test.time_limit_s,
            counterexample=count_counterexample(path, signature),
        )
        summary = replace(
            summary,
            signature=signature,
            reason=load_results(path).with_failure_first(signature).checks[signature.checker].reason,
            seed=self.results.seed,
            digest=self.results.digest,
            run=str(path),
            artefact=str(self.directory.artefact),
            command=replay_command(str(path), self.test),
            timeline=timeline(path, signature),
            saved=saved,
        )
        save(path / SUMMARY, summary)
        return summary
