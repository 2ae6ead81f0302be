"""Check the runs of a campaign that were stopped, killed or timed out, and so have no results.

A repeat of such a run may well pass, so what it has recorded is checked first (`checks.stopped`):

- If it has a violation, it gets results, and counts as an invalid run, beside its repeat.
- If it has none, it stays interrupted or crashed.
- If it cannot be checked, `Row.unchecked` says why, and its campaign is not valid.

Each check has a process of its own, because the check may be what has hung the run, or used up its memory.
"""

from __future__ import annotations

import math
import os
import time
from collections.abc import Collection, Iterator
from contextlib import closing, suppress
from pathlib import Path
from tempfile import NamedTemporaryFile

from msgspec.structs import replace

from splitbrain.harness.campaign.directory import CampaignDirectory
from splitbrain.harness.campaign.pools.exits import has_evidence, recover_killed_run, save_row
from splitbrain.harness.campaign.pools.local import ChildProcesses, read_last_line, terminate_process
from splitbrain.harness.errors import EnvironmentFailure, UsageError
from splitbrain.harness.safety.escape import short
from splitbrain.harness.store import CHECKPOINT, RESULTS
from splitbrain.harness.stored_runs.files import load_assignment
from splitbrain.harness.stored_runs.row import Outcome, Row
from splitbrain.harness.stored_runs.secrets import read_secrets
from splitbrain.harness.stored_runs.statistics import read_facts
from splitbrain.harness.stored_runs.verification import build_row_from_results, read_record
from splitbrain.harness.systems import SYSTEMS
from splitbrain.harness.workloads import WORKLOADS

_PROGRAM = "splitbrain.harness.commands.stopped_run"
_LIMIT_S = 300.0
"""The time for one run: enough for its check, and for the search for further violations."""


class StoppedRuns:
    """A checker of a campaign's stopped runs. The caller holds the campaign's lock, and closes the checker.

    Of custom systems and workloads, only the `trusted` ones are imported. `budget_s` limits the time for all runs.
    """

    def __init__(self, campaign: CampaignDirectory, trusted: Collection[str], budget_s: float = math.inf) -> None:
        self._campaign = campaign
        self._trusted = trusted
        self._deadline_s = time.monotonic() + budget_s
        self._memory_mb = campaign.definition().load_plan().limits.memory_mb
        self._children = ChildProcesses()

    def check_all(self) -> list[Row]:
        """Check each run without results, and return its row. Raises `EnvironmentFailure` if that cannot be saved."""
        return [self.check(row) for row in self._list_rows()]

    def _list_rows(self) -> Iterator[Row]:
        campaign = self._campaign
        name = campaign.definition().campaign
        for record in map(read_record, campaign.runs()):
            row = record.row
            if record.problem is not None or record.assignment is None or not record.belongs_to(name):
                continue
            if row is None and not campaign.finished:
                row = recover_killed_run(campaign.store, record.run, record.assignment)
            if row is not None and (row.awaits_check or (row.verdict is Outcome.INTERRUPTED and not campaign.finished)):
                yield row

    def check(self, row: Row) -> Row:
        """Check one run that has no results, and save and return its new row. It stays as it is without its code."""
        store = self._campaign.store
        run = store / row.run
        system = row.cell.system if row.cell.system in self._trusted else ""
        workload = row.cell.workload if row.cell.workload in self._trusted else None
        lacks_system = not system and SYSTEMS.is_user_code(row.cell.system) and not (run / CHECKPOINT).exists()
        lacks_workload = not workload and WORKLOADS.is_user_code(row.cell.workload or "")
        if lacks_system or lacks_workload or not has_evidence(run) or time.monotonic() >= self._deadline_s:
            return row

        problem = self._run_program(run, [str(run), row.ended, system, workload or ""])
        if os.path.lexists(run / RESULTS) and (facts := read_facts(run)) is not None:
            row = build_row_from_results(store, run, load_assignment(run), facts, row.seconds)
        else:
            row = replace(row, unchecked=short(read_secrets(run).hide(problem), 500))
        save_row(run, row)
        return row

    def _run_program(self, run: Path, arguments: list[str]) -> str:
        """Return why the run could not be checked, or an empty string."""
        limit_s = min(_LIMIT_S, self._deadline_s - time.monotonic())
        try:
            with NamedTemporaryFile(prefix="splitbrain-check-") as output:
                process = self._children.start(arguments, self._memory_mb, Path(output.name), _PROGRAM)
                assert process is not None, "the checker is still open"
                try:
                    is_in_time = process.wait_for_exit(limit_s)
                finally:
                    terminate_process(process)
                    code = self._children.reap(process)
                if not is_in_time:
                    return f"its check did not end within {limit_s:.0f} s"
                return (read_last_line(Path(output.name)) or f"its check exited with {code}") if code else ""
        except OSError as error:
            return f"the check of {run.name} could not start: {error}"

    def close(self) -> None:
        self._children.stop()


def list_code(campaign: CampaignDirectory) -> set[str]:
    """Return the systems and workloads of a campaign. Trust them only if the user has started or resumed it."""
    return {name for cell in campaign.definition().cells for name in (cell.system, cell.workload) if name}


def check_stopped_runs(campaign: CampaignDirectory, trusted: Collection[str] = (), budget_s: float = math.inf) -> None:
    """Check the campaign's stopped runs, unless it is running or read-only. It then stays unfinished or incomplete."""
    rows = (read_record(run).row for run in campaign.runs())
    if campaign.finished and not any(row and row.awaits_check for row in rows):
        return
    with (
        suppress(UsageError, EnvironmentFailure),
        campaign.hold_lock(),
        closing(StoppedRuns(campaign, trusted, budget_s)) as runs,
    ):
        runs.check_all()
