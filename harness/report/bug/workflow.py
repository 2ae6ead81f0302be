"""Assemble a bug report: copy the saved data, write and try the reproducer, write the text, and search for secrets."""

from __future__ import annotations

import time
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from splitbrain.harness.definition.test import Test
from splitbrain.harness.failures.signature import Signature
from splitbrain.harness.nemesis.faults.link import LinkFault
from splitbrain.harness.report.bug.document import Document, Reproduction
from splitbrain.harness.report.bug.launch import Draft, NoScriptError
from splitbrain.harness.report.bug.layout import choose_layout
from splitbrain.harness.report.bug.reproducer import SCRIPT, write_reproducer
from splitbrain.harness.report.bug.saved_data import Restart, SavedData
from splitbrain.harness.report.bug.support.check import Symptom
from splitbrain.harness.report.bug.symptom import Symptoms
from splitbrain.harness.report.bug.values import Search, Values
from splitbrain.harness.report.bug.verification import Verification, verify
from splitbrain.harness.report.evidence import is_custom_fault
from splitbrain.harness.store import Say
from splitbrain.harness.stored_runs.run import load_results
from splitbrain.harness.systems.helpers import find_helpers


class Summary(NamedTuple):
    """What the user should know before sending the report. `damage` names the stored files that were left out."""

    verification: Verification
    can_verify: bool
    damage: Sequence[str]
    search: Search


class _Attempt(NamedTuple):
    restart: Restart
    symptom: Symptom


class BugReport:
    """The report on a run's failure with that signature, by default the failure that decided its verdict.

    The caller must have confirmed the code of `test`, and created `directory`.
    Raises OSError, and `UsageError` for an error in the adapter.
    """

    def __init__(self, run: Path, test: Test, directory: Path, say: Say, signature: Signature | None = None) -> None:
        self._run = run
        self._test = test
        self._directory = directory
        self._say = say
        self._results = load_results(run)
        if signature is not None:
            self._results = replace(self._results.with_failure_first(signature), deciding_check=signature.checker)
        self._system = test.new_system()
        self._saved = SavedData(run, self._results, test.nodes, directory)
        self._layout = choose_layout(test, self._system, self._saved, run, directory)
        self._values = Values(self._system, self._layout.nodes, run, self._results, directory, test.client or None)
        self._draft = Draft(test, self._system, self._layout, self._values, directory, self._results.images)

    def write(self, verify_limit_s: float | None) -> Summary:
        """Write the report. With a time limit, first try which crash's data shows the failure."""
        obstacle = self._describe_need_for_helpers()
        attempts = [] if obstacle else self._list_attempts()
        chosen = attempts[0] if attempts else None
        obstacle = obstacle or self._find_obstacle(attempts)
        verification = Verification("not tried", obstacle or f"`{SCRIPT}` has not been run")
        script = None
        try:
            if obstacle is None and verify_limit_s is not None:
                chosen, verification = self._try(attempts, verify_limit_s)
            if chosen is not None:
                script = write_reproducer(self._draft, *chosen)
        except NoScriptError as error:
            obstacle = f"there is no script, since {error}"
            verification = Verification("not tried", obstacle)

        restart = chosen.restart if chosen else None
        reproduction = Reproduction(verification, self._saved.crashes, self._saved.damage, restart, script)
        self._saved.remove_unused(reproduction.restart)
        Document(self._run, self._test, self._system, self._results, self._values, reproduction).write(self._directory)

        shown = verification._replace(reason=self._values.hide(verification.reason))
        return Summary(shown, obstacle is None, self._saved.damage, self._values.search())

    def _list_attempts(self) -> list[_Attempt]:
        """Return the attempts that can show the failure, or else one that at least starts the nodes on their data."""
        check = self._results.find_deciding_failure()
        restarts = self._saved.list_restarts(check)
        if not restarts:
            return []
        symptoms = Symptoms(self._run, self._test, self._system, self._results, check)
        if symptoms.damage:
            self._saved.damage.append(symptoms.damage)
        attempts = [_Attempt(restart, symptoms.describe(restart)) for restart in restarts]
        return [attempt for attempt in attempts if attempt.symptom.doubt is None] or attempts[:1]

    def _describe_need_for_helpers(self) -> str | None:
        """Return why the nodes' data alone cannot show the failure, if helpers have a part in it."""
        if any(row.fault == LinkFault.name and not is_custom_fault(row) for row in self._results.fault_rows):
            reason = f"a script cannot repeat the fault `{LinkFault.name}`, which needs a proxy"
        elif find_helpers(self._test.system_class):
            reason = "a script cannot restore the state that the nodes keep in their helpers"
        else:
            return None
        return f"{reason}; `splitbrain replay` repeats the stored run"

    def _find_obstacle(self, attempts: Sequence[_Attempt]) -> str | None:
        """Return why no script can be run here, if so."""
        if not attempts:
            return "no data was saved at a crash before the failure, so there is nothing to start the nodes on"
        if self._layout.foreign_place:
            return f"the nodes' commands are meant for {self._layout.foreign_place}"
        return None

    def _try(self, attempts: Sequence[_Attempt], limit_s: float) -> tuple[_Attempt, Verification]:
        """Return the first attempt that shows the failure, or else the first that was tried.

        The suspects go first: later data may show the failure too, but only as the result of an earlier recovery.
        """
        check = self._results.find_deciding_failure()
        attempts = sorted(attempts, key=lambda attempt: self._saved.rank_suspicion(attempt.restart, check))
        deadline_s = time.monotonic() + limit_s
        remaining_s = limit_s
        misses: list[Verification] = []
        for attempt in attempts:
            crash = attempt.restart.crash
            self._say(f"running {SCRIPT} on the data from {crash.time:.1f} s ({len(misses) + 1} of {len(attempts)})")
            write_reproducer(self._draft, *attempt)
            verification = verify(self._directory, self._run, self._values.needed, remaining_s)
            if verification.outcome != "not reproduced":
                return attempt, verification
            misses.append(verification)
            remaining_s = deadline_s - time.monotonic()
            if remaining_s <= 0:
                break

        reason = misses[0].reason
        if len(attempts) > 1:
            reason += f" (the data of {len(misses)} of {len(attempts)} crashes was tried)"
        return attempts[0], misses[0]._replace(reason=reason)
